"""The data of `bench/switches.py`, and the workload that is meant to show each switch's gain."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from bson import DatetimeMS
from pymongo import UpdateOne
from pymongo.database import Database

from psdb_base.documents.values import Document

DOCUMENTS = 12_000
"""More than a member loads at startup, so that a restart leaves the collection on disk."""
MANY_DOCUMENTS = 60_000
GROUPS = 100
KEYS = 1200


class Case(NamedTuple):
    """The workload of one switch.

    Attributes:
        routed: It runs through a router, on two shards.
        cold: The member restarts before each sample.
        is_latency: `run` returns the cost, because the optimization saves no CPU time.
        of_router: Only the router's time counts, because the optimization moves work to shards.
    """

    name: str
    run: Callable[[Database], Any]
    routed: bool = False
    cold: bool = False
    is_latency: bool = False
    of_router: bool = False


def _rows(count: int) -> list[Document]:
    return [
        {
            "_id": n,
            "g": n % GROUPS,
            "k": n % KEYS,
            "v": n * 7919 % 10_007,
            "tags": [n % 3, n % 5, n % 7],
            **{f"text{at}": f"value {n + at}" for at in range(8)},
        }
        for n in range(count)
    ]


def _polygon(x: float, y: float, radius: float) -> Document:
    ring = [[x + radius * math.cos(n / 2), y + radius * math.sin(n / 2)] for n in range(12)]
    return {"type": "Polygon", "coordinates": [[*ring, ring[0]]]}


def load(db: Database) -> None:
    """Create the collections. In a cluster, `moved` has orphans."""
    admin = db.client.admin.command
    if db.client.is_mongos:
        admin("balancerStop")
        for collection in (db.large, db.nested):
            admin("shardCollection", collection.full_name, key={"k": "hashed"})
        parts = [{"n": n, "text": "part"} for n in range(40)]
        db.nested.insert_many(row | {"parts": parts} for row in _rows(KEYS))
    sizes = {"large": DOCUMENTS, "medium": KEYS, "small": GROUPS}
    for name, count in (sizes | {"moved" if db.client.is_mongos else "changed": 4000}).items():
        db[name].insert_many(_rows(count))
    if not db.client.is_mongos:
        db.long.insert_many(
            row | {"body": str([*range(row["v"], row["v"] + 300)])} for row in _rows(DOCUMENTS)
        )
        db.many.insert_many(row | {"five": row["_id"] % 5} for row in _rows(MANY_DOCUMENTS))
        db.many.create_index("k")
        db.many.create_index([("text0", "text")])
        db.many.create_index(["five", "v"])
        db.create_collection("series", timeseries={"timeField": "t", "metaField": "m"})
        db.series.insert_many(
            {"t": DatetimeMS(n), "m": {"g": n % GROUPS}, "v": n} for n in range(MANY_DOCUMENTS)
        )
        start = db.command("ping")["operationTime"]
        db.watched.insert_many(row | {"start": start} for row in _rows(4000))
        db.areas.insert_many({"area": _polygon(n % 40, n // 40, 0.1)} for n in range(KEYS))
        db.areas.create_index([("area", "2dsphere")])
        db.wide.insert_many(row | {f"f{n}": n for n in range(100)} for row in _rows(GROUPS))
    db.large.create_index("k")
    db.large.create_index(["g", "v"])
    db.create_collection("view", viewOn="large", pipeline=[{"$unset": "tags"}])
    if db.client.is_mongos:
        config = db.client.config
        other = config.shards.find_one(
            {"_id": {"$ne": config.databases.find_one(db.name)["primary"]}}
        )
        admin("shardCollection", db.moved.full_name, key={"_id": 1})
        admin("split", db.moved.full_name, middle={"_id": 3000})
        admin("moveChunk", db.moved.full_name, find={"_id": 3000}, to=other["_id"])


def pipeline(name: str, *stages: Document, on: str = "large") -> Case:
    return Case(name, lambda db: list(db[on].aggregate_raw_batches(list(stages))))


def routed(name: str, *stages: Document, on: str = "large") -> Case:
    return pipeline(name, *stages, on=on)._replace(routed=True)


def match(**conditions: Any) -> Document:
    return {"$match": conditions}


def sort(**directions: int) -> Document:
    return {"$sort": directions}


def total(value: Any = "$v", by: str | None = None) -> Document:
    return {"$group": {"_id": by, "total": {"$sum": value}}}


def join(source: str, local: str, foreign: str, **more: Any) -> Document:
    fields = {"localField": local, "foreignField": foreign}
    return {"$lookup": {"from": source, "as": "j", **fields, **more}}


def subquery(source: str, *stages: Document, **let: Any) -> Document:
    return {"$lookup": {"from": source, "as": "j", "let": let, "pipeline": list(stages)}}


def _insert(db: Database, documents: list[Document]) -> None:
    db.inserted.insert_many(documents)
    db.inserted.drop()


def _insert_and_read_oplog(db: Database) -> None:
    db.logged.insert_many({"n": n} for n in range(200))
    db.client.local["oplog.rs"].find_one({}, {"ts": 1}, sort=[("$natural", -1)])


def _watch_one_key(db: Database) -> None:
    start = db.watched.find_one()["start"]
    with db.watched.watch([match(**{"documentKey._id": 3999})], start_at_operation_time=start) as s:
        next(s)


def _scan_fields(db: Database) -> None:
    for field in ("$v", "$k", "$g", "$text0", "$text1", "$text2"):
        list(db.long.aggregate([total(field)]))


def _longest_ping(db: Database) -> float:
    db.stall.create_index("a")
    longest = 0.0
    with ThreadPoolExecutor(1) as pool:
        inserting = pool.submit(db.stall.insert_one, {"a": list(range(100_000))})
        while not inserting.done():
            began = time.perf_counter()
            db.command("ping")
            longest = max(longest, time.perf_counter() - began)
        inserting.result()
    db.stall.drop()
    return longest


BATCH = _rows(1000)
BY_SCORE = {"score": {"$meta": "textScore"}}
WIDE = {f"field{n}": n for n in range(100_000)}
INCREMENT = {"$inc": {"v": 1}}
TEN, SKIP, COUNT = {"$limit": 10}, {"$skip": 10}, {"$count": "n"}
LABEL = {"$set": {"label": {"$concat": ["$text0", "$text1"]}}}
FIRST = {"$group": {"_id": "$g", "v": {"$first": "$v"}}}
UNWIND = {"$unwind": "$j"}
A_THIRD = match(k={"$lt": KEYS // 3})
IN_REGION = match(area={"$geoWithin": {"$geometry": _polygon(20, 15, 12)}})
BELOW_X = {"$match": {"$expr": {"$lt": ["$total", "$$x"]}}}

CASES = {
    # Requests and storage
    "bsonBlocks": pipeline("Read a collection after a restart")._replace(cold=True),
    "bulkInsert": Case("Insert 1,000 documents", lambda db: _insert(db, BATCH)),
    "combinedBatches": pipeline(
        "20 computed sums of a hundredth of 60,000 documents",
        match(g=7),
        {"$group": {"_id": "$k", **{f"s{n}": {"$sum": {"$add": ["$v", n]}} for n in range(20)}}},
        on="many",
    ),
    "eventKeys": Case("A stream that keeps one of 4,000 inserts by its key", _watch_one_key),
    "fastPath": Case("Find by `_id`", lambda db: db.large.find_one(7)),
    "gatheredCalls": pipeline(
        "`$function` for each document",
        {"$project": {"v": {"$function": {"body": "v => v + 1", "args": ["$v"], "lang": "js"}}}},
        on="small",
    ),
    "gatheredColumns": pipeline("First of each group in a third of an index", A_THIRD, FIRST),
    "oplogShortcuts": Case(
        "Insert 200 documents, and read the time of the last oplog entry", _insert_and_read_oplog
    ),
    "plainMerges": Case(
        "Sorted `find` of documents with 40 subdocuments",
        lambda db: list(db.nested.find_raw_batches({}, sort={"g": 1})),
        routed=True,
    ),
    "preparedStatements": Case("Count by an index", lambda db: db.large.count_documents({"k": 7})),
    "rereadRecords": Case(
        "Scan six fields of 2 KB documents in turn after a restart", _scan_fields, cold=True
    ),
    "scoreCutoff": Case(
        "Ten best of 60,000 text matches after a restart",
        lambda db: list(db.many.find({"$text": {"$search": "value"}}, sort=BY_SCORE, limit=10)),
        cold=True,
    ),
    "slicedWrites": Case(
        "Longest ping during an insert of 100,000 index keys", _longest_ping, is_latency=True
    ),
    "statementBatches": Case(
        "200 updates in one request",
        lambda db: db.changed.bulk_write([UpdateOne({"_id": n}, INCREMENT) for n in range(200)]),
    ),
    "updateBatches": Case(
        "Update 1,000 documents",
        lambda db: db.changed.update_many({"_id": {"$lt": 1000}}, INCREMENT),
    ),
    "vectorized": pipeline("Group a collection", total(by="$g")),
    "wideDocuments": Case("Insert 100,000 fields", lambda db: _insert(db, [WIDE])),
    # Rewrites
    "dateShapes": pipeline(
        "`$toDate` of text such as `31.01.2024`",
        total(
            {"$year": {"$toDate": {"$concat": ["31.01.", {"$toString": {"$add": ["$k", 1000]}}]}}}
        ),
    ),
    "boundingCaps": pipeline("Count the polygons in a region", IN_REGION, COUNT, on="areas"),
    "mergeEqualities": pipeline(
        "`$or` of 500 equalities",
        {"$match": {"$expr": {"$or": [{"$eq": ["$v", n]} for n in range(500)]}}},
    ),
    "plainPatterns": pipeline(
        "Filter by a pattern", match(text0={"$regex": r"(e|a) \d+7$"}), COUNT
    ),
    "probeContainers": pipeline("Filter by a whole array", match(tags=[1, 2, 3]), COUNT),
    "mergeMatches": pipeline("Two filters, the second indexed", match(v={"$gt": 5}), match(k=7)),
    "matchIntoUnion": pipeline("Filter a union", {"$unionWith": "large"}, match(k=7)),
    "moveMatch": pipeline("Filter after `$set`", LABEL, match(k=7)),
    "prefilterJoins": routed(
        "Join, then filter by both sides",
        join("small", "g", "_id"),
        {"$match": {"j.tags": 1, "$expr": {"$lt": [{"$add": ["$v", 1]}, 50]}}},
    ),
    "unwindInLookup": pipeline(
        "Join, unwind and sum", join("small", "g", "_id"), UNWIND, total("$j.v"), on="small"
    ),
    "dropSort": pipeline("Sort twice", sort(text0=1), sort(_id=-1), TEN),
    "limitInSort": pipeline(
        "Top ten of 60,000 by a computed field", LABEL, sort(label=1), TEN, on="many"
    ),
    "moveTopK": pipeline("Top ten after a join", join("medium", "k", "_id"), sort(v=1), TEN),
    "limitBeforeSkip": routed("Second page of a sort", sort(v=1), SKIP, TEN),
    "mergeLimits": pipeline("Two limits", {"$limit": 5000}, TEN),
    "mergeSkips": pipeline("Two skips", SKIP, {"$skip": DOCUMENTS - 20}),
    "moveSlice": pipeline("Limit after a join", join("medium", "k", "_id"), TEN),
    "mergeAdditions": pipeline(
        "Five `$set` stages", *({"$set": {name: "$v"}} for name in "abcde"), on="small"
    ),
    "pruneFields": pipeline(
        "Unwind and group documents of 100 fields",
        {"$unwind": "$tags"},
        total(by="$tags"),
        on="wide",
    ),
    # Access rules and the planner
    "storedCount": Case("Count a collection", lambda db: db.large.estimated_document_count()),
    "cachedLookup": pipeline("Read by an index and join", match(k=7), join("small", "g", "_id")),
    "distinctScan": pipeline(
        "Five keys of 60,000 documents", {"$group": {"_id": "$five"}}, on="many"
    ),
    "groupScan": pipeline(
        "Top of five groups in 60,000 documents",
        {
            "$group": {
                "_id": "$five",
                "v": {"$top": {"sortBy": {"five": 1, "v": 1}, "output": "$v"}},
            }
        },
        on="many",
    ),
    "countScan": pipeline("Count a third of an index", A_THIRD, COUNT),
    "laterSortPushdown": pipeline("Top ten of a view by an index", sort(k=1), TEN, on="view"),
    "sortPushdown": pipeline("Top ten by an index", sort(k=1), TEN),
    "slicePushdown": pipeline("Late page of an index range", A_THIRD, {"$skip": 3000}, TEN),
    "filterPushdown": pipeline(
        "Join 400 of 60,000 documents", match(k={"$lt": 8}), join("small", "g", "_id"), on="many"
    ),
    "sortedGroupScan": pipeline("First of each sorted group", sort(g=1, v=1), FIRST),
    "seriesEnds": pipeline(
        "Last of each series in 60,000 measurements",
        sort(m=1, t=-1),
        {"$group": {"_id": "$m", "v": {"$first": "$v"}}},
        on="series",
    ),
    "seriesScan": pipeline(
        "Count one series of 60,000 measurements after a restart",
        match(**{"m.g": 7}),
        {"$count": "n"},
        on="series",
    )._replace(cold=True),
    "zoneMap": pipeline(
        "Sum the last 1,000 of 60,000 measurements",
        match(t={"$gte": DatetimeMS(MANY_DOCUMENTS - 1000)}),
        total(),
        on="series",
    ),
    "deferredFilter": pipeline(
        "Filter by a loop over an array",
        {
            "$match": {
                "$expr": {"$in": [12, {"$map": {"input": "$tags", "in": {"$add": ["$$this", 6]}}}]}
            }
        },
        total(),
    ),
    "idLookup": Case("`distinct` by `_id`", lambda db: db.large.distinct("g", {"_id": 7})),
    "indexScans": pipeline("`$or` of two indexes", {"$match": {"$or": [{"k": 7}, {"_id": 8}]}}),
    "broadScans": pipeline(
        "Sum over most of two indexes",
        {"$match": {"$or": [{"k": {"$gt": 7}}, {"g": {"$gt": 7}}]}},
        total(),
    ),
    "trustedBounds": pipeline("Read a third of an index", A_THIRD),
    "validatedShapes": pipeline(
        "Count the polygons in a region after a restart", IN_REGION, COUNT, on="areas"
    )._replace(cold=True),
    "orphanMask": routed("Group beside orphans", total(by="$g"), on="moved"),
    # Joins
    "hashJoin": pipeline("Join without an index", join("medium", "v", "v"), on="small"),
    "filteredHashJoin": pipeline(
        "Join ten documents without an index", TEN, join("large", "v", "v")
    ),
    "indexJoin": pipeline("Join ten documents by `_id`", TEN, join("large", "v", "_id")),
    "expandViews": pipeline(
        "Join 500 documents to a view by `let` and `$expr`",
        {"$limit": 500},
        subquery("view", {"$match": {"$expr": {"$eq": ["$_id", "$$x"]}}}, x="$v"),
    ),
    "plannedSubqueries": pipeline(
        "Join the top one of 120 matches",
        TEN,
        join("large", "g", "g", pipeline=[sort(v=1), {"$limit": 1}]),
    ),
    "uncorrelatedCache": pipeline("Join a total", subquery("medium", total()), on="small"),
    "prefixCache": pipeline(
        "Join filtered groups", subquery("medium", total(by="$g"), BELOW_X, x="$v"), on="small"
    ),
    "fullRead": pipeline(
        "Join a range of rare documents",
        subquery(
            "large", match(v={"$lt": 9}), {"$match": {"$expr": {"$gt": ["$k", "$$x"]}}}, x="$k"
        ),
        on="small",
    ),
    "subqueryCache": pipeline(
        "Repeat a subquery with one value",
        match(g=7),
        join("large", "g", "g", pipeline=[sort(v=1), {"$limit": 1}]),
    ),
    # Splits
    "splitFacet": routed("Page and count", {"$facet": {"page": [sort(v=1), TEN], "n": [COUNT]}}),
    "splitGroup": routed("Group a collection", total(by="$g")),
    "groupOnShards": routed("Top groups by the shard key", total(by="$k"), sort(total=1), TEN),
    "joinOnShard": routed(
        "Join an unsharded collection and group",
        join("medium", "k", "_id"),
        UNWIND,
        total("$j.v", "$g"),
    )._replace(of_router=True),
    "joinByShardKey": routed(
        "Join by the shard key and group",
        join("large", "k", "k"),
        UNWIND,
        total("$j.v", "$g"),
        on="medium",
    ),
    "batchedMerge": routed("Top of 10,000 groups", total("$k", "$v"), sort(total=1), TEN),
    "splitSample": routed("Sample ten documents", {"$sample": {"size": 10}}),
    "splitSort": routed("Top ten", sort(v=1), TEN),
    "splitLimit": routed("Any ten documents", TEN),
    "splitSubPipeline": routed("Join a sharded total", subquery("large", total()), on="small"),
    "firstOfGroups": routed("First of each sorted group", sort(v=1), FIRST),
    "shardProjection": routed(
        "Automatic buckets", {"$bucketAuto": {"groupBy": "$v", "buckets": 4}}
    ),
}
