"""The command table common to all server roles, with placeholders for unsupported commands."""

from __future__ import annotations

from typing import Final

from psdb_server.commands import (
    admin_commands,
    authentication,
    certificates,
    cluster_login,
    fail_point_commands,
    hello,
    info,
    operation_commands,
    parameters,
    session_commands,
    status,
)
from psdb_server.dispatch.command import Command

_UNSUPPORTED: Final = (
    "abortMoveCollection",
    "abortReshardCollection",
    "abortRewriteCollection",
    "abortUnshardCollection",
    "addShardToZone",
    "analyze",
    "analyzeShardKey",
    "appendOplogNote",
    "applyOps",
    "autoCompact",
    "balancerCollectionStatus",
    "balancerStart",
    "balancerStatus",
    "balancerStop",
    "checkMetadataConsistency",
    "cleanupOrphaned",
    "cleanupReshardCollection",
    "clearJumboFlag",
    "commitReshardCollection",
    "commitShardRemoval",
    "configureCollectionBalancing",
    "configureQueryAnalyzer",
    "coordinateCommitTransaction",
    "enableSharding",
    "flushRouterConfig",
    "getShardMap",
    "getShardVersion",
    "mergeAllChunksOnShard",
    "mergeChunks",
    "moveChunk",
    "moveCollection",
    "movePrimary",
    "moveRange",
    "refineCollectionShardKey",
    "removeShard",
    "removeShardFromZone",
    "replSetAbortPrimaryCatchUp",
    "replSetFreeze",
    "replSetGetConfig",
    "replSetGetStatus",
    "replSetInitiate",
    "replSetMaintenance",
    "replSetReconfig",
    "replSetResizeOplog",
    "replSetStepDown",
    "replSetSyncFrom",
    "reshardCollection",
    "rewriteCollection",
    "setAllowMigrations",
    "shardCollection",
    "shardDrainingStatus",
    "shardingState",
    "split",
    "splitVector",
    "startShardDraining",
    "stopShardDraining",
    "transitionFromDedicatedConfigServer",
    "transitionToDedicatedConfigServer",
    "unshardCollection",
    "updateZoneKeyRange",
)

UNSUPPORTED: Final = tuple(
    Command(name, None, help="MongoDB has this command; PSDB does not yet.")
    for name in _UNSUPPORTED
)
"""Entries without a handler, unless a role overrides them.

They fail with NotImplemented (238), whereas an unknown name fails with CommandNotFound (59).
"""

COMMON: Final = (
    *admin_commands.COMMANDS,
    *authentication.COMMANDS,
    *certificates.COMMANDS,
    *cluster_login.COMMANDS,
    *fail_point_commands.COMMANDS,
    *hello.COMMANDS,
    *info.COMMANDS,
    *operation_commands.COMMANDS,
    *parameters.COMMANDS,
    *session_commands.COMMANDS,
    *status.COMMANDS,
)
