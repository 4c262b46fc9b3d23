"""The data and the rows of `bench/features.py`: one ordinary use of each operator, stage and index.

`CASES` maps the name of one of the server's tables, and a row of it, to a function of a database.
Reads use `parcels`, whose `depot` refers to `depots`. Updates change `recent`, a fifth as large.
"""

from __future__ import annotations

import math
import random
import uuid
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

from bson import Binary, Decimal128, ObjectId, Timestamp
from pymongo.database import Database

Document = dict[str, Any]
Case = Callable[[Database], object]

START = datetime(2026, 1, 1, tzinfo=UTC)
WORDS = [f"{a}{b}{c}" for a in "bdgklmnprstv" for b in ("a", "el", "in", "or") for c in "ademo"]
STATES = ["booked", "sorted", "loaded", "delivered"]


def parcels(count: int) -> Iterator[Document]:
    rng = random.Random(1)
    for number in range(count):
        sent = START + timedelta(seconds=rng.randrange(365 * 86400))
        yield {
            "_id": number,
            "order": ObjectId(rng.randbytes(12)),
            "label": Binary.from_uuid(uuid.UUID(int=rng.getrandbits(128))),
            "depot": rng.randrange(count // 20),
            "state": rng.choice(STATES),
            "sent": sent,
            "promised": sent + timedelta(hours=rng.randrange(24, 200)),
            "scanned": sent.strftime("%Y-%m-%dT%H:%M:%SZ"),
            "version": Timestamp(int(sent.timestamp()), rng.randrange(9)),
            "fee": Decimal128(f"{rng.randrange(300, 90000) / 100:.2f}"),
            "weight": rng.uniform(1, 30),
            "fill": rng.random(),
            "options": rng.randrange(64),
            "postcode": str(rng.randrange(10000, 100000)),
            "receiver": " ".join(rng.choices(WORDS, k=2)).title(),
            "remark": " ".join(rng.choices(WORDS, k=10)),
            "route": rng.sample(WORDS, 3),
            "sides": [rng.randrange(5, 120) for _ in range(3)],
            "goods": [
                {"code": rng.choice(WORDS), "units": rng.randrange(1, 9)}
                for _ in range(rng.randrange(1, 4))
            ],
            "surcharges": {word: rng.randrange(9) for word in rng.sample(WORDS[:8], 2)},
            "door": {"type": "Point", "coordinates": [rng.uniform(-4, 8), rng.uniform(42, 51)]},
        }


def depots(count: int) -> Iterator[Document]:
    for number in range(count // 20):
        yield {"_id": number, "hub": number // 8 if number else None, "name": WORDS[number % 99]}


def _drained(batches: Any) -> int:
    return sum(map(len, batches))


def _pipeline(*stages: Document, on: str = "parcels") -> Case:
    return lambda db: _drained(db[on].aggregate_raw_batches(list(stages), allowDiskUse=True))


def _same(names: str, argument: Any) -> dict[str, Any]:
    return {f"${name}": argument for name in names.split()}


_SENT_IN_PARIS = {"date": "$sent", "timezone": "Europe/Paris"}
_HEAVY = {"$gt": ["$weight", 20]}
_CHOSEN = ["$route", WORDS[:12]]
_BY_UNITS = {"input": "$goods", "sortBy": {"units": -1}}
_EXPRESSIONS = {
    **_same("abs ceil exp floor ln log10 sqrt acosh asinh atan cosh sinh sigmoid", "$weight"),
    **_same("acos asin atanh cos sin tan tanh degreesToRadians radiansToDegrees", "$fill"),
    **_same("add atan2 divide multiply pow subtract cmp eq gt gte lt lte ne", ["$weight", "$fill"]),
    **_same("round trunc", ["$weight", 1]),
    **_same("log mod", ["$weight", 7]),
    **_same("bitAnd bitOr bitXor", ["$options", 12]),
    **_same("bitNot toBool toLong toDecimal toHashedIndexKey", "$options"),
    **_same("and or", [_HEAVY, {"$eq": ["$state", "loaded"]}]),
    **_same("not expr", _HEAVY),
    **_same("const literal", "$5"),
    **_same("createObjectId createUUID currentDate rand", {}),
    **_same("dayOfMonth dayOfWeek dayOfYear hour isoDayOfWeek isoWeek isoWeekYear", _SENT_IN_PARIS),
    **_same("millisecond minute month second week year dateToParts dateToString", _SENT_IN_PARIS),
    **_same("dateAdd dateSubtract", {"startDate": "$sent", "unit": "week", "amount": 2}),
    **_same("tsIncrement tsSecond", "$version"),
    **_same("avg max min sum stdDevPop stdDevSamp first last size reverseArray", "$sides"),
    **_same("allElementsTrue anyElementTrue isArray", ["$sides"]),
    **_same("firstN lastN maxN minN", {"input": "$sides", "n": 2}),
    **_same("top bottom sortArray", _BY_UNITS),
    **_same("topN bottomN", {**_BY_UNITS, "n": 2}),
    **_same("arrayElemAt slice", ["$route", 1]),
    **_same("concatArrays setDifference setEquals setIntersection setIsSubset setUnion", _CHOSEN),
    **_same("similarityCosine similarityDotProduct similarityEuclidean", ["$sides", [1, 2, 3]]),
    **_same("binarySize strLenBytes strLenCP toLower toUpper type isNumber", "$receiver"),
    **_same("indexOfBytes indexOfCP split", ["$receiver", " "]),
    **_same("substr substrBytes substrCP", ["$remark", 0, 20]),
    **_same("ltrim rtrim trim", {"input": "$remark"}),
    **_same("regexFind regexFindAll regexMatch", {"input": "$receiver", "regex": "[BD]or[a-z]"}),
    **_same("replaceAll replaceOne", {"input": "$remark", "find": " ", "replacement": "_"}),
    **_same("hash hexHash", {"input": "$receiver", "algorithm": "sha256"}),
    **_same("serializeEJSON deserializeEJSON", {"input": "$surcharges"}),
    **_same("bsonSize objectToArray", "$surcharges"),
    **_same("toInt toDouble", "$postcode"),
    "$arrayToObject": [[[{"$first": "$route"}, "$weight"]]],
    "$concat": ["$postcode", " ", "$receiver"],
    "$cond": [_HEAVY, "$receiver", "$state"],
    "$convert": {"input": "$fee", "to": "double", "onError": None},
    "$dateDiff": {"startDate": "$sent", "endDate": "$promised", "unit": "hour"},
    "$dateFromParts": {"year": 2026, "day": "$options"},
    "$dateFromString": {"dateString": "$scanned"},
    "$dateTrunc": {"date": "$sent", "unit": "month"},
    "$filter": {"input": "$goods", "cond": {"$gt": ["$$this.units", 4]}},
    "$function": {"body": "(w, n) => w * n", "args": ["$weight", "$options"], "lang": "js"},
    "$getField": {"field": WORDS[0], "input": "$surcharges"},
    "$ifNull": ["$signed", "$state"],
    "$in": [WORDS[0], "$route"],
    "$indexOfArray": ["$route", WORDS[0]],
    "$let": {"vars": {"net": {"$multiply": ["$weight", "$fill"]}}, "in": {"$ceil": "$$net"}},
    "$map": {"input": "$goods", "in": "$$this.code"},
    "$median": {"input": "$sides", "method": "approximate"},
    "$mergeObjects": [{"base": 4}, "$surcharges"],
    "$percentile": {"input": "$sides", "p": [0.9], "method": "approximate"},
    "$range": [0, {"$size": "$goods"}],
    "$reduce": {"input": "$sides", "initialValue": 1, "in": {"$multiply": ["$$value", "$$this"]}},
    "$setField": {"field": "fuel", "input": "$surcharges", "value": 1},
    "$strcasecmp": ["$receiver", "$state"],
    "$subtype": "$label",
    "$switch": {"branches": [{"case": _HEAVY, "then": "freight"}], "default": "parcel"},
    "$toArray": {"$concat": ["[", "$postcode", "]"]},
    "$toDate": "$order",
    "$toObject": {"$concat": ['{"n": ', "$postcode", "}"]},
    "$toObjectId": {"$toString": "$order"},
    "$toString": "$sent",
    "$toUUID": "$label",
    "$unsetField": {"field": WORDS[0], "input": "$surcharges"},
    "$zip": {"inputs": ["$route", "$sides"]},
}

_RANKED = {"sortBy": {"weight": -1}, "output": "$receiver"}
_SUMMARIES = {
    **_same("avg first last max min stdDevPop stdDevSamp sum push", "$weight"),
    **_same("firstN lastN maxN minN", {"input": "$weight", "n": 3}),
    **_same("top bottom", _RANKED),
    **_same("topN bottomN", {**_RANKED, "n": 3}),
    **_same("concatArrays setUnion", "$route"),
    "$addToSet": "$state",
    "$count": {},
    "$median": {"input": "$weight", "method": "approximate"},
    "$mergeObjects": "$surcharges",
    "$percentile": {"input": "$weight", "p": [0.5, 0.9], "method": "approximate"},
}
_ACCUMULATORS = _SUMMARIES | {
    "$accumulator": {
        "init": "() => 0",
        "accumulate": "(total, weight) => total + weight",
        "accumulateArgs": ["$weight"],
        "merge": "(a, b) => a + b",
        "lang": "js",
    }
}
_MOVING = _SUMMARIES | {
    **_same("covariancePop covarianceSamp", ["$weight", "$fill"]),
    **_same("derivative integral", {"input": "$weight"}),
    "$minMaxScaler": {"input": "$weight"},
}
_WINDOWS = {
    **{name: {name: each, "window": {"documents": [-4, 0]}} for name, each in _MOVING.items()},
    **{name: {name: {}} for name in ("$denseRank", "$documentNumber", "$rank")},
    **{name: {name: "$weight"} for name in ("$linearFill", "$locf")},
    "$mergeObjects": {"$mergeObjects": "$surcharges", "window": {"documents": ["unbounded", 0]}},
    "$expMovingAvg": {"$expMovingAvg": {"input": "$weight", "N": 5}},
    "$shift": {"$shift": {"output": "$weight", "by": -1}},
}

_HERE = {"type": "Point", "coordinates": [2.3, 48.8]}
_CIRCLE = [[2 + math.cos(n * math.pi / 8), 47 + math.sin(n * math.pi / 8)] for n in range(16)]
_REGION = {"$geometry": {"type": "Polygon", "coordinates": [[*_CIRCLE, _CIRCLE[0]]]}}
_NEARBY = {"$geometry": _HERE, "$maxDistance": 80_000}
_CLAUSES = [{"state": "loaded"}, {"weight": {"$gt": 25}}]
_SHAPE = {"required": ["sent"], "properties": {"sides": {"items": {"maximum": 100}}}}
_BIT_TESTS = ("$bitsAllClear", "$bitsAllSet", "$bitsAnyClear", "$bitsAnySet")
_FILTERS = {
    **{name: {"weight": {name: 15}} for name in ("$gt", "$gte", "$lt", "$lte")},
    **{name: {"state": {name: "sorted"}} for name in ("$eq", "$ne")},
    **{name: {"route": {name: WORDS[:2]}} for name in ("$all", "$in", "$nin")},
    **{name: {"options": {name: 5}} for name in _BIT_TESTS},
    **{name: {"door": {name: _REGION}} for name in ("$geoIntersects", "$geoWithin", "$within")},
    **{name: {"door": {name: _NEARBY}} for name in ("$geoNear", "$near", "$nearSphere")},
    **{name: {name: _CLAUSES} for name in ("$and", "$nor", "$or")},
    **{name: {name: 1} for name in ("$alwaysFalse", "$alwaysTrue")},
    **{name: {name: "parcels"} for name in ("$db", "$id", "$ref")},
    "$comment": {"state": "booked", "$comment": "open parcels"},
    "$elemMatch": {"goods": {"$elemMatch": {"units": 8, "code": {"$lt": "g"}}}},
    "$exists": {f"surcharges.{WORDS[0]}": {"$exists": True}},
    "$expr": {"$expr": {"$gt": ["$weight", "$options"]}},
    "$jsonSchema": {"$jsonSchema": _SHAPE},
    "$mod": {"options": {"$mod": [4, 1]}},
    "$not": {"weight": {"$not": {"$gt": 3}}},
    "$options": {"receiver": {"$regex": "^kor", "$options": "i"}},
    "$regex": {"remark": {"$regex": "(kel|min)a "}},
    "$sampleRate": {"$sampleRate": 0.1},
    "$size": {"goods": {"$size": 3}},
    "$text": {"$text": {"$search": WORDS[7]}},
    "$type": {"fee": {"$type": "decimal"}},
    "$where": {"$where": "this.weight > this.options"},
}  # fmt: skip

_FEW_FIELDS = {"$project": {"state": 1, "weight": 1}}
_BY_DEPOT = {"$group": {"_id": "$depot", "weight": {"$sum": "$weight"}}}
_COUNT = {"$count": "n"}
_STAGES = {
    **{name: [{name: {"late": {"$gt": ["$promised", START]}}}] for name in ("$addFields", "$set")},
    "$bucket": [{"$bucket": {"groupBy": "$weight", "boundaries": [0, 2, 5, 10, 31]}}],
    "$bucketAuto": [{"$bucketAuto": {"groupBy": "$weight", "buckets": 5}}],
    "$count": [{"$match": {"state": "sorted"}}, _COUNT],
    "$densify": [
        _BY_DEPOT, {"$densify": {"field": "_id", "range": {"step": 0.5, "bounds": "full"}}}
    ],
    "$facet": [{"$facet": {"n": [_COUNT], "states": [{"$sortByCount": "$state"}]}}],
    "$fill": [
        _FEW_FIELDS, {"$fill": {"sortBy": {"_id": 1}, "output": {"weight": {"method": "locf"}}}}
    ],
    "$geoNear": [{"$geoNear": {"near": _HERE, "distanceField": "m", "maxDistance": 80_000}}],
    "$graphLookup": [
        _BY_DEPOT,
        {"$graphLookup": {"from": "depots", "startWith": "$_id", "as": "hubs",
                          "connectFromField": "hub", "connectToField": "_id"}},
    ],
    "$group": [_BY_DEPOT],
    "$limit": [{"$limit": 5000}],
    "$lookup": [
        {"$project": {"depot": 1}},
        {"$lookup": {"from": "depots", "localField": "depot", "foreignField": "_id", "as": "at"}},
    ],
    "$match": [{"$match": {"state": "loaded"}}],
    "$merge": [_BY_DEPOT, {"$merge": "loads"}],
    "$out": [_FEW_FIELDS, {"$out": "manifest"}],
    "$project": [_FEW_FIELDS],
    "$redact": [{"$redact": {"$cond": [{"$gt": ["$units", 6]}, "$$PRUNE", "$$DESCEND"]}}],
    "$replaceRoot": [{"$replaceRoot": {"newRoot": "$door"}}],
    "$replaceWith": [{"$replaceWith": {"$mergeObjects": ["$surcharges", {"_id": "$_id"}]}}],
    "$sample": [{"$sample": {"size": 2000}}],
    "$score": [_FEW_FIELDS, {"$score": {"score": "$weight"}}],
    "$setWindowFields": [
        {"$setWindowFields": {"partitionBy": "$depot", "output": {"n": {"$count": {}}}}}
    ],
    "$skip": [{"$skip": 5000}],
    "$sort": [{"$sort": {"receiver": 1}}, {"$limit": 10}],
    "$sortByCount": [{"$sortByCount": "$postcode"}],
    "$unionWith": [{"$unionWith": "recent"}, _FEW_FIELDS],
    "$unset": [{"$unset": ["remark", "goods.code"]}],
    "$unwind": [{"$project": {"goods": 1}}, {"$unwind": "$goods"}],
}  # fmt: skip

_UPDATES = {
    "$addToSet": {"route": "hub"},
    "$bit": {"options": {"xor": 1}},
    "$currentDate": {"checked": True},
    "$inc": {"attempts": 1},
    "$max": {"weight": 10},
    "$min": {"weight": 20},
    "$mul": {"fee": Decimal128("1.02")},
    "$pop": {"sides": 1},
    "$pull": {"goods": {"units": {"$gt": 6}}},
    "$pullAll": {"route": WORDS[:40]},
    "$push": {"events": {"kind": "scan", "at": START}},
    "$rename": {"remark": "comment"},
    "$set": {"state": "returned"},
    "$setOnInsert": {"state": "booked"},
    "$unset": {"surcharges": 1},
}
_INDEXES = {
    "2d": [("door.coordinates", "2d")],
    "2dsphere": [("door", "2dsphere")],
    "btree": [("depot", 1), ("sent", -1)],
    "hashed": [("receiver", "hashed")],
    "text": [("remark", "text")],
    "wildcard": [("surcharges.$**", 1)],
}


def _matching(query: Document) -> Case:
    return lambda db: _drained(db.parcels.find_raw_batches(query, {"_id": 1}))


def _windowed(function: Document) -> Case:
    window = {"partitionBy": "$state", "sortBy": {"_id": 1}, "output": {"v": function}}
    return _pipeline({"$setWindowFields": window}, {"$project": {"v": 1}})


def _updating(change: Document) -> Case:
    return lambda db: db.recent.update_many({}, change)


def _indexing(keys: list[tuple[str, Any]]) -> Case:
    return lambda db: db.recent.drop_index(db.recent.create_index(keys))


CASES: dict[tuple[str, str], Case] = {
    **{("expression", name): _pipeline({"$project": {"v": {name: argument}}})
       for name, argument in _EXPRESSIONS.items()},
    ("expression", "$meta"): _pipeline(
        {"$match": _FILTERS["$text"]}, {"$project": {"v": {"$meta": "textScore"}}}
    ),
    **{("accumulator", name): _pipeline({"$group": {"_id": "$depot", "v": {name: argument}}})
       for name, argument in _ACCUMULATORS.items()},
    **{("window", name): _windowed(function) for name, function in _WINDOWS.items()},
    **{("filter", name): _matching(query) for name, query in _FILTERS.items()},
    **{("stage", name): _pipeline(*stages) for name, stages in _STAGES.items()},
    **{("update", name): _updating({name: fields}) for name, fields in _UPDATES.items()},
    **{("index", name): _indexing(keys) for name, keys in _INDEXES.items()},
}  # fmt: skip

EXEMPT = {
    **dict.fromkeys(
        ["$collStats", "$currentOp", "$documents", "$indexStats", "$listClusterCatalog",
         "$listLocalSessions", "$listSampledQueries", "$listSearchIndexes", "$listSessions",
         "$planCacheStats", "$querySettings", "$queryStats", "$shardedDataDistribution"],
        "reads no documents",
    ),
    **dict.fromkeys(["$changeStream", "$changeStreamSplitLargeEvent"], "see `streams.py`"),
    **dict.fromkeys(
        ["$rankFusion", "$scoreFusion", "$search", "$searchMeta", "$vectorSearch"],
        "needs a search server beside MongoDB; see `text_search.py` and `vector_search.py`",
    ),
}  # fmt: skip
"""The stages that have no row, with the reason."""
