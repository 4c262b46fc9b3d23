"""Aggregation pipelines that run on the router, over documents read from the shards."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb_router.pipelines import execution  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
