"""The privilege rule of each command.

Rules are looked up by name instead of being part of the command tables, because a router, a member
and a config server require the same privileges for the same command. The tests compare them with a
matrix of roles and commands that was recorded from MongoDB.
"""

from __future__ import annotations

from functools import cache
from typing import Final

from psdb_server.auth import data_rules as data
from psdb_server.auth import server_rules as server
from psdb_server.auth import user_rules as users
from psdb_server.auth.resources import ALL_DATABASES, CLUSTER, Resource
from psdb_server.auth.rules import (
    AUTHENTICATED,
    INTERNAL,
    PUBLIC,
    UNDECLARED,
    Check,
    Rule,
    collection_of,
    namespace_of,
)
from psdb_server.dispatch.command import Command, Request
from psdb_server.dispatch.nested import explained_request


def _explain(request: Request, check: Check) -> None:
    explained = request.once(explained_request)
    rule_of(explained.command).requires(explained, check)


_INTERNAL_PREFIXES: Final = ("_configsvr", "_replSet", "_shardsvr")
_SETTINGS: Final = ("config", "settings")


def _on(resource: Resource, *actions: str) -> Rule:
    return Rule(lambda _request, check: check.require(resource, *actions))


def _on_cluster(*actions: str) -> Rule:
    return _on(CLUSTER, *actions)


def _on_database(action: str) -> Rule:
    return Rule(lambda request, check: check.require((request.db, ""), action))


def _on_collection(action: str, *, opens_cursor: bool = False) -> Rule:
    return Rule(lambda request, check: check.require(collection_of(request), action), opens_cursor)


def _on_namespace(*actions: str) -> Rule:
    """Return the rule of a command whose first field is `db.collection`."""
    return Rule(lambda request, check: check.require(namespace_of(request.target), *actions))


def _on_named_database(action: str) -> Rule:
    """Return the rule of a command whose first field is the name of a database."""
    return Rule(lambda request, check: check.require((request.target, ""), action))


RULES: Final[dict[str, Rule]] = {
    "_mergeAuthzCollections": users.MERGE_COLLECTIONS,
    "_psdbBackupBegin": _on_cluster("readBackupFile"),
    "_psdbBackupCut": _on_cluster("readBackupFile"),
    "_psdbBackupEnd": _on_cluster("readBackupFile"),
    "_psdbBackupRead": _on_cluster("readBackupFile"),
    "_psdbChanges": _on(ALL_DATABASES, "find"),
    "_psdbClock": _on_cluster("setParameter"),
    "_psdbFaults": PUBLIC,
    "_psdbLogin": PUBLIC,
    "abortMoveCollection": _on_namespace("moveCollection"),
    "abortReshardCollection": _on_namespace("reshardCollection"),
    "abortRewriteCollection": _on_namespace("rewriteCollection"),
    "abortTransaction": AUTHENTICATED,
    "abortUnshardCollection": _on_namespace("unshardCollection"),
    "addShard": _on_cluster("addShard"),
    "addShardToZone": _on_cluster("enableSharding"),
    "aggregate": data.AGGREGATE,
    "analyze": _on_collection("analyze"),
    "analyzeShardKey": _on_namespace("analyzeShardKey"),
    "appendOplogNote": _on_cluster("appendOplogNote"),
    "authenticate": PUBLIC,
    "autoCompact": _on_cluster("compact"),
    "balancerCollectionStatus": _on_namespace("enableSharding"),
    "balancerStart": _on(_SETTINGS, "update"),
    "balancerStatus": _on(_SETTINGS, "find"),
    "balancerStop": _on(_SETTINGS, "update"),
    "buildInfo": AUTHENTICATED,
    "bulkWrite": data.BULK_WRITE,
    "checkMetadataConsistency": server.CHECK_METADATA,
    "cleanupOrphaned": server.CLEANUP_ORPHANED,
    "cleanupReshardCollection": _on_namespace("reshardCollection"),
    "clearJumboFlag": _on_namespace("clearJumboFlag"),
    "cloneCollectionAsCapped": data.CLONE_AS_CAPPED,
    "collMod": data.COLL_MOD,
    "collStats": _on_collection("collStats"),
    "commitReshardCollection": _on_namespace("reshardCollection"),
    "commitShardRemoval": _on_cluster("removeShard"),
    "commitTransaction": server.COMMIT_TRANSACTION,
    "compact": _on_collection("compact"),
    "configureCollectionBalancing": _on_namespace("moveChunk", "splitChunk"),
    "configureFailPoint": AUTHENTICATED,
    "configureQueryAnalyzer": _on_namespace("configureQueryAnalyzer"),
    "connPoolStats": _on_cluster("connPoolStats"),
    "connectionStatus": PUBLIC,
    "convertToCapped": _on_collection("convertToCapped"),
    "coordinateCommitTransaction": INTERNAL,
    "count": _on_collection("find"),
    "create": data.CREATE,
    "createIndexes": _on_collection("createIndex"),
    "createRole": users.CREATE,
    "createSearchIndexes": _on_collection("createSearchIndexes"),
    "createUser": users.CREATE,
    "currentOp": server.CURRENT_OP,
    "dataSize": _on_namespace("find"),
    "dbHash": _on_database("dbHash"),
    "dbStats": _on_database("dbStats"),
    "delete": data.DELETE,
    "deleteIndexes": _on_collection("dropIndex"),
    "distinct": _on_collection("find"),
    "drop": _on_collection("dropCollection"),
    "dropAllRolesFromDatabase": _on_database("dropRole"),
    "dropAllUsersFromDatabase": _on_database("dropUser"),
    "dropConnections": _on_cluster("dropConnections"),
    "dropDatabase": _on_database("dropDatabase"),
    "dropIndexes": _on_collection("dropIndex"),
    "dropRole": _on_database("dropRole"),
    "dropSearchIndex": _on_collection("dropSearchIndex"),
    "dropUser": _on_database("dropUser"),
    "enableSharding": _on_named_database("enableSharding"),
    "endSessions": AUTHENTICATED,
    "explain": Rule(_explain),
    "features": server.FEATURES,
    "filemd5": data.FILE_MD5,
    "find": _on_collection("find", opens_cursor=True),
    "findAndModify": data.FIND_AND_MODIFY,
    "flushRouterConfig": _on_cluster("flushRouterConfig"),
    "fsync": _on_cluster("fsync"),
    "fsyncUnlock": _on_cluster("unlock"),
    "getClusterParameter": _on_cluster("getClusterParameter"),
    "getCmdLineOpts": _on_cluster("getCmdLineOpts"),
    "getDefaultRWConcern": _on_cluster("getDefaultRWConcern"),
    "getDiagnosticData": _on_cluster("replSetGetStatus", "serverStatus"),
    "getLog": _on_cluster("getLog"),
    "getMore": server.GET_MORE,
    "getParameter": _on_cluster("getParameter"),
    "getShardMap": _on_cluster("getShardMap"),
    "getShardVersion": _on_namespace("getShardVersion"),
    "grantPrivilegesToRole": users.GRANT,
    "grantRolesToRole": users.GRANT,
    "grantRolesToUser": users.GRANT,
    "hello": PUBLIC,
    "hostInfo": _on_cluster("hostInfo"),
    "insert": data.INSERT,
    "invalidateUserCache": _on_cluster("invalidateUserCache"),
    "isMaster": PUBLIC,
    "isdbgrid": PUBLIC,
    "ismaster": PUBLIC,
    "killAllSessions": _on_cluster("killAnySession"),
    "killAllSessionsByPattern": _on_cluster("killAnySession"),
    "killCursors": server.KILL_CURSORS,
    "killOp": server.KILL_OP,
    "killSessions": server.KILL_SESSIONS,
    "listCollections": data.LIST_COLLECTIONS,
    "listCommands": PUBLIC,
    "listDatabases": data.LIST_DATABASES,
    "listIndexes": _on_collection("listIndexes", opens_cursor=True),
    "listSearchIndexes": _on_collection("listSearchIndexes"),
    "listShards": _on_cluster("listShards"),
    "lockInfo": _on_cluster("serverStatus"),
    "logRotate": _on_cluster("logRotate"),
    "logout": AUTHENTICATED,
    "mapReduce": data.MAP_REDUCE,
    "mergeAllChunksOnShard": _on_namespace("splitChunk"),
    "mergeChunks": _on_namespace("splitChunk"),
    "moveChunk": _on_namespace("moveChunk"),
    "moveCollection": _on_namespace("moveCollection"),
    "movePrimary": _on_named_database("moveChunk"),
    "moveRange": _on_namespace("moveChunk"),
    "ping": PUBLIC,
    "planCacheClear": _on_collection("planCacheWrite"),
    "planCacheClearFilters": _on_collection("planCacheIndexFilter"),
    "planCacheListFilters": _on_collection("planCacheIndexFilter"),
    "planCacheSetFilter": _on_collection("planCacheIndexFilter"),
    "profile": server.PROFILE,
    "psdbHealth": _on_cluster("serverStatus"),
    "psdbRecoverStranded": _on_namespace("moveChunk"),
    "reIndex": _on_collection("reIndex"),
    "refineCollectionShardKey": _on_namespace("refineCollectionShardKey"),
    "refreshSessions": AUTHENTICATED,
    "removeQuerySettings": _on_cluster("querySettings"),
    "removeShard": _on_cluster("removeShard"),
    "removeShardFromZone": _on_cluster("enableSharding"),
    "renameCollection": data.RENAME_COLLECTION,
    "replSetAbortPrimaryCatchUp": _on_cluster("replSetStateChange"),
    "replSetFreeze": _on_cluster("replSetStateChange"),
    "replSetGetConfig": _on_cluster("replSetGetConfig"),
    "replSetGetStatus": _on_cluster("replSetGetStatus"),
    "replSetInitiate": _on_cluster("replSetConfigure"),
    "replSetMaintenance": _on_cluster("replSetStateChange"),
    "replSetReconfig": _on_cluster("replSetConfigure"),
    "replSetResizeOplog": _on_cluster("replSetResizeOplog"),
    "replSetStepDown": _on_cluster("replSetStateChange"),
    "replSetStepUp": _on_cluster("replSetStateChange"),
    "replSetSyncFrom": _on_cluster("replSetStateChange"),
    "reshardCollection": _on_namespace("reshardCollection"),
    "revokePrivilegesFromRole": users.REVOKE,
    "revokeRolesFromRole": users.REVOKE,
    "revokeRolesFromUser": users.REVOKE,
    "rewriteCollection": _on_namespace("rewriteCollection"),
    "rolesInfo": users.ROLES_INFO,
    "rotateCertificates": _on_cluster("rotateCertificates"),
    "saslContinue": PUBLIC,
    "saslStart": PUBLIC,
    "serverStatus": _on_cluster("serverStatus"),
    "setAllowMigrations": _on_namespace("moveChunk"),
    "setClusterParameter": _on_cluster("setClusterParameter"),
    "setDefaultRWConcern": _on_cluster("setDefaultRWConcern"),
    "setFeatureCompatibilityVersion": _on_cluster("setFeatureCompatibilityVersion"),
    "setIndexCommitQuorum": _on_collection("createIndex"),
    "setParameter": _on_cluster("setParameter"),
    "setQuerySettings": _on_cluster("querySettings"),
    "setUserWriteBlockMode": _on_cluster("setUserWriteBlockMode"),
    "shardCollection": _on_namespace("enableSharding"),
    "shardDrainingStatus": _on_cluster("shardDrainingStatus"),
    "shardingState": _on_cluster("shardingState"),
    "shutdown": _on_cluster("shutdown"),
    "split": _on_namespace("splitChunk"),
    "splitVector": _on_namespace("splitVector"),
    "startSession": AUTHENTICATED,
    "startShardDraining": _on_cluster("removeShard"),
    "stopShardDraining": _on_cluster("removeShard"),
    "testVersion2": AUTHENTICATED,
    "top": _on_cluster("top"),
    "transitionFromDedicatedConfigServer": _on_cluster("transitionFromDedicatedConfigServer"),
    "transitionToDedicatedConfigServer": _on_cluster("transitionToDedicatedConfigServer"),
    "unshardCollection": _on_namespace("unshardCollection"),
    "update": data.UPDATE,
    "updateRole": users.UPDATE_ROLE,
    "updateSearchIndex": _on_collection("updateSearchIndex"),
    "updateUser": users.UPDATE_USER,
    "updateZoneKeyRange": _on_cluster("enableSharding"),
    "usersInfo": users.USERS_INFO,
    "validate": _on_collection("validate"),
    "validateDBMetadata": data.VALIDATE_METADATA,
    "waitForFailPoint": AUTHENTICATED,
    "whatsmyuri": AUTHENTICATED,
}


def rule_of(command: Command) -> Rule:
    return _by_name(command.name) if command.rule is UNDECLARED else command.rule


@cache
def _by_name(command: str) -> Rule:
    return INTERNAL if command.startswith(_INTERNAL_PREFIXES) else RULES.get(command, UNDECLARED)
