"""The command table of a member."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from psdb_server.commands.table import COMMON
from psdb_server.declarations.model import Role
from psdb_server.dispatch.command import Command
from psdb_server.dispatch.command_table import CommandTable, modules, unimplemented

_PACKAGE: Final = "psdb_shardsvr.commands"


def _connections() -> Iterable[Command]:
    return (*COMMON, *modules(_PACKAGE, "cluster.shard_identity")())


_INSERTS: Final = modules(_PACKAGE, "writes.insert")
_WRITES: Final = modules(
    _PACKAGE, "writes.delete", "writes.find_and_modify", "transactions", "writes.update"
)
_QUERIES: Final = modules(
    _PACKAGE,
    "queries.aggregate",
    "queries.count_distinct",
    "queries.cursor_commands",
    "queries.find",
)
_DEFINITIONS: Final = modules(_PACKAGE, "ddl.collections", "ddl.indexes", "ddl.search_indexes")
_OTHERS: Final = modules(
    _PACKAGE,
    "replay.apply_ops",
    "maintenance.backup",
    "writes.bulk_write",
    "settings.cluster_parameters",
    "settings.cluster_settings",
    "maintenance.continuous_backup",
    "diagnostics.db_hash",
    "queries.explain",
    "maintenance.fsync",
    "diagnostics.health",
    "diagnostics.inspection",
    "queries.map_reduce",
    "accounts.merge_accounts",
    "maintenance.oplog_note",
    "settings.plan_cache",
    "diagnostics.profile",
    "settings.query_settings",
    "maintenance.rebuild",
    "cluster.replication",
    "cluster.resharding",
    "accounts.roles",
    "cluster.sharding",
    "diagnostics.stats",
    "cluster.stranded",
    "maintenance.testing",
    "accounts.users",
    "maintenance.validate",
)


MEMBER_COMMANDS: Final = CommandTable(
    _connections, _INSERTS, _WRITES, _QUERIES, _DEFINITIONS, _OTHERS, unimplemented(Role.SHARD)
)
