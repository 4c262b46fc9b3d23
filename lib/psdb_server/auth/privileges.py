"""The privileges that commands need: MongoDB's actions, each on a resource.

They stand in one table by the command's name, not in the rows of the command tables: a router, a
member and a config server have the same command, and it needs the same privileges on each of
them. `Command.needs` takes them from here. "Privilege Actions" and each command's page of
MongoDB's manual say what they are.
"""

from __future__ import annotations

from enum import Enum
from typing import Final, NamedTuple, TypeAlias


class On(Enum):
    """What an action is about, as far as a command's row can say it."""

    CLUSTER = "the cluster as a whole"
    COLLECTION = "the collection that its first field names, in the database it is sent to"
    DATABASE = "the database it is sent to"
    EVERYTHING = "all databases"
    EXPLAINED = "whatever the command that it explains needs"
    NAMED = "the collection or database whose full name its first field gives"
    OTHERS = "what belongs to another user; one's own sessions, cursors, operations need nothing"
    OUTPUT = "the collections that its fields or its last stage name for output"
    SOURCES = "the collections that its stages read besides, and its view's"
    STATEMENTS = "the collections that its statements name"


class Need(NamedTuple):
    """One privilege: an action on a resource."""

    action: str
    on: On


Needs: TypeAlias = tuple[Need, ...]
NOTHING: Final[Needs] = ()
"""Of commands that everybody may run, logged in or not."""
INTERNAL: Final[Needs] = (Need("internal", On.CLUSTER),)
"""Of commands between servers. No user has this privilege: a connection is a server's or not."""
INTERNAL_PREFIXES: Final = ("_configsvr", "_replSet", "_shardsvr")


def _on(resource: On, *actions: str) -> Needs:
    return tuple(Need(action, resource) for action in actions)


_INSERT: Final = _on(On.COLLECTION, "insert", "bypassDocumentValidation")
_UPDATE: Final = _on(On.COLLECTION, "update", "insert", "bypassDocumentValidation")
_OUTPUT: Final = _on(On.OUTPUT, "insert", "update", "remove", "bypassDocumentValidation")

NEEDS: Final[dict[str, Needs]] = {
    "_mergeAuthzCollections": _on(
        On.EVERYTHING, "createRole", "createUser", "dropRole", "dropUser", "grantRole", "revokeRole"
    ),
    "_psdbBackupBegin": _on(On.CLUSTER, "fsync") + _on(On.EVERYTHING, "find"),
    "_psdbBackupEnd": _on(On.CLUSTER, "fsync"),
    "_psdbBackupRead": _on(On.EVERYTHING, "find"),
    "_psdbFaults": NOTHING,
    "_psdbLogin": NOTHING,
    "abortMoveCollection": _on(On.NAMED, "moveCollection"),
    "abortReshardCollection": _on(On.NAMED, "reshardCollection"),
    "abortTransaction": NOTHING,
    "abortUnshardCollection": _on(On.NAMED, "unshardCollection"),
    "addShard": _on(On.CLUSTER, "addShard"),
    "addShardToZone": _on(On.CLUSTER, "enableSharding"),
    "aggregate": _on(On.COLLECTION, "find") + _on(On.SOURCES, "find") + _OUTPUT,
    "analyze": _on(On.COLLECTION, "analyze"),
    "analyzeShardKey": _on(On.NAMED, "analyzeShardKey"),
    "appendOplogNote": _on(On.CLUSTER, "appendOplogNote"),
    "applyOps": _on(On.CLUSTER, "applyOps"),
    "authenticate": NOTHING,
    "autoCompact": _on(On.CLUSTER, "compact"),
    "balancerCollectionStatus": _on(On.NAMED, "enableSharding"),
    "balancerStart": _on(On.CLUSTER, "enableSharding"),
    "balancerStatus": _on(On.CLUSTER, "enableSharding"),
    "balancerStop": _on(On.CLUSTER, "enableSharding"),
    "buildInfo": NOTHING,
    "bulkWrite": _on(On.STATEMENTS, "insert", "update", "remove", "bypassDocumentValidation"),
    "checkMetadataConsistency": _on(On.NAMED, "checkMetadataConsistency"),
    "cleanupOrphaned": _on(On.CLUSTER, "cleanupOrphaned"),
    "cleanupReshardCollection": _on(On.NAMED, "reshardCollection"),
    "clearJumboFlag": _on(On.NAMED, "clearJumboFlag"),
    "cloneCollectionAsCapped": _on(On.COLLECTION, "find")
    + _on(On.OUTPUT, "insert", "createIndex", "convertToCapped"),
    "collMod": _on(On.COLLECTION, "collMod") + _on(On.SOURCES, "find"),
    "collStats": _on(On.COLLECTION, "collStats"),
    "commitReshardCollection": _on(On.NAMED, "reshardCollection"),
    "commitTransaction": NOTHING,
    "compact": _on(On.COLLECTION, "compact"),
    "configureCollectionBalancing": _on(On.NAMED, "enableSharding"),
    "configureFailPoint": NOTHING,
    "configureQueryAnalyzer": _on(On.NAMED, "configureQueryAnalyzer"),
    "connPoolStats": _on(On.CLUSTER, "connPoolStats"),
    "connectionStatus": NOTHING,
    "convertToCapped": _on(On.COLLECTION, "convertToCapped"),
    "coordinateCommitTransaction": INTERNAL,
    "count": _on(On.COLLECTION, "find"),
    "create": _on(On.COLLECTION, "createCollection") + _on(On.SOURCES, "find"),
    "createIndexes": _on(On.COLLECTION, "createIndex"),
    "createRole": _on(On.DATABASE, "createRole", "grantRole"),
    "createSearchIndexes": _on(On.COLLECTION, "createSearchIndexes"),
    "createUser": _on(On.DATABASE, "createUser", "grantRole"),
    "currentOp": _on(On.OTHERS, "inprog"),
    "dataSize": _on(On.NAMED, "find"),
    "dbHash": _on(On.DATABASE, "dbHash"),
    "dbStats": _on(On.DATABASE, "dbStats"),
    "delete": _on(On.COLLECTION, "remove"),
    "deleteIndexes": _on(On.COLLECTION, "dropIndex"),
    "distinct": _on(On.COLLECTION, "find"),
    "drop": _on(On.COLLECTION, "dropCollection"),
    "dropAllRolesFromDatabase": _on(On.DATABASE, "dropRole"),
    "dropAllUsersFromDatabase": _on(On.DATABASE, "dropUser"),
    "dropConnections": _on(On.CLUSTER, "dropConnections"),
    "dropDatabase": _on(On.DATABASE, "dropDatabase"),
    "dropIndexes": _on(On.COLLECTION, "dropIndex"),
    "dropRole": _on(On.DATABASE, "dropRole"),
    "dropSearchIndex": _on(On.COLLECTION, "dropSearchIndex"),
    "dropUser": _on(On.DATABASE, "dropUser"),
    "enableSharding": _on(On.NAMED, "enableSharding"),
    "endSessions": NOTHING,
    "explain": _on(On.EXPLAINED, "find"),
    "features": NOTHING,
    "filemd5": _on(On.DATABASE, "find"),
    "find": _on(On.COLLECTION, "find"),
    "findAndModify": _on(On.COLLECTION, "find", "remove") + _UPDATE,
    "flushRouterConfig": _on(On.CLUSTER, "flushRouterConfig"),
    "fsync": _on(On.CLUSTER, "fsync"),
    "fsyncUnlock": _on(On.CLUSTER, "unlock"),
    "getClusterParameter": _on(On.CLUSTER, "getClusterParameter"),
    "getCmdLineOpts": _on(On.CLUSTER, "getCmdLineOpts"),
    "getDefaultRWConcern": _on(On.CLUSTER, "getDefaultRWConcern"),
    "getDiagnosticData": _on(On.CLUSTER, "replSetGetStatus", "serverStatus"),
    "getLog": _on(On.CLUSTER, "getLog"),
    "getMore": _on(On.OTHERS, "find"),
    "getParameter": _on(On.CLUSTER, "getParameter"),
    "getShardMap": _on(On.CLUSTER, "getShardMap"),
    "getShardVersion": _on(On.NAMED, "getShardVersion"),
    "grantPrivilegesToRole": _on(On.DATABASE, "grantRole"),
    "grantRolesToRole": _on(On.DATABASE, "grantRole"),
    "grantRolesToUser": _on(On.DATABASE, "grantRole"),
    "hello": NOTHING,
    "hostInfo": _on(On.CLUSTER, "hostInfo"),
    "insert": _INSERT,
    "invalidateUserCache": _on(On.CLUSTER, "invalidateUserCache"),
    "isMaster": NOTHING,
    "isdbgrid": NOTHING,
    "ismaster": NOTHING,
    "killAllSessions": _on(On.CLUSTER, "killAnySession"),
    "killAllSessionsByPattern": _on(On.CLUSTER, "killAnySession"),
    "killCursors": _on(On.OTHERS, "killAnyCursor"),
    "killOp": _on(On.OTHERS, "killop"),
    "killSessions": _on(On.OTHERS, "killAnySession"),
    "listCollections": _on(On.DATABASE, "listCollections"),
    "listCommands": NOTHING,
    "listDatabases": _on(On.CLUSTER, "listDatabases"),
    "listIndexes": _on(On.COLLECTION, "listIndexes"),
    "listSearchIndexes": _on(On.COLLECTION, "listSearchIndexes"),
    "listShards": _on(On.CLUSTER, "listShards"),
    "lockInfo": _on(On.CLUSTER, "serverStatus"),
    "logRotate": _on(On.CLUSTER, "logRotate"),
    "logout": NOTHING,
    "mapReduce": _on(On.COLLECTION, "find") + _OUTPUT,
    "mergeAllChunksOnShard": _on(On.NAMED, "splitChunk"),
    "mergeChunks": _on(On.NAMED, "splitChunk"),
    "moveChunk": _on(On.NAMED, "moveChunk"),
    "moveCollection": _on(On.NAMED, "moveCollection"),
    "movePrimary": _on(On.NAMED, "moveChunk"),
    "moveRange": _on(On.NAMED, "moveChunk"),
    "ping": NOTHING,
    "planCacheClear": _on(On.COLLECTION, "planCacheWrite"),
    "planCacheClearFilters": _on(On.COLLECTION, "planCacheIndexFilter"),
    "planCacheListFilters": _on(On.COLLECTION, "planCacheIndexFilter"),
    "planCacheSetFilter": _on(On.COLLECTION, "planCacheIndexFilter"),
    "profile": _on(On.DATABASE, "enableProfiler"),
    "reIndex": _on(On.COLLECTION, "reIndex"),
    "refineCollectionShardKey": _on(On.NAMED, "refineCollectionShardKey"),
    "refreshSessions": NOTHING,
    "removeQuerySettings": _on(On.CLUSTER, "querySettings"),
    "removeShard": _on(On.CLUSTER, "removeShard"),
    "removeShardFromZone": _on(On.CLUSTER, "enableSharding"),
    "renameCollection": _on(On.NAMED, "find", "dropCollection")
    + _on(On.OUTPUT, "insert", "createIndex", "dropCollection"),
    "replSetAbortPrimaryCatchUp": _on(On.CLUSTER, "replSetStateChange"),
    "replSetFreeze": _on(On.CLUSTER, "replSetStateChange"),
    "replSetGetConfig": _on(On.CLUSTER, "replSetGetConfig"),
    "replSetGetStatus": _on(On.CLUSTER, "replSetGetStatus"),
    "replSetInitiate": _on(On.CLUSTER, "replSetConfigure"),
    "replSetMaintenance": _on(On.CLUSTER, "replSetStateChange"),
    "replSetReconfig": _on(On.CLUSTER, "replSetConfigure"),
    "replSetResizeOplog": _on(On.CLUSTER, "replSetResizeOplog"),
    "replSetStepDown": _on(On.CLUSTER, "replSetStateChange"),
    "replSetSyncFrom": _on(On.CLUSTER, "replSetStateChange"),
    "reshardCollection": _on(On.NAMED, "reshardCollection"),
    "revokePrivilegesFromRole": _on(On.DATABASE, "revokeRole"),
    "revokeRolesFromRole": _on(On.DATABASE, "revokeRole"),
    "revokeRolesFromUser": _on(On.DATABASE, "revokeRole"),
    "rolesInfo": _on(On.DATABASE, "viewRole"),
    "rotateCertificates": _on(On.CLUSTER, "rotateCertificates"),
    "saslContinue": NOTHING,
    "saslStart": NOTHING,
    "serverStatus": _on(On.CLUSTER, "serverStatus"),
    "setAllowMigrations": _on(On.NAMED, "enableSharding"),
    "setClusterParameter": _on(On.CLUSTER, "setClusterParameter"),
    "setDefaultRWConcern": _on(On.CLUSTER, "setDefaultRWConcern"),
    "setFeatureCompatibilityVersion": _on(On.CLUSTER, "setFeatureCompatibilityVersion"),
    "setIndexCommitQuorum": _on(On.COLLECTION, "createIndex"),
    "setParameter": _on(On.CLUSTER, "setParameter"),
    "setQuerySettings": _on(On.CLUSTER, "querySettings"),
    "setUserWriteBlockMode": _on(On.CLUSTER, "setUserWriteBlockMode"),
    "shardCollection": _on(On.NAMED, "enableSharding"),
    "shardingState": _on(On.CLUSTER, "shardingState"),
    "shutdown": _on(On.CLUSTER, "shutdown"),
    "split": _on(On.NAMED, "splitChunk"),
    "splitVector": _on(On.NAMED, "splitVector"),
    "startSession": NOTHING,
    "testVersion2": NOTHING,
    "top": _on(On.CLUSTER, "top"),
    "transitionFromDedicatedConfigServer": _on(On.CLUSTER, "transitionFromDedicatedConfigServer"),
    "transitionToDedicatedConfigServer": _on(On.CLUSTER, "transitionToDedicatedConfigServer"),
    "unshardCollection": _on(On.NAMED, "unshardCollection"),
    "update": _UPDATE,
    "updateRole": _on(On.DATABASE, "grantRole", "revokeRole"),
    "updateSearchIndex": _on(On.COLLECTION, "updateSearchIndex"),
    "updateUser": _on(On.DATABASE, "changePassword", "changeCustomData", "grantRole"),
    "updateZoneKeyRange": _on(On.CLUSTER, "enableSharding"),
    "usersInfo": _on(On.DATABASE, "viewUser"),
    "validate": _on(On.COLLECTION, "validate"),
    "validateDBMetadata": _on(On.EVERYTHING, "validate"),
    "waitForFailPoint": NOTHING,
    "whatsmyuri": NOTHING,
}


def needs_of(command: str) -> Needs | None:
    """Return what a command needs, None where nobody has said it."""
    if command.startswith(INTERNAL_PREFIXES):
        return INTERNAL
    return NEEDS.get(command)
