"""The command table of a member."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from psdb_server.commands.table import COMMON, UNSUPPORTED
from psdb_server.dispatch.command import Command
from psdb_server.dispatch.command_table import CommandTable

_ROUTER_ONLY: Final = frozenset({
    "abortMoveCollection", "abortReshardCollection", "abortUnshardCollection", "addShardToZone",
    "balancerCollectionStatus", "balancerStart", "balancerStatus", "balancerStop",
    "checkMetadataConsistency", "cleanupReshardCollection", "clearJumboFlag",
    "commitReshardCollection", "configureCollectionBalancing", "enableSharding",
    "mergeAllChunksOnShard", "mergeChunks", "moveChunk", "moveCollection", "movePrimary",
    "moveRange", "refineCollectionShardKey", "removeShard", "removeShardFromZone",
    "reshardCollection", "setAllowMigrations", "shardCollection", "split",
    "transitionFromDedicatedConfigServer", "transitionToDedicatedConfigServer",
    "unshardCollection", "updateZoneKeyRange",
})  # fmt: skip
"""Router-only commands, which are unknown to a member, as in MongoDB."""


def _connections() -> Iterable[Command]:
    from psdb_shardsvr.commands.cluster import shard_identity

    return (*COMMON, *shard_identity.COMMANDS)


def _inserts() -> Iterable[Command]:
    from psdb_shardsvr.commands.writes import insert

    return insert.COMMANDS


def _writes() -> Iterable[Command]:
    from psdb_shardsvr.commands import transactions
    from psdb_shardsvr.commands.writes import delete, find_and_modify, update

    return (*delete.COMMANDS, *find_and_modify.COMMANDS, *transactions.COMMANDS, *update.COMMANDS)


def _queries() -> Iterable[Command]:
    from psdb_shardsvr.commands.queries import aggregate, count_distinct, cursor_commands, find

    return (
        *aggregate.COMMANDS,
        *count_distinct.COMMANDS,
        *cursor_commands.COMMANDS,
        *find.COMMANDS,
    )


def _definitions() -> Iterable[Command]:
    from psdb_shardsvr.commands.ddl import collections, indexes, search_indexes

    return (*collections.COMMANDS, *indexes.COMMANDS, *search_indexes.COMMANDS)


def _others() -> Iterable[Command]:
    from psdb_shardsvr.commands.accounts import merge_accounts, roles, users
    from psdb_shardsvr.commands.cluster import replication, resharding, sharding
    from psdb_shardsvr.commands.diagnostics import db_hash, inspection, profile, stats
    from psdb_shardsvr.commands.maintenance import (
        backup,
        fsync,
        oplog_note,
        rebuild,
        testing,
        validate,
    )
    from psdb_shardsvr.commands.queries import explain, map_reduce
    from psdb_shardsvr.commands.settings import (
        cluster_parameters,
        cluster_settings,
        plan_cache,
        query_settings,
    )
    from psdb_shardsvr.commands.writes import apply_ops, bulk_write

    return (
        *apply_ops.COMMANDS,
        *backup.COMMANDS,
        *bulk_write.COMMANDS,
        *cluster_parameters.COMMANDS,
        *cluster_settings.COMMANDS,
        *db_hash.COMMANDS,
        *explain.COMMANDS,
        *fsync.COMMANDS,
        *inspection.COMMANDS,
        *map_reduce.COMMANDS,
        *merge_accounts.COMMANDS,
        *oplog_note.COMMANDS,
        *plan_cache.COMMANDS,
        *profile.COMMANDS,
        *query_settings.COMMANDS,
        *rebuild.COMMANDS,
        *replication.COMMANDS,
        *resharding.COMMANDS,
        *roles.COMMANDS,
        *sharding.COMMANDS,
        *stats.COMMANDS,
        *testing.COMMANDS,
        *users.COMMANDS,
        *validate.COMMANDS,
    )


def _unsupported() -> Iterable[Command]:
    return (row for row in UNSUPPORTED if row.name not in _ROUTER_ONLY)


MEMBER_COMMANDS: Final = CommandTable(
    _connections, _inserts, _writes, _queries, _definitions, _others, _unsupported
)
