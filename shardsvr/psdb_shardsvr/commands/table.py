"""The command table of a member."""

from __future__ import annotations

from typing import Final

from psdb_server.commands.table import COMMON, NOT_YET
from psdb_server.dispatch.command import CommandTable, make_table
from psdb_shardsvr.commands import transactions
from psdb_shardsvr.commands.accounts import merge_accounts, roles, users
from psdb_shardsvr.commands.cluster import replication, resharding, shard_identity, sharding
from psdb_shardsvr.commands.ddl import collections, indexes, search_indexes
from psdb_shardsvr.commands.diagnostics import db_hash, inspection, profile, stats
from psdb_shardsvr.commands.maintenance import backup, fsync, oplog_note, rebuild, testing, validate
from psdb_shardsvr.commands.queries import (
    aggregate,
    count_distinct,
    cursor_commands,
    explain,
    find,
    map_reduce,
)
from psdb_shardsvr.commands.settings import (
    cluster_parameters,
    cluster_settings,
    plan_cache,
    query_settings,
)
from psdb_shardsvr.commands.writes import (
    apply_ops,
    bulk_write,
    delete,
    find_and_modify,
    insert,
    update,
)

_OF_ROUTERS: Final = frozenset({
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

MEMBER_COMMANDS: Final[CommandTable] = make_table(
    tuple(row for row in NOT_YET if row.name not in _OF_ROUTERS),
    COMMON,
    aggregate.COMMANDS,
    apply_ops.COMMANDS,
    merge_accounts.COMMANDS,
    oplog_note.COMMANDS,
    backup.COMMANDS,
    bulk_write.COMMANDS,
    collections.COMMANDS,
    cluster_parameters.COMMANDS,
    cluster_settings.COMMANDS,
    count_distinct.COMMANDS,
    cursor_commands.COMMANDS,
    db_hash.COMMANDS,
    delete.COMMANDS,
    explain.COMMANDS,
    find.COMMANDS,
    find_and_modify.COMMANDS,
    shard_identity.COMMANDS,
    indexes.COMMANDS,
    inspection.COMMANDS,
    insert.COMMANDS,
    fsync.COMMANDS,
    map_reduce.COMMANDS,
    plan_cache.COMMANDS,
    profile.COMMANDS,
    query_settings.COMMANDS,
    rebuild.COMMANDS,
    replication.COMMANDS,
    resharding.COMMANDS,
    roles.COMMANDS,
    search_indexes.COMMANDS,
    sharding.COMMANDS,
    stats.COMMANDS,
    testing.COMMANDS,
    transactions.COMMANDS,
    update.COMMANDS,
    users.COMMANDS,
    validate.COMMANDS,
)
