"""Handlers of the commands that need more than forwarding to one shard; `routes` lists them."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb_router.commands.routed import catalog, change_streams, map_reduce, split_pipelines  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
