"""Cases in which a specification has very many parts: paths, variables, branches or outputs.

They find validation and optimization steps that compare each part with every other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from bson import Regex

from stall_cases.model import Case, Document, aggregate, fields, find, operand, update

PARTS_MAX = 100_000
"""The largest size. It is below the message size limit, to keep the benchmark's duration short."""
INDEX_PARTS_MAX = 2000
"""An index definition is compiled without yielding; see docs/reference/limits.md."""


def _dotted(count: int, value: Any = 1) -> Document:
    """Return paths that share a prefix."""
    return {f"p.{name}": value for name in fields(count)}


def _pairs(count: int, value: Any = 1) -> Document:
    """Return paths that each have their own prefix."""
    return {f"{name}.p": value for name in fields(count)}


def _references(count: int, prefix: str = "$") -> Document:
    return {f"r{name}": prefix + name for name in fields(count)}


def _computed(expression: Any) -> list[Document]:
    return [{"$project": {"r": expression}}]


_SUM = {"$sum": "$n"}
_JOIN = {"from": "c", "as": "r"}
_PIPELINES: dict[str, Callable[[int], list[Document]]] = {
    "$addFields": lambda n: [{"$addFields": fields(n)}],
    "$addFields dotted": lambda n: [{"$addFields": _dotted(n, "$n") | _pairs(n, "$n")}],
    "$addFields and $match": lambda n: [
        {"$addFields": _references(n)},
        {"$match": fields(n, None)},
    ],
    "$addFields renaming for $match": lambda n: [
        {"$addFields": _references(n)},
        {"$match": dict.fromkeys(_references(n))},
    ],
    "$addFields and $project": lambda n: [{"$addFields": fields(n)}, {"$project": fields(n)}],
    "$addFields restoring": lambda n: [
        {"$addFields": _references(n)},
        {"$unwind": "$a"},
        {"$set": dict.fromkeys(_references(n), 1)},
    ],
    "$addFields twice": lambda n: [{"$addFields": fields(n)}, {"$addFields": _references(n)}],
    "$bucket": lambda n: [{"$bucket": {"groupBy": "$g", "boundaries": list(range(n))}}],
    "$bucket outputs": lambda n: [
        {"$bucket": {"groupBy": "$g", "boundaries": [0, 10], "output": fields(n, _SUM)}}
    ],
    "$bucketAuto": lambda n: [
        {"$bucketAuto": {"groupBy": "$g", "buckets": 1, "output": fields(n, _SUM)}}
    ],
    "$facet": lambda n: [{"$facet": fields(n // 10, [{"$count": "n"}])}],
    "$fill": lambda n: [{"$fill": {"output": fields(n, {"value": 0})}}],
    "$fill partitions": lambda n: [
        {"$fill": {"partitionByFields": list(fields(n)), "output": {"x": {"method": "locf"}}}}
    ],
    "$group": lambda n: [{"$group": {"_id": None, **fields(n, _SUM)}}],
    "$group key": lambda n: [{"$group": {"_id": _references(n)}}],
    "$lookup": lambda n: [
        {"$lookup": {**_JOIN, "let": fields(n), "pipeline": _computed(_references(n // 10, "$$"))}}
    ],
    "$match": lambda n: [{"$match": _pairs(n, None)}],
    "$match and $project": lambda n: [{"$project": _pairs(n)}, {"$match": _pairs(n, None)}],
    "$merge": lambda n: [
        {"$limit": 2},
        {"$merge": {"into": "c", "let": fields(n), "whenMatched": [{"$unset": "z"}]}},
    ],
    "$project dotted": lambda n: [{"$project": _dotted(n) | _pairs(n)}],
    "$project computed": lambda n: [{"$project": _references(n)}],
    "$project twice": lambda n: [{"$project": _pairs(n)}, {"$project": _references(n)}],
    "$project and $group": lambda n: [{"$project": fields(n)}, {"$group": {"_id": _references(n)}}],
    "$replaceWith": lambda n: [{"$replaceWith": _references(n)}],
    "$setWindowFields": lambda n: [{"$setWindowFields": {"output": fields(n // 10, _SUM)}}],
    "$unset": lambda n: [{"$unset": [*_dotted(n), *_pairs(n)]}],
    "$unset and $set": lambda n: [{"$unset": list(fields(n))}, {"$set": fields(n)}],
    "$unwind and $match": lambda n: [{"$unwind": "$a"}, {"$match": fields(n, None)}],
}
_EXPRESSIONS: dict[str, Callable[[int], Any]] = {
    "$concatArrays": lambda n: ["$a"] * n,
    "$let": lambda n: {"vars": fields(n, "$n"), "in": _references(n, "$$")},
    "$mergeObjects": lambda n: [{name: "$n"} for name in fields(n)],
    "$percentile": lambda n: {"input": "$a", "p": [0.5] * n, "method": "approximate"},
    "$setUnion": lambda n: [["$n", number] for number in range(n)],
    "$switch": lambda n: {"branches": [{"case": "$z", "then": 1}] * n, "default": 0},
    "$zip": lambda n: {"inputs": ["$a"] * n},
}
_FILTERS: dict[str, Callable[[int], Document]] = {
    "$all": lambda n: {"a": {"$all": [{"$elemMatch": {"$gt": -v}} for v in range(n)]}},
    "$elemMatch": lambda n: {"a": {"$elemMatch": fields(n)}},
    "$in": lambda n: {"s": {"$in": [Regex(f"^{name}") for name in fields(n // 10)]}},
    "$jsonSchema properties": lambda n: {
        "$jsonSchema": {"properties": fields(n, {"type": "string"}), "additionalProperties": False}
    },
    "$jsonSchema required": lambda n: {"$jsonSchema": {"required": list(fields(n))}},
    "$jsonSchema enum": lambda n: {"$jsonSchema": {"properties": {"n": {"enum": list(range(n))}}}},
    "$jsonSchema dependency": lambda n: {"$jsonSchema": {"dependencies": {"z": list(fields(n))}}},
    "$jsonSchema dependencies": lambda n: {"$jsonSchema": {"dependencies": fields(n, ["n"])}},
}
_UPDATES: dict[str, Callable[[int], Document]] = {
    "$bit": lambda n: update({"$bit": fields(n, {"or": 1})}),
    "$currentDate": lambda n: update({"$currentDate": fields(n, value=True)}),
    "$inc": lambda n: update({"$inc": _dotted(n) | _pairs(n)}),
    "$pull": lambda n: update({"$pull": fields(n, {"$gt": 1})}),
    "$push": lambda n: update({"$push": fields(n)}),
    "$rename": lambda n: update({"$rename": {name: f"r{name}" for name in fields(n)}}),
    "$set array filters": lambda n: update(
        {"$set": {f"a.$[{name}]": 1 for name in fields(n)}},
        arrayFilters=[{name: -1} for name in fields(n)],
    ),
    "$set pipeline": lambda n: update([{"$unset": list(fields(n))}, {"$set": fields(n)}]),
    "$set upsert": lambda n: update({"$set": {"z": 1}}, q=_dotted(n) | _pairs(n), upsert=True),
    "$unset": lambda n: update({"$unset": _dotted(n) | _pairs(n)}),
}
_COMMANDS: dict[str, Callable[[int], Document]] = {
    "aggregate": lambda n: aggregate(*_computed(_references(n, "$$"))) | {"let": fields(n)},
    "find $elemMatch": lambda n: find({}, projection=fields(n, {"$elemMatch": {"$gt": 1}})),
    "find $slice": lambda n: find({}, projection=_pairs(n, {"$slice": 1})),
    "find projection": lambda n: find(fields(n, None), projection=_pairs(n)),
}
_INDEXES: dict[str, Callable[[int], Document]] = {
    "wildcard": lambda n: {"key": {"$**": 1}, "wildcardProjection": _pairs(n)},
    "partial": lambda n: {"key": {"n": 1}, "partialFilterExpression": fields(n)},
}


def _create_index(spec: Callable[[int], Document], count: int) -> Document:
    return {"createIndexes": "c", "indexes": [{"name": "wide", **spec(count)}]}


def _evaluation(name: str, spec: Callable[[int], Any], count: int) -> Document:
    return aggregate(*_computed({name: spec(count)}))


def _case(
    table: str, title: str, make: Callable[[int], Document], limit: int = PARTS_MAX, **more: Any
) -> Case:
    name, _, variant = title.partition(" ")
    return operand(table, name, make, limit, variant=f"{variant}, many parts".lstrip(", "), **more)


def cases() -> Iterator[Case]:
    for title, stages in _PIPELINES.items():
        yield _case("stage", title, lambda n, stages=stages: aggregate(*stages(n)))
    for name, spec in _EXPRESSIONS.items():
        yield _case("expression", name, partial(_evaluation, name, spec))
    for title, filter_ in _FILTERS.items():
        yield _case("filter", title, lambda n, filter_=filter_: find(filter_(n)))
    for title, make in _UPDATES.items():
        yield _case("update", title, make, modifies=True)
    for title, make in _COMMANDS.items():
        yield _case("command", title, make, modifies=True)
    for kind, spec in _INDEXES.items():
        title, make = f"createIndexes {kind}", partial(_create_index, spec)
        yield _case("command", title, make, INDEX_PARTS_MAX, usual=200, modifies=True)
