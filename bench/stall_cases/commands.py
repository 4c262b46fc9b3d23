"""Cases for commands, and requests that exceed a limit.

The runner replaces the strings `CURSOR`, `LOADED` and `MEMBERS` with the id of the last cursor, the
cluster time before the data was loaded and the members of the replica set. It runs commands with
`autocommit` in one transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from bson import MaxKey, MinKey

from stall_cases.model import (
    ADMIN,
    ARRAY,
    BATCH_MAX,
    ELEMENTS_MAX,
    EMPTY,
    FIELDS_MAX,
    IN_TRANSACTION,
    INDEXED,
    MEDIUM,
    MULTIPOINT,
    NESTED,
    POLYGON,
    ROWS,
    SEARCHED,
    START,
    SUBDOCUMENTS_MAX,
    TEXT,
    Case,
    Commands,
    Data,
    Document,
    aggregate,
    fields,
    find,
    insert,
    items,
    numbers,
    operand,
    small,
    update,
)

_USER = {"createUser": "u", "pwd": "secret", "roles": []}
_ROLE = {"createRole": "r", "privileges": [], "roles": []}
_PRIVILEGES = [{"resource": {"db": "stalls", "collection": ""}, "actions": ["find"]}]
_SHAPE = {"find": "c", "filter": {"n": 1}, "$db": "stalls"}
_EXPIRY = {"changeStreamOptions": {"preAndPostImages": {"expireAfterSeconds": "off"}}}
_WITHOUT_ARGUMENTS = (
    "psdbBackupStatus psdbHealth "
    "buildInfo connPoolStats connectionStatus currentOp features fsync getCmdLineOpts "
    "getDefaultRWConcern getDiagnosticData hello hostInfo invalidateUserCache isMaster ismaster "
    "listCommands listDatabases lockInfo logRotate logout ping replSetGetConfig replSetGetStatus "
    "replSetStepUp serverStatus shardingState startSession top whatsmyuri"
)
_READS: dict[str, Commands] = {
    **{name: {name: 1, **ADMIN} for name in _WITHOUT_ARGUMENTS.split()},
    **{name: {name: 1} for name in ("dbStats", "listCollections")},
    **{name: {name: 1} for name in ("dbHash", "rolesInfo", "usersInfo")},
    **{
        name: {name: "c"}
        for name in (
            "collStats", "listIndexes", "planCacheClear", "planCacheClearFilters",
            "planCacheListFilters", "validate",
        )
    },
    **{
        name: {name: [], **ADMIN}
        for name in (
            "endSessions", "killAllSessions", "killAllSessionsByPattern", "killSessions",
            "refreshSessions",
        )
    },
    "aggregate": {
        "aggregate": "c", "pipeline": [{"$set": {"z": 1}}], "cursor": {"batchSize": 10**6},
    },
    "appendOplogNote": {"appendOplogNote": 1, "data": {"n": 1}, **ADMIN},
    "cleanupOrphaned": {"cleanupOrphaned": "stalls.c", **ADMIN},
    "compact": {"compact": "c", "force": True},
    "count": {"count": "c", "query": {"g": 1}},
    "dataSize": {"dataSize": "stalls.c"},
    "distinct": {"distinct": "c", "key": "n"},
    "dropConnections": {"dropConnections": 1, "hostAndPort": [], **ADMIN},
    "explain": {"explain": find({"n": {"$gt": 0}, "g": 1})},
    "filemd5": {"filemd5": 1, "root": "fs"},
    "find": find({}, sort={"x": 1}, projection={"o": 0}),
    "fsyncUnlock": [{"fsync": 1, "lock": True, **ADMIN}, {"fsyncUnlock": 1, **ADMIN}],
    "getClusterParameter": {"getClusterParameter": "*", **ADMIN},
    "getLog": {"getLog": "global", **ADMIN},
    "getMore": [find({}, batchSize=1), {"getMore": "CURSOR", "collection": "c"}],
    "getParameter": {"getParameter": "*", **ADMIN},
    "killCursors": [find({}, batchSize=1), {"killCursors": "c", "cursors": ["CURSOR"]}],
    "killOp": {"killOp": 1, "op": 2**30, **ADMIN},
    "mapReduce": {
        "mapReduce": "c",
        "map": "function () { emit(this.g, 1) }",
        "reduce": "function (key, values) { return Array.sum(values) }",
        "out": {"inline": 1},
    },
    "planCacheSetFilter": [
        {"planCacheSetFilter": "c", "query": {"n": 1}, "indexes": [{"n": 1}]},
        {"planCacheClearFilters": "c"},
    ],
    "profile": {"profile": -1},
    "replSetResizeOplog": {"replSetResizeOplog": 1, "size": 2000.0, **ADMIN},
    "setClusterParameter": {"setClusterParameter": _EXPIRY, **ADMIN},
    "setFeatureCompatibilityVersion": {
        "setFeatureCompatibilityVersion": "8.3", "confirm": True, **ADMIN,
    },
    "setDefaultRWConcern": {"setDefaultRWConcern": 1, "defaultReadConcern": {}, **ADMIN},
    "setParameter": {"setParameter": 1, "notablescan": False, **ADMIN},
    "setUserWriteBlockMode": {"setUserWriteBlockMode": 1, "global": False, **ADMIN},
    "validateDBMetadata": {"validateDBMetadata": 1, "apiParameters": {"version": "1"}, **ADMIN},
    "splitVector": {"splitVector": "stalls.c", "keyPattern": {"n": 1}, "maxChunkSize": 1},
}  # fmt: skip
_SEQUENCES: list[list[Document]] = [
    [
        _USER,
        {"updateUser": "u", "customData": {}},
        {"grantRolesToUser": "u", "roles": ["read"]},
        {"revokeRolesFromUser": "u", "roles": ["read"]},
        {"dropUser": "u"},
        {"dropAllUsersFromDatabase": 1},
    ],
    [
        _ROLE,
        {"updateRole": "r", "roles": []},
        {"grantPrivilegesToRole": "r", "privileges": _PRIVILEGES},
        {"revokePrivilegesFromRole": "r", "privileges": _PRIVILEGES},
        {"grantRolesToRole": "r", "roles": ["read"]},
        {"revokeRolesFromRole": "r", "roles": ["read"]},
        {"dropRole": "r"},
        {"dropAllRolesFromDatabase": 1},
    ],
    [
        {"setQuerySettings": _SHAPE, "settings": {"queryFramework": "classic"}, **ADMIN},
        {"removeQuerySettings": _SHAPE, **ADMIN},
    ],
]
"""Commands that depend on each other. Each sequence is one case."""
_WRITES: dict[str, Commands] = {
    "cloneCollectionAsCapped": {"cloneCollectionAsCapped": "c", "toCollection": "d", "size": 10**8},
    "collMod": {"collMod": "c", "validator": {"n": {"$gte": 0}}},
    "convertToCapped": {"convertToCapped": "c", "size": 10**8},
    "create": {"create": "d"},
    "createIndexes": {"createIndexes": "c", "indexes": [{"key": {"a": 1}, "name": "a"}]},
    "delete": {"delete": "c", "deletes": [{"q": {}, "limit": 0}]},
    "deleteIndexes": {"deleteIndexes": "c", "index": "*"},
    "drop": {"drop": "c"},
    "dropDatabase": {"dropDatabase": 1},
    "dropIndexes": {"dropIndexes": "c", "index": "*"},
    "findAndModify": {"findAndModify": "c", "sort": {"x": 1}, "update": {"$set": {"z": 1}}},
    "renameCollection": {"renameCollection": "stalls.c", "to": "stalls.d", **ADMIN},
    "update": update({"$inc": {"z": 1}}, multi=True),
}
_REFUSED: list[Document] = [
    {"authenticate": 1, "mechanism": "MONGODB-X509", "$db": "$external"},
    {"replSetAbortPrimaryCatchUp": 1, **ADMIN},
    {"replSetFreeze": 0, **ADMIN},
    {"replSetInitiate": {"_id": "stalls", "members": "MEMBERS"}, **ADMIN},
    {"replSetMaintenance": False, **ADMIN},
    {"replSetReconfig": {"_id": "stalls", "version": 0, "members": "MEMBERS"}, **ADMIN},
    {"replSetStepDown": 1, "secondaryCatchUpPeriodSecs": 0, **ADMIN},
    {"replSetSyncFrom": "", **ADMIN},
    {"rotateCertificates": 1, **ADMIN},
    {"saslContinue": 1, "conversationId": 1, "payload": b""},
    {"setIndexCommitQuorum": "c", "indexNames": ["i0"], "commitQuorum": 1},
]
"""Commands without a large input, which the only member of a replica set refuses."""
_KEYED = ROWS._replace(name="keyed", indexes=({"n": 1}, {"n": 1, "g": 1}))
_NAMESPACE = "stalls.c"
_SHARD = {"shardCollection": _NAMESPACE, "key": {"n": 1}}
_ZONE = {"updateZoneKeyRange": _NAMESPACE, "min": {"n": 0}, "max": {"n": 5}}
_ON_ROUTER: list[list[Document]] = [
    [{name: 1} for name in ("balancerStop", "balancerStart", "balancerStatus")],
    [{"isdbgrid": 1}, {"listShards": 1}, {"enableSharding": "stalls"}],
    [
        _SHARD,
        {"split": _NAMESPACE, "middle": {"n": 5}},
        {"mergeChunks": _NAMESPACE, "bounds": [{"n": MinKey()}, {"n": MaxKey()}]},
        {"mergeAllChunksOnShard": _NAMESPACE, "shard": "shard0"},
        {"balancerCollectionStatus": _NAMESPACE},
        {"psdbBalancerStatus": _NAMESPACE},
        {"configureCollectionBalancing": _NAMESPACE, "chunkSize": 1},
        {"setAllowMigrations": _NAMESPACE, "allowMigrations": True},
        {"getShardVersion": _NAMESPACE},
        {"checkMetadataConsistency": 1},
        {"refineCollectionShardKey": _NAMESPACE, "key": {"n": 1, "g": 1}},
    ],
    [
        _SHARD,
        {"addShardToZone": "shard0", "zone": "z"},
        {**_ZONE, "zone": "z"},
        {**_ZONE, "zone": None},
        {"removeShardFromZone": "shard0", "zone": "z"},
    ],
    [
        _SHARD,
        {"reshardCollection": _NAMESPACE, "key": {"_id": 1}, "numInitialChunks": 1},
        {"unshardCollection": _NAMESPACE, "toShard": "shard0"},
    ],
]
_ON_LARGE_DOCUMENTS = (
    "aggregate",
    "convertToCapped",
    "dbHash",
    "find",
    "validate",
    "delete",
    "findAndModify",
    "update",
)


def _end(name: str) -> Document:
    return {name: 1, **IN_TRANSACTION, **ADMIN}


def _batches() -> Iterator[Case]:
    stored = Data("small documents", small, BATCH_MAX, ({"n": 1},))
    indexed = EMPTY._replace(name="indexed", indexes=({"n": 1},))
    change = {"$inc": {"n": 1}}
    batches: list[tuple[str, str, Data, Callable[[int], Commands]]] = [
        ("insert", "batch", indexed, lambda n: insert(small(n))),
        ("update", "batch", stored, lambda n: {
            "update": "c", "updates": [{"q": {"_id": v}, "u": change} for v in range(n)]}),
        ("delete", "batch", stored, lambda n: {
            "delete": "c", "deletes": [{"q": {"_id": v}, "limit": 1} for v in range(n)]}),
        ("bulkWrite", "batch", indexed, lambda n: {
            "bulkWrite": 1, "nsInfo": [{"ns": "stalls.c"}], **ADMIN,
            "ops": [{"insert": 0, "document": document} for document in small(n)]}),
        ("abortTransaction", "inserts", indexed, lambda n: [
            insert(small(n), **IN_TRANSACTION), _end("abortTransaction")]),
        ("commitTransaction", "inserts", indexed, lambda n: [
            insert(small(n), **IN_TRANSACTION), _end("commitTransaction")]),
        ("commitTransaction", "updates", stored, lambda _: [
            {**update(change, multi=True), **IN_TRANSACTION}, _end("commitTransaction")]),
        ("commitTransaction", "deletes", stored, lambda _: [
            {**_WRITES["delete"], **IN_TRANSACTION}, _end("commitTransaction")]),
        ("update", "under a snapshot", stored, lambda _: [
            find({"_id": 0}, **IN_TRANSACTION), update(change, multi=True),
            _end("abortTransaction")]),
    ]  # fmt: skip
    for name, variant, data, commands in batches:
        yield Case("command", name, data, commands, variant, limit=BATCH_MAX, modifies=True)

    def apply_ops(count: int) -> Document:
        return {"applyOps": [{"op": "i", "ns": _NAMESPACE, "o": o} for o in small(count)], **ADMIN}

    yield Case("command", "applyOps", indexed, apply_ops, usual=100, modifies=True)


def _large_documents() -> Iterator[Case]:
    def case(name: str, variant: str, data: Data, commands: Any, limit: int | None) -> Case:
        return Case("command", name, data, commands, variant, limit=limit, modifies=True)

    for name in _ON_LARGE_DOCUMENTS:
        command = (_READS | _WRITES)[name]
        for data in (NESTED, MEDIUM):
            found = case(name, data.name, data, lambda _, c=command: c, None)
            yield found._replace(modifies=name in _WRITES)
    for data, key in (
        (NESTED, None),
        (MEDIUM, None),
        (ARRAY, {"a": 1}),
        (TEXT, {"s": "text"}),
        (POLYGON, {"at": "2dsphere"}),
        (MULTIPOINT, {"at": "2dsphere"}),
    ):
        target = EMPTY._replace(name=f"index {key}", indexes=(key,) if key else ())
        variant = f"indexed {data.name}" if key else data.name
        yield case("insert", variant, target, lambda n, d=data: insert(d.documents(n)), data.limit)
    capped = {"capped": True, "size": 16_000_000}
    for variant, target in (
        ("capped", EMPTY._replace(options=capped)),
        ("capped, evicting one", NESTED._replace(options={**capped, "max": 1})),
        ("capped, evicting many", Data("", small, options=capped)),
        ("time series", EMPTY._replace(options={"timeseries": {"timeField": "d"}})),
    ):
        yield case(
            "insert",
            variant,
            target._replace(name=variant, documents=lambda n, t=target: t.documents(n)[:BATCH_MAX]),
            lambda n: insert([{"d": START, "a": items(n)}]),
            SUBDOCUMENTS_MAX,
        )
    images = {"changeStreamPreAndPostImages": {"enabled": True}}
    imaged = NESTED._replace(name="pre-images", options=images)
    for name in ("delete", "update"):
        yield case(name, imaged.name, imaged, lambda _, c=_WRITES[name]: c, None)
    multikey = ARRAY._replace(name="indexed array", indexes=({"a": 1},))
    for name, command in (
        ("delete", _WRITES["delete"]),
        ("update", update({"$inc": {"a.$[]": 2_000_000}})),
        ("validate", _READS["validate"]),
    ):
        yield case(name, multikey.name, multikey, lambda _, c=command: c, None)
    repair = {"validate": "c", "repair": True}
    yield case("validate", "repair", multikey, lambda _: repair, None)._replace(on="standalone")
    for variant, unique in (("indexed array", False), ("unique array", True)):
        index = {"key": {"a": 1}, "name": "a", "unique": unique}
        yield case(
            "commitTransaction",
            variant,
            EMPTY,
            lambda n, index=index: [
                {"createIndexes": "c", "indexes": [index]},
                insert(ARRAY.documents(n), **IN_TRANSACTION),
                _end("commitTransaction"),
            ],
            ELEMENTS_MAX,
        )
    yield operand(
        "command",
        "killCursors",
        lambda n: [
            find({"$nor": [{"n": -value - 1} for value in range(n)]}, batchSize=1),
            {"killCursors": "c", "cursors": ["CURSOR"]},
        ],
        700_000,
    )
    yield case("createIndexes", ARRAY.name, ARRAY, lambda _: _WRITES["createIndexes"], None)
    yield Case("command", "distinct", ARRAY, lambda _: {"distinct": "c", "key": "a"}, ARRAY.name)
    yield case("insert", "top-level fields", EMPTY, lambda n: insert([fields(n)]), FIELDS_MAX)
    yield case(
        "update",
        "top-level fields",
        EMPTY,
        lambda n: [update(fields(n, value), upsert=True) for value in (1, 2)],
        FIELDS_MAX,
    )
    yield case(
        "update", "upsert", EMPTY, lambda n: update({"a": items(n)}, upsert=True), SUBDOCUMENTS_MAX
    )
    yield case(
        "commitTransaction",
        NESTED.name,
        EMPTY,
        lambda n: [insert(NESTED.documents(n), **IN_TRANSACTION), _end("commitTransaction")],
        SUBDOCUMENTS_MAX,
    )
    yield case(
        "commitTransaction",
        "48 documents",
        EMPTY,
        lambda n: [*[insert([{"s": "x" * n}], **IN_TRANSACTION)] * 48, _end("commitTransaction")],
        1_000_000,
    )
    yield operand(
        "command",
        "saslStart",
        lambda n: {"saslStart": 1, "mechanism": "SCRAM-SHA-256", "payload": b"n,,n=" + b"u" * n},
        TEXT.limit,
        is_refused=True,
    )
    yield operand("command", "ping", lambda n: {"ping": 1, "comment": numbers(n)}, ELEMENTS_MAX)


def cases() -> Iterator[Case]:
    for name, commands in _READS.items():
        yield Case("command", name, INDEXED, lambda _, c=commands: c)
    for sequence in _SEQUENCES:
        names = tuple(next(iter(command)) for command in sequence)
        yield Case("command", names[0], ROWS, lambda _, s=sequence: s, usual=1, also=names)
    for name, commands in _WRITES.items():
        yield Case("command", name, _KEYED, lambda _, c=commands: c, modifies=True)
    for command in _REFUSED:
        yield Case("command", next(iter(command)), INDEXED, lambda _, c=command: c, is_refused=True)
    yield Case("command", "reIndex", INDEXED, lambda _: {"reIndex": "c"}, on="standalone")
    for sequence in _ON_ROUTER:
        names = tuple(next(iter(command)) for command in sequence)
        steps = [{**command, **ADMIN} for command in sequence]
        case = Case("command", names[1], _KEYED, lambda _, s=steps: s, also=names)
        yield case._replace(modifies=True, on="router")
    yield Case("command", "listSearchIndexes", SEARCHED, lambda _: {"listSearchIndexes": "c"})
    definition = {"definition": {"mappings": {"dynamic": True}}, "name": "other"}
    search = [
        {"createSearchIndexes": "c", "indexes": [definition]},
        {"updateSearchIndex": "c", **definition},
        {"dropSearchIndex": "c", "name": "other"},
    ]
    names = tuple(next(iter(command)) for command in search)
    yield Case("command", names[0], SEARCHED, lambda _: search, also=names)
    yield from _batches()
    yield from _large_documents()


def _nested(levels: int) -> Document:
    document: Document = {}
    for _ in range(levels):
        document = {"a": document}
    return document


def _computed(expression: Any) -> Document:
    pipeline = [{"$documents": [{"n": 1}]}, {"$project": {"r": expression}}]
    return {"aggregate": 1, "pipeline": pipeline, "cursor": {}}


def _doubled(operator: str, start: Any) -> Document:
    twice = {operator: ["$$value", "$$value"]}
    return _computed(
        {"$reduce": {"input": {"$range": [0, 60]}, "initialValue": start, "in": twice}}
    )


PAST_LIMITS: dict[str, Callable[[], Document]] = {
    "document of 17 MB": lambda: insert([{"a": items(400_000)}]),
    "message of 49 MB": lambda: insert([{"s": "x" * 7_000_000}] * 7),
    "100,001 inserts": lambda: insert(small(BATCH_MAX + 1)),
    "100,001 updates": lambda: {"update": "c", "updates": [{"q": {}, "u": {}}] * (BATCH_MAX + 1)},
    "2,000,000 deletes": lambda: {"delete": "c", "deletes": [{"q": {}}] * 2_000_000},
    "250 levels of nesting": lambda: insert([_nested(250)]),
    "500,000 stages": lambda: aggregate(*[{"$skip": 1}] * 500_000),
    "100,000 index fields": lambda: {
        "createIndexes": "c",
        "indexes": [{"key": {f"f{n}": 1 for n in range(100_000)}, "name": "wide"}],
    },
    "10,000 indexes": lambda: {
        "createIndexes": "c",
        "indexes": [{"key": {f"f{n}": 1}, "name": f"f{n}"} for n in range(10_000)],
    },
    "path of 1,000,000 parts": lambda: update({"$set": {".".join("a" * 10**6): 1}}, upsert=True),
    "array index of 2 billion": lambda: update({"$set": {"a.2000000000": 1}}),
    "regular expression of 1 MB": lambda: find({"s": {"$regex": "a?" * 500_000}}),
    "$range of 2 billion": lambda: _computed({"$range": [0, 2 * 10**9]}),
    "$concat doubled 60 times": lambda: _doubled("$concat", "x"),
    "$concatArrays doubled 60 times": lambda: _doubled("$concatArrays", [1]),
    "$densify of a billion steps": lambda: aggregate(
        {"$densify": {"field": "n", "range": {"step": 1, "bounds": [0, 10**9]}}}
    ),
}
"""Requests that must fail. The collection holds the documents of `ROWS`."""
