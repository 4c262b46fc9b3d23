"""Cases for filter operators, update operators and pipeline stages."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from stall_cases.model import (
    ARRAY,
    ELEMENTS_MAX,
    FIELDS_MAX,
    INDEXED,
    MEDIUM,
    NESTED,
    POLYGON,
    ROWS,
    SCANNED,
    SEARCHED,
    TEXT,
    WIDE,
    Case,
    Data,
    Document,
    aggregate,
    fields,
    find,
    numbers,
    operand,
    ring,
    update,
)

_POINT = {"type": "Point", "coordinates": [1, 41]}
_FILTERS: list[tuple[Data, Document]] = [
    (ARRAY, {"a": {"$bitsAllClear": 2**21 - 1}}),
    (ARRAY, {"a": {"$bitsAllSet": 2**30}}),
    (ARRAY, {"a": {"$bitsAnyClear": 0}}),
    (ARRAY, {"a": {"$bitsAnySet": 2**30}}),
    (ARRAY, {"a": {"$elemMatch": {"$gt": 5, "$lt": 3}}}),
    (ARRAY, {"a": {"$eq": -1}}),
    (ARRAY, {"a": {"$gt": 10**9}}),
    (ARRAY, {"a": {"$gte": 10**9}}),
    (ARRAY, {"a": {"$in": [-1, "x"]}}),
    (ARRAY, {"a": {"$lt": -1}}),
    (ARRAY, {"a": {"$lte": -1}}),
    (ARRAY, {"a": {"$mod": [10**9, -1]}}),
    (ARRAY, {"a": {"$ne": -1}}),
    (ARRAY, {"a": {"$not": {"$lt": -1}}}),
    (ARRAY, {"a": {"$size": 1}}),
    (ARRAY, {"a": {"$type": "string"}}),
    (ARRAY, {"$jsonSchema": {"properties": {"a": {"uniqueItems": True, "items": {"minimum": 0}}}}}),
    (ARRAY, {"$where": "this.a.length < 0"}),
    (NESTED, {"a": {"$elemMatch": {"ok": True, "n": -1}}}),
    (NESTED, {"a.n": {"$eq": -1}}),
    (NESTED, {"a.z": {"$exists": True}}),
    (NESTED, {"$expr": {"$in": [-1, "$a.n"]}}),
    (TEXT, {"s": {"$options": "i", "$regex": "absent"}}),
    (TEXT, {"s": {"$regex": r"\w+\d"}}),
    (POLYGON, {"at": {"$geoIntersects": {"$geometry": _POINT}}}),
    (INDEXED, {"at": {"$geoNear": {"$geometry": _POINT}}}),
    (INDEXED, {"at": {"$near": {"$geometry": _POINT}}}),
    (INDEXED, {"at": {"$nearSphere": {"$geometry": _POINT}}}),
    (INDEXED, {"at": {"$within": {"$box": [[0, 0], [5, 45]]}}}),
    (INDEXED, {"$text": {"$search": "text"}}),
    (ROWS, {"$alwaysFalse": 1}),
    (ROWS, {"$alwaysTrue": 1}),
    (ROWS, {"$comment": "text"}),
    (ROWS, {"$sampleRate": 0.5}),
    (ROWS, {"$db": "d"}),
    (ROWS, {"$id": 1}),
    (ROWS, {"$ref": "c"}),
]
_FILTER_OPERANDS: list[tuple[str, Data, Callable[[int], Document], int]] = [
    ("$and", ROWS, lambda n: {"$and": [{"n": {"$ne": v}} for v in numbers(n)]}, 500_000),
    ("$eq", ROWS, lambda n: {"a": {"$eq": numbers(n)}}, ELEMENTS_MAX),
    ("$geoWithin", INDEXED, lambda n: {"at": {"$geoWithin": {"$geometry": ring(n)}}}, 400_000),
    ("$in", INDEXED, lambda n: {"n": {"$in": numbers(n)}}, ELEMENTS_MAX),
    ("$nin", INDEXED, lambda n: {"n": {"$nin": numbers(n)}}, ELEMENTS_MAX),
    ("$nor", ROWS, lambda n: {"$nor": [{"n": -v} for v in numbers(n)]}, 800_000),
    ("$or", INDEXED, lambda n: {"$or": [{"n": v, "g": 1} for v in numbers(n)]}, 600_000),
    ("$text", INDEXED, lambda n: {"$text": {"$search": " ".join(fields(n))}}, FIELDS_MAX),
]
_UPDATES: list[tuple[Data, Document]] = [
    (ARRAY, {"$addToSet": {"a": -1}}),
    (ARRAY, {"$bit": {"a.$[]": {"xor": 1}}}),
    (ARRAY, {"$inc": {"a.$[]": 1}}),
    (ARRAY, {"$pop": {"a": -1}}),
    (ARRAY, {"$pull": {"a": {"$lt": 1000}}}),
    (ARRAY, {"$push": {"a": {"$each": [1], "$sort": 1}}}),
    (NESTED, {"$currentDate": {"d": True}}),
    (NESTED, {"$set": {"a.$[].ok": False}}),
    (WIDE, {"$rename": {"o.f0": "o.g"}}),
    (WIDE, {"$unset": {"o.f1": 1}}),
]
_UPDATE_OPERANDS: dict[str, tuple[Callable[[int], Any], int]] = {
    "$addToSet": (lambda n: {"a": {"$each": numbers(n)}}, ELEMENTS_MAX),
    "$max": (fields, FIELDS_MAX),
    "$min": (fields, FIELDS_MAX),
    "$mul": (fields, FIELDS_MAX),
    "$push": (lambda n: {"a": {"$each": numbers(n)}}, ELEMENTS_MAX),
    "$set": (fields, FIELDS_MAX),
    "$setOnInsert": (fields, FIELDS_MAX),
}
_JOIN = {"from": "c", "as": "r"}
_GRAPH = {**_JOIN, "startWith": "$g", "connectFromField": "g", "connectToField": "_id"}
_RANKED = {"input": {"pipelines": {"one": [{"$sort": {"n": 1}}], "two": [{"$sort": {"x": 1}}]}}}
_SCORED = {"input": {"pipelines": {"one": [{"$score": {"score": "$x"}}]}, "normalization": "none"}}
_NEAREST = {"index": "vectors", "path": "at", "queryVector": [1.0, 41.0]}
_STAGES: list[tuple[Data, Document]] = [
    (ROWS, {"$bucket": {"groupBy": "$n", "boundaries": [0, 10, 1000], "default": -1}}),
    (ROWS, {"$bucketAuto": {"groupBy": "$n", "buckets": 10}}),
    (ROWS, {"$collStats": {"storageStats": {}}}),
    (ROWS, {"$count": "n"}),
    (ROWS, {"$densify": {"field": "_id", "range": {"step": 0.5, "bounds": "full"}}}),
    (ROWS, {"$facet": {"one": [{"$sortByCount": "$g"}], "two": [{"$sort": {"n": 1}}]}}),
    (ROWS, {"$fill": {"sortBy": {"n": 1}, "output": {"x": {"method": "linear"}}}}),
    (ROWS, {"$graphLookup": _GRAPH}),
    (ROWS, {"$group": {"_id": "$n", "r": {"$sum": 1}}}),
    (ROWS, {"$indexStats": {}}),
    (ROWS, {"$limit": 10**6}),
    (ROWS, {"$lookup": {**_JOIN, "localField": "g", "foreignField": "_id"}}),
    (ROWS, {"$merge": "out"}),
    (ROWS, {"$out": "out"}),
    (ROWS, {"$planCacheStats": {}}),
    (ROWS, {"$rankFusion": _RANKED}),
    (ROWS, {"$sample": {"size": 500}}),
    (ROWS, {"$score": {"score": "$x", "normalization": "minMaxScaler"}}),
    (ROWS, {"$scoreFusion": _SCORED}),
    (ROWS, {"$setWindowFields": {"partitionBy": "$g", "output": {"r": {"$sum": "$n"}}}}),
    (ROWS, {"$skip": 10}),
    (ROWS, {"$sort": {"s": 1, "n": -1}}),
    (ROWS, {"$sortByCount": "$n"}),
    (ROWS, {"$unionWith": "c"}),
    (INDEXED, {"$geoNear": {"near": _POINT, "distanceField": "r"}}),
    (SEARCHED, {"$listSearchIndexes": {}}),
    (SEARCHED, {"$search": {"text": {"query": "text", "path": "s"}}}),
    (SEARCHED, {"$searchMeta": {"text": {"query": "text", "path": "s"}}}),
    (SEARCHED, {"$vectorSearch": {**_NEAREST, "numCandidates": 100, "limit": 10}}),
    (ARRAY, {"$facet": {"all": [{"$project": {"n": {"$size": {"$setUnion": "$a"}}}}]}}),
    (ARRAY, {"$group": {"_id": "$a"}}),
    (ARRAY, {"$lookup": {**_JOIN, "localField": "a", "foreignField": "_id"}}),
    (ARRAY, {"$sort": {"a": 1}}),
    (ARRAY, {"$unwind": "$a"}),
    (MEDIUM, {"$facet": {"sizes": [{"$project": {"n": {"$size": "$a"}}}]}}),
    (MEDIUM, {"$group": {"_id": "$n", "size": {"$sum": {"$size": "$a"}}}}),
    (MEDIUM, {"$merge": "out"}),
    (MEDIUM, {"$sort": {"a.n": 1}}),
    (MEDIUM, {"$unwind": "$a"}),
    (MEDIUM, {"$out": "out"}),
    (NESTED, {"$addFields": {"a.z": 1}}),
    (NESTED, {"$match": {"a.n": -1}}),
    (NESTED, {"$merge": "out"}),
    (NESTED, {"$merge": {"into": "c", "whenMatched": [{"$set": {"z": {"$rand": {}}}}]}}),
    (NESTED, {"$out": "out"}),
    (NESTED, {"$project": {"a.n": 1}}),
    (NESTED, {"$redact": {"$cond": ["$z", "$$PRUNE", "$$DESCEND"]}}),
    (NESTED, {"$unset": "a.n"}),
    (WIDE, {"$replaceRoot": {"newRoot": "$o"}}),
    (WIDE, {"$replaceWith": "$o"}),
]
_ON_SERVER = {
    "$currentOp": {},
    "$listClusterCatalog": {},
    "$listLocalSessions": {},
    "$listSampledQueries": {},
    "$queryStats": {},
    "$querySettings": {},
}


def _operator_of(filter_: Document) -> str:
    name, value = next(iter(filter_.items()))
    return name if name.startswith("$") else next(iter(value))


def _without_phrases(count: int) -> Document:
    phrases = " ".join(f'-"{phrase}"' for phrase in fields(count))
    return find({"$text": {"$search": f"text {phrases}"}})


def _filters() -> Iterator[Case]:
    for data, filter_ in _FILTERS:
        yield Case("filter", _operator_of(filter_), data, lambda _, f=filter_: find(f), data.name)
    for name, data, make, limit in _FILTER_OPERANDS:
        yield operand("filter", name, lambda n, make=make: find(make(n)), limit, data=data)
    yield operand("filter", "$text", _without_phrases, FIELDS_MAX, data=INDEXED, variant="phrases")
    yield Case("filter", "$all", ARRAY, lambda n: find({"a": {"$all": numbers(n)}}), "both")
    yield Case(
        "filter",
        "$or",
        ROWS,
        lambda n: find({"$or": [{"n": -v, "g": 1} for v in numbers(n)]}),
        "both",
        usual=100,
    )
    yield Case(
        "filter",
        "$geoIntersects",
        POLYGON,
        lambda n: find({"at": {"$geoIntersects": {"$geometry": ring(n, 4)}}}),
        "both",
    )


def _updates() -> Iterator[Case]:
    for data, change in _UPDATES:
        name = next(iter(change))
        yield Case("update", name, data, lambda _, c=change: update(c), data.name, modifies=True)
    for name, (make, limit) in _UPDATE_OPERANDS.items():
        yield operand(
            "update",
            name,
            lambda n, name=name, make=make: update({name: make(n)}),
            limit,
            modifies=True,
        )
    yield Case(
        "update",
        "$pullAll",
        ARRAY,
        lambda n: update({"$pullAll": {"a": numbers(n)}}),
        "both",
        modifies=True,
    )


def _stages() -> Iterator[Case]:
    for data, stage in _STAGES:
        name, is_in_place = next(iter(stage)), "whenMatched" in str(stage)
        variant = f"{data.name} in place" if is_in_place else data.name
        yield Case("stage", name, data, lambda _, s=stage: aggregate(s), variant)
    for name, spec in _ON_SERVER.items():
        command = {**aggregate({name: spec}, source=1), "$db": "admin"}
        yield Case("stage", name, ROWS, lambda _, command=command: command)
    sessions = {**aggregate({"$listSessions": {}}, source="system.sessions"), "$db": "config"}
    yield Case("stage", "$listSessions", ROWS, lambda _: sessions)
    for name, later in (("$changeStream", []), ("$changeStreamSplitLargeEvent", [{}])):
        pipeline = [
            {"$changeStream": {"startAtOperationTime": "LOADED"}},
            *({name: s} for s in later),
        ]
        command = {"aggregate": "c", "pipeline": pipeline, "cursor": {}}
        yield Case("stage", name, NESTED, lambda _, command=command: command, modifies=True)
    yield operand(
        "stage",
        "$documents",
        lambda n: aggregate({"$documents": [{"n": v} for v in numbers(n)]}, source=1),
        800_000,
    )
    yield operand("stage", "$project", lambda n: aggregate({"$project": fields(n)}), FIELDS_MAX)
    yield operand(
        "stage",
        "$set",
        lambda n: aggregate(*[{"$set": {"n": {"$add": ["$n", 1]}}}] * n),
        990,
        usual=10,
        variant="many stages",
    )


def _nested(operator: str, leaves: list[Any]) -> Any:
    """Return a balanced tree in which no operator has more than ten operands."""
    while len(leaves) > 1:
        leaves = [{operator: leaves[at : at + 10]} for at in range(0, len(leaves), 10)]
    return leaves[0]


_MANY_OPERANDS: dict[str, Callable[[range], list[Document]]] = {
    "$match": lambda ns: [{"$match": _nested("$or", [{"n": {"$lt": -n}} for n in ns])}],
    "$project": lambda ns: [{"$project": {f"f{n}": {"$add": ["$n", n]} for n in ns}}],
    "$group": lambda ns: [{"$group": {"_id": "$g", **{f"f{n}": {"$max": "$x"} for n in ns}}}],
    "$sortByCount": lambda ns: [{"$sortByCount": _nested("$add", ["$n"] * len(ns))}],
    "$set": lambda ns: [{"$set": {"n": {"$add": ["$n", 1]}}} for _ in ns[::20]],
}


def _vectorized() -> Iterator[Case]:
    for name, _data, make, limit in _FILTER_OPERANDS:
        if name in ("$in", "$or"):
            yield operand(
                "filter",
                name,
                lambda n, make=make: find(make(n)),
                10_000 if name == "$or" else limit,  # each branch may test each document
                usual=100,
                data=SCANNED,
                variant="vectorized, large operand",
            )
    for name, stages in _MANY_OPERANDS.items():
        yield operand(
            "stage",
            name,
            lambda n, stages=stages: aggregate(*stages(range(n)), {"$count": "n"}),
            4000,
            usual=40,
            data=SCANNED,
            variant="vectorized, many operands",
        )


def cases() -> Iterator[Case]:
    yield from _vectorized()
    yield from _filters()
    yield from _updates()
    yield from _stages()
