"""Catalog commands on collections that the case creates, and the replies of status commands."""

from __future__ import annotations

from bson import Code

from parity.generators.filters import PARTIAL_FILTERS
from parity.generators.grammar import Repeat, Weighted
from psdb.compat.cases import DATABASE, Collection, Effect, Leeway, Step, View

NAME = Weighted((4, "t"), (1, "u"))
VALIDATION = {
    "validator": ("~clause", {"$jsonSchema": "~documentSchema"}),
    "validationLevel?": ("off", "moderate", "strict"),
    "validationAction?": ("warn", "error"),
}
VIEW = {"viewOn": ("c", "t", "u"), "pipeline": [Repeat({"$match": "~predicate"}, 0, 1)]}
CREATE_OPTIONS = Weighted(
    (3, {}),
    (2, VALIDATION),
    (1, {"capped": True, "size": (1000, 4096, 100_000.5), "max?": "~count"}),
    (1, {"collation": "~collation"}),
    (1, VIEW | {"collation?": "~collation"}),
    (1, {"clusteredIndex": {"key": {"_id": 1}, "unique": True}, "expireAfterSeconds?": 10**9}),
    (1, {"changeStreamPreAndPostImages": {"enabled": "~bool"}}),
    (1, {("capped", "size", "max", "validator", "viewOn", "collation", "unknown"): "~scalar"}),
)
KEY = Weighted(
    (8, ({"i": 1}, {"i": -1}, {"s": 1}, {"i": 1, "s": -1}, {"a": 1, "r.x": 1}, {"d": 1})),
    (3, ({"s": "text"}, {"i": "hashed"}, {"a": "hashed"}, {"$**": 1}, {"g": "2dsphere"})),
    (2, ({"i": "hashed", "a": 1}, {"r.x": 1, "s": "text"}, {"i": 1.0})),
    (1, ({"_id": 1}, {"_id": -1}, {}, {"i": "~scalar"}, {"i.": 1}, {"$i": 1}, {"a": "2d"})),
)
INDEX_OPTIONS = (
    {"unique": "~bool"},
    {"sparse": "~bool"},
    {"hidden": "~bool"},
    {"expireAfterSeconds": (2 * 10**9, 2 * 10**9, -1, "1")},
    {"partialFilterExpression": (PARTIAL_FILTERS, "~clause")},
    {"collation": "~collation"},
    ({"weights": "$**"}, {"textIndexVersion": (2, 3)}, {"finestIndexedLevel": (1, 20, 31)}),
    {"wildcardProjection": {"~field": (0, 1)}},
    ({"background": True}, {"v": (1, 2, 3)}, {"unknown": 1}, {"weights": {"s": "~int"}}),
)
INDEX_NAME = ("x", "x", "y", "z")
INDEX = {"key": KEY, "name": INDEX_NAME, "...": Repeat(INDEX_OPTIONS, 0, 2)}
INDEX_CHANGE = {"name": INDEX_NAME, "...": ({"hidden": "~bool"}, {"expireAfterSeconds": 2 * 10**9})}
CATALOG_COMMANDS = Weighted(
    (3, {"create": NAME, "...": CREATE_OPTIONS}),
    (6, {"createIndexes": NAME, "indexes": [INDEX, Repeat(INDEX, 0, 1)]}),
    (0.2, {"createIndexes": NAME, "indexes": [{"key": {("_fts", "_ftsx"): 1}, "name": "x"}]}),
    (2, {"dropIndexes": NAME, "index": (INDEX_NAME, KEY, "*", "_id_", ["x", "y"])}),
    (2, {"collMod": NAME, "...": (VALIDATION, {"index": INDEX_CHANGE}, VIEW, {"cappedMax": 2})}),
    (3, {"insert": NAME, "documents": [Repeat({"_id": "~id", "...": "~document"}, 1, 3)]}),
    (1, ({"drop": NAME}, {"drop": NAME}, {"convertToCapped": NAME, "size": 8192})),
    (1, {"renameCollection": f"{DATABASE}.t", "to": f"{DATABASE}.u", "dropTarget?": True}),
)
STATUS_COMMANDS = (
    ({"ping": 1}, "ok"),
    ({"hello": 1}, "isWritablePrimary maxBsonObjectSize localTime connectionId maxWireVersion"),
    ({"isMaster": 1}, "ismaster maxWriteBatchSize logicalSessionTimeoutMinutes topologyVersion"),
    ({"buildInfo": 1}, "version versionArray.0 gitVersion bits debug maxBsonObjectSize modules"),
    ({"connectionStatus": 1}, "authInfo.authenticatedUsers authInfo.authenticatedUserRoles uuid"),
    ({"hostInfo": 1}, "system.currentTime system.hostname system.numCores os.type"),
    ({"serverStatus": 1}, "host version process pid uptime uptimeMillis localTime mem.resident"),
    ({"serverStatus": 1}, "connections.current opcounters.insert network.bytesIn asserts.user"),
    ({"listDatabases": 1}, "databases.0.name databases.0.sizeOnDisk databases.0.empty totalSize"),
    ({"getCmdLineOpts": 1}, "argv parsed"),
    ({"getLog": "global"}, "totalLinesWritten log"),
    ({"getParameter": 1, "logLevel": 1}, "logLevel"),
    ({"listCommands": 1}, "commands.find.help commands.find.adminOnly commands.find.requiresAuth"),
    ({"currentOp": 1}, "inprog"),
    ({"startSession": 1}, "id.id timeoutMinutes"),
    ({"getDefaultRWConcern": 1}, "defaultReadConcern.level localUpdateWallClockTime"),
    ({"replSetGetStatus": 1}, "set date myState term members.0.health members.0.optime.ts"),
    ({"replSetGetConfig": 1}, "config.version config.term config.members.0.priority"),
    ({"listShards": 1}, "shards.0._id shards.0.host shards.0.state"),
    ({"balancerStatus": 1}, "mode inBalancerRound numBalancerRounds"),
    ({"whatsmyuri": 1}, "you"),
    ({"aggregate": 1, "pipeline": [{"$currentOp": {}}], "cursor": {}}, "documents.0.active"),
    ({"aggregate": 1, "pipeline": [{"$querySettings": {}}], "cursor": {}}, "documents"),
)
SUM_IN_JAVASCRIPT = {
    "init": "function() { return 0 }",
    "accumulate": "function(total, n) { return total + n }",
    "accumulateArgs": ["$_id"],
    "merge": "function(a, b) { return a + b }",
    "lang": "js",
}
RANKED = {
    "pipelines": {"up": [{"$sort": {"_id": 1}}], "top": [{"$sort": {"i": -1}}, {"$limit": 1}]}
}
SCORED = {"pipelines": {"only": [{"$score": {"score": "$_id"}}]}, "normalization": "sigmoid"}
SCORE = {"$project": {"score": {"$meta": "score"}}}


def aggregate(*stages, on="c"):
    return {"aggregate": on, "pipeline": list(stages), "cursor": {}}


STORED_VALUE = (
    Code("function(n) { return n + 1 }"),
    Code("function() { return obj.i }"),
    Code("function() { return db.c }()"),
    2,
)
SCRIPTS = (
    "stored(this._id) == 2",
    "stored == this._id",
    "Object.bsonsize(this) > 21",
    "Object.keySet(this).includes('s')",
    ("Timestamp(this._id)", "DBRef(this._id, 1)", "UUID(this._id)", "HexData(0, this._id)"),
)
COLLECTION_STATUS = (
    (
        {
            "dataSize": f"{DATABASE}.c",
            "keyPattern": {"_id": 1},
            "min": {"_id": 0},
            "max": {"_id": 9},
            "maxSize": 1,
        },
        "numObjects",
    ),
    (
        aggregate(
            {"$unionWith": {"coll": "c", "pipeline": [{"$set": {"s": {"$meta": "textScore"}}}]}}
        ),
        "documents",
    ),
    ({"explain": aggregate({"$limit": 1})}, "queryPlanner.optimizedPipeline"),
    ({"explain": {"findAndModify": "c", "remove": True}}, "executionStats.nReturned"),
    ({"dbStats": 1, "scale?": 1024}, "db objects"),
    ({"collStats": "c"}, "ns count nindexes capped"),
    ({"validate": "c"}, "valid"),
    ({"dataSize": f"{DATABASE}.c"}, "numObjects"),
    ({"usersInfo": 1}, "users"),
    ({"rolesInfo": 1}, "roles"),
    ({"killCursors": "c", "cursors": []}, "cursorsKilled"),
    ({"planCacheClear": "c"}, "ok"),
    ({"planCacheListFilters": "c"}, "filters"),
    ({"planCacheClearFilters": "c"}, "ok"),
    (aggregate({"$collStats": {"count": {}}}), "documents.0.count documents.0.ns"),
    (aggregate({"$indexStats": {}}), "documents.0.name documents.0.key documents.0.spec"),
    (aggregate({"$documents": [{"i": "~value"}]}, on=1), "documents"),
    (aggregate({"$group": {"_id": 1, "n": {"$accumulator": SUM_IN_JAVASCRIPT}}}), "documents"),
    (aggregate({"$rankFusion": {"input": RANKED}}, SCORE), "documents"),
    (aggregate({"$scoreFusion": {"input": SCORED}}, SCORE), "documents"),
    (aggregate({"$planCacheStats": {}}, {"$match": {"none": 1}}), "documents"),
    (aggregate({"$listLocalSessions": {}}, {"$limit": 1}, {"$count": "n"}, on=1), "documents"),
    (
        {
            "mapReduce": "c",
            "map": "function() { emit(1, this._id) }",
            "reduce": "function(key, values) { return Array.sum(values) }",
            "out": {"inline": 1},
        },
        "results",
    ),
)


def collections(_source, _sharded):
    return (Collection("c", [{"_id": 1, "i": 1}, {"_id": 2, "s": "a"}]),)


def catalog(source, _shared):
    steps = [
        Step(command, "admin" if "renameCollection" in command else DATABASE)
        for command in source.expand([Repeat(CATALOG_COMMANDS, 2, 5)])
    ]
    listing = {"listCollections": 1, "filter": {"name": {"$in": ["t", "u"]}}}
    reads = (listing | source.expand({"nameOnly?": True}), {"listIndexes": "t"}, {"find": "t"})
    return steps + [Step(command, leeway=(Leeway.ORDER,)) for command in reads], Effect.CATALOG


def status(source, _shared):
    if source.chance(0.05):
        now = {"$currentDate": {"d": (True, {"$type": ("date", "timestamp", "int")})}}
        command = source.expand({"findAndModify": "c", "update": now, "new": True})
        return [Step(command, view=View.TYPES, fields=("value.d",))], Effect.DOCUMENTS
    if source.chance(0.1):
        store = {"insert": "system.js", "documents": [{"_id": "stored", "value?": STORED_VALUE}]}
        remove = {"delete": "system.js", "deletes": [{"q": {}, "limit": 0}]}
        commands = source.expand([store, {"count": "c", "query": {"$where": SCRIPTS}}, remove])
        return list(map(Step, commands)), Effect.CATALOG
    if source.chance(0.6):
        command, fields = source.random.choice(STATUS_COMMANDS)
        return [Step(command, "admin", view=View.TYPES, fields=tuple(fields.split()))], Effect.NONE
    template, fields = source.random.choice(COLLECTION_STATUS)
    return [Step(source.expand(template), fields=tuple(fields.split()))], Effect.NONE
