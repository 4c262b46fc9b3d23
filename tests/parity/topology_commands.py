"""The commands that name a collection, with their options, for `parity.topologies`."""

from __future__ import annotations

from bson.binary import Binary

from psdb.compat.answers import value_at
from psdb.compat.cases import DATABASE, Case, Collection, Effect, Step

NS = f"{DATABASE}.c"
CASELESS = {"locale": "en", "strength": 2}
SCORE = {"$meta": "textScore"}
COLLECTION = Collection(
    "c",
    [
        {"_id": n, "k": n, "g": n % 2, "s": text, "p": [n, 0], "a": [n, 9]}
        for n, text in ((1, "desk with red lamp"), (2, "Lamp"), (6, "lamp"), (9, "desk desk"))
    ],
    indexes=[
        {"key": {"g": 1}, "name": "g_1"},
        {"key": {"s": "text"}, "name": "text"},
        {"key": {"p": "2d"}, "name": "plane"},
    ],
    shard_key={"k": 1},
    split={"k": 5},
)
CHUNKS = Collection(
    "fs.chunks",
    [{"_id": n, "files_id": 1, "n": n, "data": data} for n, data in enumerate((b"a", b"b"))],
    shard_key={"files_id": 1, "n": 1},
    split={"files_id": 1, "n": 1},
)
ALL = {"find": "c", "sort": {"_id": 1}, "projection": {"s": 0, "p": 0, "a": 0}}


def find(**options):
    return {"find": "c", "projection": {"_id": 1}, "sort": {"_id": 1}, **options}


def aggregate(*stages, **options):
    return {"aggregate": "c", "pipeline": list(stages), "cursor": {}, **options}


def modify(query, **options):
    return {"findAndModify": "c", "query": query, "update": {"$set": {"y": 1}}, **options}


def update(query, **options):
    return {"update": "c", "updates": [{"q": query, "u": {"$set": {"y": 1}}, **options}]}


def index(**options):
    return {"createIndexes": "c", "indexes": [{"key": {"g": 1}, "name": "g_1", **options}]}


def merge(**options):
    stages = [{"$documents": [{"_id": 3, "k": 3, "g": 7}]}, {"$merge": {"into": "c", **options}}]
    return aggregate(*stages) | {"aggregate": 1}


READS = {
    "find": find(filter={"g": 1}),
    "find window": find(sort={"k": -1}, skip=1, limit=2, batchSize=1),
    "find collation": find(filter={"s": "lamp"}, collation=CASELESS),
    "find empty collation": find(filter={"s": "lamp"}, collation={}),
    "find hint": find(hint="g_1"),
    "find unknown hint": find(hint="none"),
    "find bounds": find(hint="g_1", min={"g": 1}),
    "find let": find(filter={"$expr": {"$eq": ["$k", "$$k"]}}, let={"k": 6}),
    "find natural": find(filter={"k": {"$lt": 5}}, sort={"$natural": -1}),
    "find natural and hint": find(sort={"$natural": -1}, hint="g_1"),
    "find returnKey": find(filter={"k": 1}, hint="g_1", returnKey=True),
    "find singleBatch": find(singleBatch=True, batchSize=2),
    "find tailable": {"find": "c", "tailable": True},
    "find near": {"find": "c", "filter": {"p": {"$near": [9, 0]}}, "projection": {"_id": 1}},
    "count": {"count": "c"},
    "count window": {"count": "c", "query": {"k": {"$gt": 1}}, "skip": 1, "limit": 5},
    "count collation": {"count": "c", "query": {"s": "lamp"}, "collation": CASELESS},
    "distinct": {"distinct": "c", "key": "g"},
    "distinct array": {"distinct": "c", "key": "a", "query": {"g": 1}, "hint": "g_1"},
    "aggregate": aggregate({"$group": {"_id": "$g", "n": {"$sum": 1}}}, {"$sort": {"_id": 1}}),
    "aggregate options": aggregate({"$count": "n"}, hint="g_1", allowDiskUse=False, let={"v": 1}),
    "aggregate join": aggregate(
        {"$lookup": {"from": "c", "localField": "g", "foreignField": "g", "as": "j"}},
        {"$group": {"_id": 1, "n": {"$sum": {"$size": "$j"}}}},
    ),
    "explain find": {"explain": find(limit=2, skip=1)},
    "explain filter": {"explain": find(filter={"g": 1})},
    "explain count": {"explain": {"count": "c", "query": {"g": 1}}},
    "explain distinct": {"explain": {"distinct": "c", "key": "g"}},
    "explain aggregate": {"explain": aggregate({"$count": "n"})},
    "explain update": {"explain": update({"k": 1})},
    "explain out": {"explain": aggregate({"$out": "c"}), "verbosity": "queryPlanner"},
    "collStats": {"collStats": "c"},
    "dataSize": {"dataSize": NS},
    "validate": {"validate": "c", "full": True},
    "listIndexes": {"listIndexes": "c"},
    "killCursors": {"killCursors": "c", "cursors": []},
    "planCacheListFilters": {"planCacheListFilters": "c"},
    "planCacheSetFilter": {"planCacheSetFilter": "c", "query": {"y": 1}, "indexes": ["g_1"]},
    "planCacheClearFilters": {"planCacheClearFilters": "c"},
    "planCacheClear": {"planCacheClear": "c"},
    "setIndexCommitQuorum": {"setIndexCommitQuorum": "c", "indexNames": ["g_1"], "commitQuorum": 1},
    "system.views": {"find": "system.views"},
}
WRITES = {
    "insert": {"insert": "c", "documents": [{"_id": 3, "k": 3}, {"_id": 7, "k": 7}]},
    "insert duplicate": {"insert": "c", "documents": [{"_id": 9, "k": 9}], "ordered": False},
    "update many": update({"g": 1}, multi=True),
    "update collation": update({"s": "LAMP", "k": {"$gt": 2}}, collation=CASELESS),
    "update sort": update({"g": 1}, sort={"k": -1}),
    "update unknown option": update({"g": 5}) | {"odrered": True},
    "update unknown statement option": update({"g": 1}, multi=True, upsrt=True),
    "upsert": update({"_id": 7, "k": 7}, upsert=True),
    "delete many": {"delete": "c", "deletes": [{"q": {"g": 0}, "limit": 0, "hint": "g_1"}]},
    "delete one": {"delete": "c", "deletes": [{"q": {"s": "lamp"}, "limit": 1}]},
    "findAndModify": modify({"g": 1}, sort={"k": -1}, new=True, fields={"y": 1}),
    "findAndModify by score": modify({"$text": {"$search": "desk"}}, sort={"x": SCORE}),
    "findAndModify by distance": modify({"p": {"$near": [9, 0]}}),
    "bulkWrite": {
        "bulkWrite": 1,
        "ops": [{"delete": 0, "filter": {"g": 1}, "multi": True}],
        "nsInfo": [{"ns": NS}],
    },
    "merge": merge(),
    "merge on _id": merge(on="_id"),
    "merge on other": merge(on="g"),
}
CATALOG_CHANGES = {
    "create": {"create": "c"},
    "createIndexes": index(key={"y": 1}, name="y"),
    "createIndexes hidden": index(hidden=True),
    "createIndexes unique": index(key={"s": 1}, name="s", unique=True),
    "dropIndexes": {"dropIndexes": "c", "index": "g_1"},
    "dropIndexes all": {"dropIndexes": "c", "index": "*"},
    "deleteIndexes": {"deleteIndexes": "c", "index": {"k": 1}},
    "collMod validator": {"collMod": "c", "validator": {"k": {"$gt": 0}}},
    "collMod hide key": {"collMod": "c", "index": {"keyPattern": {"k": 1}, "hidden": True}},
    "convertToCapped": {"convertToCapped": "c", "size": 4096},
    "renameCollection": {"renameCollection": NS, "to": f"{DATABASE}.d"},
    "drop": {"drop": "c"},
    "drop unknown option": {"drop": "c", "dryRun": True},
    "drop other UUID": {"drop": "c", "collectionUUID": Binary(b"u" * 16, 4)},
}
COMMANDS = READS | WRITES | CATALOG_CHANGES | {"filemd5": {"filemd5": 1, "root": "fs"}}
FIELDS = {
    "collStats": ("count", "maxSize"),
    "dataSize": ("numObjects",),
    "explain find": ("executionStats.nReturned",),
    "filemd5": ("md5", "numChunks"),
    "planCacheListFilters": ("filters", "shard0.filters"),
    "validate": ("valid", "raw.shard0.valid"),
}
"""The parts of a reply that are compared, if the others describe the implementation."""
_ONLY_STATUS = ("explain", "planCache", "killCursors", *CATALOG_CHANGES)


def case_of(name):
    """Return the case for a command, which ends by reading what it changed."""
    command = COMMANDS[name]
    database = "admin" if name in ("bulkWrite", "renameCollection") else DATABASE
    steps = [Step(command, database, fields=FIELDS.get(name, ()))]
    if name in WRITES:
        steps.append(Step(ALL))
    elif name in CATALOG_CHANGES:
        steps.append(Step({"listIndexes": "c"}))
    return Case(name, tuple(steps), Effect.DOCUMENTS if name in WRITES else Effect.NONE)


def summary(name, answers):
    """Return the part of the answers that MongoDB specifies."""
    first, *rest = answers
    if "error" in first:
        first = first["error"]["code"]
    elif name.startswith(_ONLY_STATUS) and name not in FIELDS:
        first = "ok"
    elif name == "listIndexes":
        first = _index_names(first)
    elif name.startswith("distinct"):  # its order is unspecified
        first = {"values": sorted(first["values"])}
    return [first, *(map(_index_names, rest) if name in CATALOG_CHANGES else rest)]


def _index_names(answer):
    if "error" in answer:
        return value_at(answer, "error.code")
    return sorted(spec["name"] + " hidden" * spec.get("hidden", 0) for spec in answer["documents"])
