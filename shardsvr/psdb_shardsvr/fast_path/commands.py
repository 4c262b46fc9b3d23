"""The table of fast paths."""

from __future__ import annotations

from typing import Final

from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_server.dispatch.templates import FastPath, RequestTemplate
from psdb_shardsvr.fast_path.base import FastPathCommand, FastPathContext
from psdb_shardsvr.fast_path.reads import Aggregate, Find
from psdb_shardsvr.fast_path.transactions import Commit, Decide, Prepare
from psdb_shardsvr.fast_path.writes import Delete, FindAndModify, FindForWrite, Insert, Update

_STATEMENTS: Final[dict[str, type[FastPathCommand]]] = {
    "_shardsvrFindForWrite": FindForWrite,
    "aggregate": Aggregate,
    "delete": Delete,
    "find": Find,
    "findAndModify": FindAndModify,
    "insert": Insert,
    "update": Update,
}
_ENDINGS: Final[dict[str, type[FastPathCommand]]] = {
    "_shardsvrDecideTransaction": Decide,
    "_shardsvrPrepareTransaction": Prepare,
    "commitTransaction": Commit,
}


def open_fast_path(
    context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
) -> FastPath | None:
    """Return the fast path for a template, or None. Internal namespaces never have one."""
    in_transaction = template.generic.autocommit is not None
    command = _STATEMENTS.get(template.name)
    if command is None:
        command = _ENDINGS.get(template.name) if in_transaction else None
    elif template.db in ("admin", "config", "local") or f"{template.target}".startswith("system."):
        return None
    if command is None:
        return None
    return command(context, template, routed).answer
