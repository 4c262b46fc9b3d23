"""MongoDB's built-in roles and their privileges.

`OF_EVERY_DATABASE` holds the roles that exist in each database, as functions of the database name.
`OF_ADMIN` holds those that exist only in `admin`. The action names follow "Built-In Roles" in
MongoDB's manual.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from psdb_base.mongodb_versions import LATEST, Version
from psdb_server.auth.resources import (
    ANY_ACTION,
    ANY_RESOURCE,
    BUCKETS,
    CLUSTER,
    Privileges,
    Resource,
    merge,
)


def _actions(text: str) -> frozenset[str]:
    return frozenset(text.split())


_READ: Final = _actions(
    "changeStream collStats dbHash dbStats find killCursors listCollections listIndexes "
    "listSearchIndexes performRawDataOperations planCacheRead"
)
_READ_WRITE: Final = _READ | _actions(
    "cleanupStructuredEncryptionData compactStructuredEncryptionData convertToCapped "
    "createCollection createIndex createSearchIndexes dropCollection dropIndex dropSearchIndex "
    "insert remove renameCollectionSameDB update updateSearchIndex"
)
_DB_ADMIN: Final = _actions(
    "analyze bypassDocumentValidation collMod collStats compact configureQueryAnalyzer "
    "convertToCapped createCollection createIndex createSearchIndexes dbStats dropCollection "
    "dropDatabase dropIndex dropSearchIndex enableProfiler listCollections listIndexes "
    "listSearchIndexes performRawDataOperations planCacheIndexFilter planCacheRead "
    "planCacheWrite reIndex renameCollectionSameDB storageDetails updateSearchIndex validate"
)
_PROFILE: Final = _READ | _actions("convertToCapped createCollection dropCollection")
_USER_ADMIN: Final = _actions(
    "changeCustomData changePassword createRole createUser dropRole dropUser grantRole revokeRole "
    "setAuthenticationRestriction viewRole viewUser"
)
_SHARDING: Final = _actions(
    "analyzeShardKey enableSharding moveCollection refineCollectionShardKey reshardCollection "
    "rewriteCollection unshardCollection"
)
_CHUNKS: Final = _SHARDING | _actions(
    "clearJumboFlag configureQueryAnalyzer moveChunk splitChunk splitVector"
)
_WRITE: Final = _actions("insert remove update")
_STATISTICS: Final = _actions("collStats dbStats getDatabaseVersion getShardVersion indexStats")
_RESTORE: Final = _actions(
    "bypassDocumentValidation collMod containerDelete containerInsert convertToCapped "
    "createCollection createIndex createSearchIndexes dropCollection insert "
    "performRawDataOperations updateSearchIndex"
)
_FIND: Final = _actions("find")
_DUMP: Final = _actions("find performRawDataOperations")
_DRAINING: Final = _actions(
    "getTransitionToDedicatedConfigServerStatus listExtensions shardDrainingStatus"
)
_ELECTION: Final[Resource] = ("local", "replset.election")
_MIN_VALID: Final[Resource] = ("local", "replset.minvalid")
_REPLICA_SET: Final[Resource] = ("local", "system.replset")


def _read(db: str) -> Privileges:
    return {(db, ""): _READ, (db, "system.js"): _READ}


def _read_write(db: str) -> Privileges:
    return {(db, ""): _READ_WRITE, (db, "system.js"): _READ_WRITE}


def _db_admin(db: str) -> Privileges:
    return {(db, ""): _DB_ADMIN, (db, "system.profile"): _PROFILE}


def _user_admin(db: str) -> Privileges:
    return {(db, ""): _USER_ADMIN}


def _db_owner(db: str) -> Privileges:
    return merge((_read_write(db), _db_admin(db), _user_admin(db)))


_LIST_DATABASES: Final[Privileges] = {CLUSTER: _actions("listDatabases")}
_READ_ANY: Final = {**_read(""), **_LIST_DATABASES, (BUCKETS, ""): _READ}
_READ_WRITE_ANY: Final = {**_read_write(""), **_LIST_DATABASES, (BUCKETS, ""): _READ_WRITE}
_DB_ADMIN_ANY: Final = {
    **_db_admin(""),
    CLUSTER: _actions("applyOps listDatabases"),
    (BUCKETS, ""): _DB_ADMIN - {"configureQueryAnalyzer"},
}
_USER_ADMIN_ANY: Final[Privileges] = {
    ("", ""): _USER_ADMIN | {"listCachedAndActiveUsers"},
    ("local", ""): _USER_ADMIN,
    ("config", ""): _USER_ADMIN,
    CLUSTER: _actions("authSchemaUpgrade invalidateUserCache listDatabases viewUser"),
    **{
        ("admin", name): _READ
        | _actions("createIndex createSearchIndexes dropIndex dropSearchIndex")
        for name in ("system.users", "system.roles")
    },
    ("", "system.users"): _READ,
    ("admin", "system.version"): _READ,
    ("admin", "system.backup_users"): _READ,
}
_CLUSTER_MONITOR: Final[Privileges] = {
    ("config", ""): _READ | _STATISTICS,
    ("config", "system.js"): _READ,
    ("local", ""): _READ | _STATISTICS,
    ("local", "system.js"): _READ,
    CLUSTER: _DRAINING
    | _actions(
        "allCollectionStats connPoolStats getCmdLineOpts getDefaultRWConcern getLog getParameter "
        "getShardMap hostInfo inprog listClusterCatalog listDatabases listSampledQueries "
        "listSessions listShards netstat queryStatsRead queryStatsReadTransformed "
        "replSetGetConfig replSetGetStatus serverStatus shardedDataDistribution shardingState top "
        "useUUID"
    ),
    ("", ""): _STATISTICS,
    (BUCKETS, ""): _STATISTICS,
    ("config", "system.sessions"): _STATISTICS,
    _REPLICA_SET: _FIND,
    _ELECTION: _FIND,
    _MIN_VALID: _FIND,
    ("", "system.profile"): _FIND,
}
_CLUSTER_MANAGER: Final[Privileges] = {
    ("config", ""): _READ | _CHUNKS | _WRITE,
    ("config", "system.js"): _READ,
    CLUSTER: _DRAINING
    | _actions(
        "addShard appendOplogNote applicationMessage checkMetadataConsistency cleanupOrphaned "
        "enableSharding flushRouterConfig getClusterParameter getDefaultRWConcern "
        "listSessions listShards querySettings removeShard replSetConfigure replSetGetConfig "
        "replSetGetStatus replSetStateChange resync "
        "setClusterParameter setDefaultRWConcern setFeatureCompatibilityVersion "
        "transitionFromDedicatedConfigServer transitionToDedicatedConfigServer"
    ),
    ("", ""): _CHUNKS,
    (BUCKETS, ""): _CHUNKS,
    ("local", ""): _CHUNKS | _WRITE,
    _REPLICA_SET: _READ,
    ANY_RESOURCE: _actions("dbCheck"),
    ("local", "system.healthlog"): _READ,
    _ELECTION: _WRITE,
    _MIN_VALID: _WRITE,
}
_HOST_MANAGER: Final[Privileges] = {
    CLUSTER: _actions(
        "applicationMessage auditConfigure compact connPoolSync dropConnections flushRouterConfig "
        "fsync invalidateUserCache killAnyCursor killAnySession killop logRotate oidReset "
        "oidcListKeys oidcRefreshKeys replSetResizeOplog resync rotateCertificates setParameter "
        "shutdown touch trafficRecord unlock"
    ),
    ("", ""): _actions("killCursors"),
}
_CLUSTER_ADMIN: Final = merge(
    (
        _CLUSTER_MANAGER,
        _CLUSTER_MONITOR,
        _HOST_MANAGER,
        {
            ANY_RESOURCE: _actions("exportCollection importCollection"),
            ("", ""): _actions("dropDatabase"),
        },
    )
)
_QUERYABLE_BACKUP: Final[Privileges] = {
    ANY_RESOURCE: _actions("collStats listCollections listIndexes listSearchIndexes"),
    CLUSTER: _actions("getParameter listDatabases useUUID"),
    **{(db, ""): _DUMP for db in ("", BUCKETS, "config", "local")},
    _ELECTION: _DUMP,
    _MIN_VALID: _DUMP,
    **{("", name): _DUMP for name in ("system.js", "system.users", "system.profile")},
    **{
        ("admin", name): _DUMP for name in ("system.backup_users", "system.roles", "system.version")
    },
    ("config", "settings"): _DUMP,
}
_BACKUP: Final = merge(
    (
        _QUERYABLE_BACKUP,
        {
            CLUSTER: _actions("appendOplogNote readBackupFile serverStatus setUserWriteBlockMode"),
            ("config", "settings"): _actions("insert update"),
        },
    )
)
_SEARCH_COORDINATOR: Final = merge(
    (
        _CLUSTER_MONITOR,
        _READ_ANY,
        {
            ("__mdb_internal_search", ""): _READ_WRITE,
            CLUSTER: _actions("bypassDefaultMaxTimeMS fsync issueDirectShardOperations"),
        },
    )
)
_RESTORE_ROLE: Final[Privileges] = {
    CLUSTER: _actions(
        "applyOps bypassWriteBlockingMode forceUUID getParameter setUserWriteBlockMode useUUID"
    ),
    ANY_RESOURCE: _actions("listCollections"),
    ("", ""): _RESTORE | _USER_ADMIN,
    **dict.fromkeys(
        (
            ("local", ""),
            ("config", ""),
            (BUCKETS, ""),
            _REPLICA_SET,
            _ELECTION,
            _MIN_VALID,
            ("", "system.js"),
            ("admin", "system.backup_users"),
        ),
        _RESTORE,
    ),
    ("admin", "tempusers"): _FIND,
    ("admin", "temproles"): _FIND,
    ("admin", "system.version"): _RESTORE | _FIND,
    ("", "system.users"): _RESTORE | _FIND | _actions("remove update"),
    ("admin", "system.roles"): _actions("createIndex"),
    ("", "system.views"): _actions("dropCollection"),
}
_ROOT: Final = merge(
    (
        _CLUSTER_ADMIN,
        _READ_WRITE_ANY,
        _DB_ADMIN_ANY,
        _USER_ADMIN_ANY,
        _RESTORE_ROLE,
        _BACKUP,
        {
            ANY_RESOURCE: _actions("validate"),
            CLUSTER: _actions("bypassDefaultMaxTimeMS issueDirectShardOperations useTenant"),
            ("config", "system.change_collection"): _FIND | _WRITE,
            ("config", "system.preimages"): _actions("find remove"),
        },
    )
)

OF_EVERY_DATABASE: Final[dict[str, Callable[[str], Privileges]]] = {
    "dbAdmin": _db_admin,
    "dbOwner": _db_owner,
    "enableSharding": lambda _db: {("", ""): _SHARDING, CLUSTER: _actions("enableSharding")},
    "read": _read,
    "readWrite": _read_write,
    "userAdmin": _user_admin,
}
OF_ADMIN: Final[dict[str, Privileges]] = {
    "__queryableBackup": _QUERYABLE_BACKUP,
    "__system": {ANY_RESOURCE: frozenset((ANY_ACTION,))},
    "backup": _BACKUP,
    "clusterAdmin": _CLUSTER_ADMIN,
    "clusterManager": _CLUSTER_MANAGER,
    "clusterMonitor": _CLUSTER_MONITOR,
    "dbAdminAnyDatabase": _DB_ADMIN_ANY,
    "directShardOperations": {CLUSTER: _actions("issueDirectShardOperations")},
    "hostManager": _HOST_MANAGER,
    "readAnyDatabase": _READ_ANY,
    "readWriteAnyDatabase": _READ_WRITE_ANY,
    "restore": _RESTORE_ROLE,
    "root": _ROOT,
    "searchCoordinator": _SEARCH_COORDINATOR,
    "userAdminAnyDatabase": _USER_ADMIN_ANY,
}

OBSOLETE_ACTIONS: Final = _actions(
    "getChangeStreamState operationMetrics runTenantMigration setChangeStreamState"
)
"""The actions that a client can grant only before 8.3. Stored grants can always be revoked."""
ALL_ACTIONS: Final = OBSOLETE_ACTIONS.union(*_ROOT.values()) | _actions(
    "anyAction changeOwnCustomData changeOwnPassword impersonate internal"
)

ACTIONS_SINCE: Final = dict.fromkeys(
    _actions(
        "bypassDefaultMaxTimeMS cleanupStructuredEncryptionData listClusterCatalog moveCollection "
        "querySettings readBackupFile unshardCollection"
    ),
    Version.V8_0,
) | dict.fromkeys(
    _actions(
        "containerDelete containerInsert getTransitionToDedicatedConfigServerStatus listExtensions "
        "performRawDataOperations rewriteCollection shardDrainingStatus"
    ),
    Version.V8_3,
)
"""The first version in which a client can grant an action. Stored grants work in every version."""
ROLES_SINCE: Final = {"searchCoordinator": Version.V8_0}
"""The same for the built-in roles."""


def builtin_role(db: str, name: str) -> Privileges | None:
    """Return the privileges of a built-in role, or None if the database has no such role."""
    if db == "admin" and name in OF_ADMIN:
        return OF_ADMIN[name]
    make = OF_EVERY_DATABASE.get(name)
    return None if make is None else make(db)


def names_of(db: str, version: Version = LATEST) -> list[str]:
    """Return the names of a database's built-in roles."""
    names = [*OF_EVERY_DATABASE, *(OF_ADMIN if db == "admin" else ())]
    return sorted(name for name in names if ROLES_SINCE.get(name, version) <= version)
