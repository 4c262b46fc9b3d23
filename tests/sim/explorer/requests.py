"""The table of requests. A test requires a row for every command that a router forwards."""

from __future__ import annotations

from dataclasses import dataclass, replace

from psdb_base.errors import Code
from sim.explorer.dataset import (
    HIGH,
    LOW,
    MAIN,
    MISSING,
    NEW_HIGH,
    NEW_LOW,
    OTHER,
    SECOND_DB,
    SHARD_KEY_INDEXES,
    document,
    index,
    insert,
    join,
)
from sim.explorer.driver import LAST_EVENT, Driver
from sim.explorer.messages import BYSTANDER
from sim.explorer.steps import DB, Step, by_id, summary

NS = f"{DB}.{MAIN}"
INCREMENT = {"$inc": {"v": 10}}
PROBED_KEYS = LOW, NEW_LOW, NEW_HIGH, HIGH


@dataclass(frozen=True)
class Request:
    """What one client does. It stops at its first error.

    Attributes:
        uses_other: Whether it uses `OTHER`, which changes then concern as well.
        setup: Steps that run before the case.
        refusals: The errors with which MongoDB refuses it for some placements.
    """

    steps: tuple[Step, ...]
    uses_other: bool = False
    setup: tuple[Step, ...] = ()
    refusals: tuple[int, ...] = ()


def request(*steps, **options):
    return Request(steps, **options)


def command(result=summary, db=DB, **body):
    return Step(body, db, result)


def scan(result=summary, db=DB, **body):
    return Step(body, db, result, is_atomic=False)


def find_one(key):
    return command(find=MAIN, filter={"k": key}, limit=1, singleBatch=True)


def aggregate(*stages, on=MAIN, result=summary):
    return scan(result, aggregate=on, pipeline=list(stages), cursor={"batchSize": 2})


def update(query, change=INCREMENT, **options):
    body = {"update": MAIN, "updates": [{"q": query, "u": change, **options}]}
    return Step(body, is_atomic=not options.get("multi"))


def delete(query, limit=1):
    return Step({"delete": MAIN, "deletes": [{"q": query, "limit": limit}]}, is_atomic=limit == 1)


def modify(query, **options):
    return command(findAndModify=MAIN, query=query, **options)


def bulk_write(*ops):
    names = [{"ns": NS}, {"ns": f"{DB}.{OTHER}"}]
    return scan(db="admin", bulkWrite=1, ops=list(ops), nsInfo=names)


def keys_of(key):
    return {"_id": key, "k": key, "j": 30 - key}


def union(name):
    return {"$unionWith": {"coll": name, "pipeline": [{"$set": {"_id": {"$add": ["$_id", 100]}}}]}}


def merge(into):
    """Return a `$merge` that adds, so that a repetition shows in the data."""
    return {"$merge": {"into": into, "whenMatched": [{"$set": {"v": {"$add": ["$v", "$$new.v"]}}}]}}


def watch(on, **options):
    unobserved = {"$match": {f"updateDescription.updatedFields.{BYSTANDER}": {"$exists": False}}}
    return request(
        replace(aggregate({"$changeStream": options}, unobserved, on=on), run=Driver.watch),
        *(update({"k": key}) for key in (LOW, HIGH)),
        insert(MAIN, [LAST_EVENT]),
        Step({"getMore": 1}, result=_events, is_atomic=False, run=Driver.read_events),
    )


def copy_and_watch():
    """Copy a collection, and update the copy from a stream that starts before the read.

    The write to another database makes the cluster time pass that of the collection's shards.
    """
    return request(
        replace(insert("audit", [7]), db=SECOND_DB),
        replace(scan(find=MAIN), run=Driver.copy),
        replace(aggregate({"$changeStream": {}}), run=Driver.watch_since_copy),
        insert(MAIN, [LAST_EVENT]),
        Step({"getMore": 1, "collection": MAIN}, result=_errors_of_copy, run=Driver.follow_copy),
    )


def _errors_of_copy(reply):
    """Return the documents in which the updated copy differs from the collection."""
    copy = {row["_id"]: row for row in reply.get("copy", ())}
    for event in reply.get("events", ()):
        key = event["documentKey"]["_id"]
        if event["operationType"] == "insert":
            copy[key] = event["fullDocument"]
        else:
            copy[key] |= event["updateDescription"]["updatedFields"]
    found, expected = by_id(copy.values()), by_id(reply.get("original", ()))
    names = [name for name in found | expected if found.get(name) != expected.get(name)]
    return {f"the copy of {name}": found.get(name, "missing") for name in names}


def _events(reply):
    """Return the events of each document and index in order, up to the request's last write."""
    rows = []
    for event in reply["rows"]:
        if event["operationType"] in ("createIndexes", "dropIndexes", "modify"):
            specs = event["operationDescription"].get("indexes", [{"name": "options"}])
            names = [spec["name"] for spec in specs if spec["name"] not in SHARD_KEY_INDEXES]
            rows += [{"_id": name, "operationType": event["operationType"]} for name in names]
        elif key := event.get("documentKey"):
            fields = {name: event.get(name) for name in ("operationType", "ns", "fullDocument")}
            rows.append({"_id": key["_id"], **fields})
            if key["_id"] == LAST_EVENT:
                break
    return by_id(rows)


def _sorted(reply):
    keys = [row["j"] for row in reply["rows"]]
    return summary(reply) | {"is sorted": keys == sorted(keys)}


def _totals(reply):
    return {
        f"group {row['_id']}": row["value"] for row in reply.get("results") or reply.get("rows", ())
    }


def _values(reply):
    return by_id({"_id": value} for value in reply["values"])


def _names(reply):
    return by_id(
        {"_id": row["name"]} for row in reply["rows"] if row["name"] not in SHARD_KEY_INDEXES
    )


_GRAPH = {"from": OTHER, "startWith": "$j", "connectFromField": "j", "connectToField": "k"}
_SUBQUERY = {"let": {"j": "$j"}, "pipeline": [{"$match": {"$expr": {"$eq": ["$k", "$$j"]}}}]}
_GROUP = {"$group": {"_id": {"$mod": ["$k", 4]}, "value": {"$sum": "$v"}}}
_JOINED_TOTAL = {"$group": {"_id": None, "value": {"$sum": {"$sum": "$joined.v"}}}}
_SEARCH = {"name": "text", "definition": {"mappings": {"dynamic": True}}}
_STATIC_MAPPING = {"mappings": {"fields": {"title": {"type": "string"}}}}
_CREATE_SEARCH = command(createSearchIndexes=MAIN, indexes=[_SEARCH])
_LIST_SEARCH = command(_names, listSearchIndexes=MAIN)
_FILE = command(insert="fs.chunks", documents=[{"_id": 1, "files_id": 1, "n": 0, "data": b"abc"}])
_UNIQUE_KEY = index(MAIN, "k", unique=True, name="unique")
_UPSERT_MANY = {
    "filter": {"_id": 5, "j": 25},
    "updateMods": INCREMENT,
    "multi": True,
    "upsert": True,
}

READS = {
    "find-by-key": request(*map(find_one, PROBED_KEYS)),
    "find-by-id": request(command(find=MAIN, filter={"_id": LOW})),
    "find-own-write": request(
        find_one(LOW), replace(update({"k": LOW}), elsewhere=True), find_one(LOW)
    ),
    "find-all": request(scan(find=MAIN, batchSize=2)),
    "find-range": request(scan(find=MAIN, filter={"k": {"$gte": 0, "$lt": 15}}, batchSize=1)),
    "find-sorted": request(scan(_sorted, find=MAIN, sort={"j": 1}, batchSize=2)),
    "find-view": request(scan(find="view", batchSize=2)),
    "killCursors": request(
        replace(scan(find=MAIN, sort={"k": 1}, batchSize=2), run=Driver.abandon)
    ),
    "count": request(scan(count=MAIN, query={"v": {"$gt": 0}})),
    "count-view": request(scan(count="view")),
    "distinct": request(
        scan(_values, distinct=MAIN, key="j"),
        refusals=(Code.INVALID_OPTIONS, Code.OPERATION_NOT_SUPPORTED_IN_TRANSACTION),
    ),
    "group": request(aggregate(_GROUP, result=_totals)),
    "mapReduce": request(
        scan(
            _totals,
            mapReduce=MAIN,
            map="function() { emit(this.k % 4, this.v) }",
            reduce="function(key, values) { return Array.sum(values) }",
            out={"inline": 1},
        )
    ),
    "filemd5": request(
        command(filemd5=1, root="fs"), setup=(_FILE, index("fs.chunks", "files_id", "n"))
    ),
    "watch": watch(MAIN, fullDocument="updateLookup", showExpandedEvents=True),
    "watch-database": watch(1),
    "copy-and-watch": copy_and_watch(),
}
JOINS = {
    "lookup": request(aggregate(join(OTHER))),
    "lookup-pipeline": request(
        aggregate({"$lookup": {"from": OTHER, **_SUBQUERY, "as": "joined"}})
    ),
    "lookup-group": request(aggregate(join(OTHER), _JOINED_TOTAL, result=_totals)),
    "lookup-view": request(aggregate(join("otherView"))),
    "find-joining-view": request(scan(find="joinView", batchSize=2)),
    "graphLookup": request(
        aggregate(
            {"$graphLookup": {**_GRAPH, "as": "path"}}, {"$set": {"path": {"$size": "$path"}}}
        )
    ),
    "union": request(aggregate(union(OTHER))),
    "union-documents": request(aggregate({"$documents": []}, union(OTHER), on=1)),
    "union-missing": request(aggregate(union(OTHER), on=MISSING)),
    "union-merge": request(aggregate(union(OTHER), merge(MISSING))),
    "merge": request(aggregate(merge(OTHER))),
    "out": request(aggregate({"$set": {"v": 5}}, {"$out": OTHER}), refusals=(28769,)),
    "bulkWrite": request(
        bulk_write(
            {"update": 0, "filter": {"k": LOW}, "updateMods": INCREMENT},
            {"insert": 1, "document": document(9)},
            {"update": 1, "filter": {"_id": LOW}, "updateMods": INCREMENT},
            {"delete": 0, "filter": {"k": HIGH}},
        )
    ),
    "rename-over": request(
        command(db="admin", renameCollection=NS, to=f"{DB}.{OTHER}", dropTarget=True)
    ),
}
WRITES = {
    "insert": request(insert(MAIN, [9])),
    "insert-many": request(insert(MAIN, [1, 9, 11, 17, 15])),
    "insert-duplicate": request(insert(MAIN, [LOW])),
    "insert-array": request(insert(MAIN, [9], k=[1, 2]), refusals=(Code.SHARD_KEY_NOT_FOUND,)),
    "insert-missing": request(insert(MISSING, [1, 17])),
    "update-by-key": request(*(update({"k": key}) for key in PROBED_KEYS)),
    "update-by-id": request(*(update({"_id": key}) for key in PROBED_KEYS)),
    "update-without-key": request(*(update({"j": 30 - key}) for key in PROBED_KEYS)),
    "update-many": request(update({}, multi=True)),
    "update-shard-key": request(
        update(keys_of(LOW), {"$set": {"k": 19}, **INCREMENT}), refusals=(Code.ILLEGAL_OPERATION,)
    ),
    "replace": request(update({"_id": LOW}, document(LOW, v=7))),
    "upsert": request(*(update(keys_of(key), upsert=True) for key in (LOW, 9))),
    "upsert-many": request(
        update({"_id": 5, "j": 25}, multi=True, upsert=True), refusals=(Code.SHARD_KEY_NOT_FOUND,)
    ),
    "bulkWrite-upsert-many": request(
        bulk_write({"update": 0, **_UPSERT_MANY}), refusals=(Code.SHARD_KEY_NOT_FOUND,)
    ),
    "delete-by-key": request(*(delete({"k": key}) for key in PROBED_KEYS)),
    "delete-without-key": request(*(delete({"j": 30 - key}) for key in PROBED_KEYS)),
    "delete-many": request(delete({"j": {"$gt": 4}}, 0)),
    "reuse-unique-key": request(
        delete({"k": LOW}), insert(MAIN, [LOW], _id=50), setup=(_UNIQUE_KEY,)
    ),
    "findAndModify-by-key": request(*(modify({"k": key}, update=INCREMENT) for key in PROBED_KEYS)),
    "findAndModify-without-key": request(
        modify({"j": {"$gte": 30 - LOW}}, sort={"j": 1}, remove=True)
    ),
    "merge-second-database": request(aggregate(merge({"db": SECOND_DB, "coll": MISSING}))),
    "out-second-database": request(aggregate({"$out": {"db": SECOND_DB, "coll": MISSING}})),
}
DEFINITIONS = {
    "collMod": request(command(collMod=MAIN, validator={"v": {"$gt": 0}}), insert(MAIN, [9], v=0)),
    "convertToCapped": request(command(convertToCapped=MAIN, size=65536), refusals=(28769,)),
    "create": request(command(create=MISSING, validator={"v": 1})),
    "create-existing": request(command(create=MAIN, validator={"k": {"$gte": 0}})),
    "createIndexes": request(index(MAIN, "v")),
    "createIndexes-existing": request(index(MAIN, "spare")),
    "createIndexes-unique": request(
        index(MAIN, "j", "v", unique=True), refusals=(Code.CANNOT_CREATE_INDEX,)
    ),
    "createSearchIndexes": request(_CREATE_SEARCH, _LIST_SEARCH),
    "deleteIndexes": request(command(deleteIndexes=MAIN, index="spare_1")),
    "drop": request(command(drop=MAIN)),
    "dropDatabase": request(command(dropDatabase=1)),
    "dropIndexes": request(command(dropIndexes=MAIN, index="spare_1")),
    "dropSearchIndex": request(
        command(dropSearchIndex=MAIN, name="text"), _LIST_SEARCH, setup=(_CREATE_SEARCH,)
    ),
    "rename": request(command(db="admin", renameCollection=NS, to=f"{DB}.{MISSING}")),
    "setIndexCommitQuorum": request(
        command(setIndexCommitQuorum=MAIN, indexNames=["spare_1"], commitQuorum=1)
    ),
    "updateSearchIndex": request(
        command(updateSearchIndex=MAIN, name="text", definition=_STATIC_MAPPING),
        setup=(_CREATE_SEARCH,),
    ),
}
DESCRIPTIONS = {
    "collStats": request(scan(lambda reply: {"has data": reply["count"] > 0}, collStats=MAIN)),
    "dataSize": request(scan(lambda reply: {"has data": reply["numObjects"] > 0}, dataSize=NS)),
    "dbStats": request(scan(lambda reply: {"has data": reply["objects"] > 0}, dbStats=1)),
    "explain": request(
        scan(lambda reply: {"n": reply["executionStats"]["nReturned"]}, explain={"find": MAIN})
    ),
    "listCollections": request(
        scan(_names, listCollections=1, filter={"name": {"$not": {"$regex": "^system"}}})
    ),
    "listIndexes": request(command(_names, listIndexes=MAIN, cursor={"batchSize": 1})),
    "listSearchIndexes": request(_LIST_SEARCH, setup=(_CREATE_SEARCH,)),
    "planCacheClear": request(command(planCacheClear=MAIN)),
    "planCacheClearFilters": request(command(planCacheClearFilters=MAIN)),
    "planCacheListFilters": request(command(planCacheListFilters=MAIN)),
    "planCacheSetFilter": request(
        command(planCacheSetFilter=MAIN, query={"k": 1}, indexes=[{"k": 1}])
    ),
    "splitVector": request(
        command(splitVector=NS, keyPattern={"_id": 1}, maxChunkSize=1),
        refusals=(Code.INVALID_OPTIONS,),
    ),
    "validate": request(command(validate=MAIN)),
}
REQUESTS = {
    **READS,
    **{name: replace(row, uses_other=True) for name, row in JOINS.items()},
    **WRITES,
    **DEFINITIONS,
    **DESCRIPTIONS,
}

KINDS = (
    ("find-all", "plain"),
    ("find-own-write", "secondary"),
    ("lookup", "plain"),
    ("merge", "plain"),
    ("watch", "retryable"),
    ("copy-and-watch", "retryable"),
    ("update-by-key", "retryable"),
    ("findAndModify-without-key", "retryable"),
    ("update-many", "plain"),
    ("reuse-unique-key", "plain"),
    ("update-many", "snapshot-transaction"),
    ("insert-missing", "transaction"),
    ("createIndexes", "plain"),
)
"""One request of each kind, with its context. These meet every change at every moment."""
