"""The life cycle of search index contents, which every member derives from its own records."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb_shardsvr.search import orphans  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
