"""No optimization lets a stage observe a value that an earlier stage removed or replaced.

Views rely on this to hide fields. The expected values were recorded from MongoDB 8.3.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from psdb_base.errors import MongoError
from support.agg_kit import (
    Case,
    case,
    check,
    compile_case,
    cut,
    encoded,
    make_world,
    params,
    run_case,
    run_split,
)
from support.slices import size

Doc = dict[str, Any]

ORDER = [{"_id": 0, "items": [{"sku": "a", "qty": 1}]}]
WITHOUT_SKU = [{"_id": 0, "items": [{"qty": 1}]}]
UNSET_SKU = {"$unset": "items.sku"}
NESTED = [{"_id": 0, "a": {"b": [[{"c": 1, "d": 2}]]}}]

CASES = [
    case("unset", ORDER, [UNSET_SKU, {"$match": {"items.0.sku": "a"}}], []),
    case("unset", ORDER, [UNSET_SKU, {"$match": {"items.0.sku": {"$exists": False}}}], WITHOUT_SKU),
    case("unset", ORDER, [UNSET_SKU, {"$match": {"items.0.qty": 1}}], WITHOUT_SKU),
    case("unset", ORDER, [UNSET_SKU, {"$match": {"items.0": {"sku": "a", "qty": 1}}}], []),
    case("unset", ORDER, [UNSET_SKU, {"$match": {"items.0": {"qty": 1}}}], WITHOUT_SKU),
    case("unset", ORDER, [UNSET_SKU, {"$match": {"$or": [{"items.0.sku": "a"}, {"x": 1}]}}], []),
    case("unset", NESTED, [{"$unset": "a.b.c"}, {"$match": {"a.b.0.0.c": 1}}], []),
    case(
        "exclusion", ORDER, [{"$project": {"items.sku": 0}}, {"$match": {"items.0.sku": "a"}}], []
    ),
    case("inclusion", ORDER, [{"$project": {"items.0": 1}}, {"$match": {"items.0.sku": "a"}}], []),
    case(
        "inclusion", ORDER, [{"$project": {"items.qty": 1}}, {"$match": {"items.0.sku": "a"}}], []
    ),
    case("set", ORDER, [{"$set": {"items.sku": "$$REMOVE"}}, {"$match": {"items.0.sku": "a"}}], []),
    case(
        "rename",
        ORDER,
        [UNSET_SKU, {"$project": {"lines": "$items"}}, {"$match": {"lines.0.sku": "a"}}],
        [],
    ),
    case(
        "group",
        ORDER,
        [UNSET_SKU, {"$group": {"_id": "$items"}}, {"$match": {"_id.0.sku": "a"}}],
        [],
    ),
]


@pytest.mark.parametrize("example", params(CASES))
def test_match_sees_the_output_of_the_preceding_stage(example: Case) -> None:
    check(example)


def test_match_sees_scalars_that_a_computed_sibling_replaced() -> None:
    # MongoDB 8.3 projects the same document, but moves the $match ahead and returns nothing.
    pipeline = [{"$project": {"a.x": 1, "a.n": "new"}}, {"$match": {"a.x": None}}]
    check(case("sibling", [{"_id": 0, "a": [5]}], pipeline, [{"_id": 0, "a": [{"n": "new"}]}]))


def test_merged_match_does_not_evaluate_expressions_on_rejected_documents() -> None:
    # The conversion error would quote the value of a document that the first $match hides.
    documents = [{"_id": number, "tags": ["private"], "v": "secret"} for number in range(64)]
    pipeline = [
        {"$match": {"tags.0": {"$regex": "^public"}}},
        {"$match": {"$expr": {"$toInt": "$v"}}},
    ]
    assert run_case(case("merged", documents, pipeline, []), batch=64) == []


@pytest.mark.parametrize(
    "stage", [{"$unset": "other.sku"}, {"$project": {"items": 1}}, {"$set": {"items": "$lines"}}]
)
def test_match_on_an_array_index_moves_ahead_of_a_stage_that_keeps_the_array(stage: Doc) -> None:
    example = case("moves", [], [stage, {"$match": {"items.0.sku": "a"}}], [])
    assert compile_case(example, make_world(example)).stages[0].name == "$match"


# Few names and values, so that the paths of different stages often refer to the same data.
ROOTS = ("a", "a", "b")
NAMES = ("x", "y", "0")
SCALARS = (1, 2, None)
FOREIGN = {"other": [{"_id": 0, "x": 1}, {"_id": 1, "x": [2, {"y": 1}]}, {"_id": 2}]}


def random_value(random: Random, depth: int = 3) -> Any:
    kind = random.randrange(5) if depth else 0
    if kind == 0:
        return random.choice(SCALARS)
    if kind <= 2:
        return [random_value(random, depth - 1) for _ in range(random.randrange(3))]
    names = random.sample(NAMES, random.randint(1, 3))
    return {name: random_value(random, depth - 1) for name in names}


def random_path(random: Random) -> str:
    return ".".join([random.choice(ROOTS), *random.choices(NAMES, k=random.choice([0, 1, 1, 2]))])


def with_array_indexes(random: Random, path: str) -> str:
    """Return a path that a filter may use for the same data, such as `a.0.x` for `a.x`."""
    parts = []
    for name in path.split("."):
        parts += [name, *random.choice([[], ["0"], ["0"], ["1"]])]
    return ".".join(parts[: random.choice([2, 3, 3, 6])])


def random_expression(random: Random) -> Any:
    field = f"${random_path(random)}"
    return random.choice(
        [
            field,
            f"${random.choice(ROOTS)}",
            "$$REMOVE",
            "$$ROOT",
            {"$literal": 1},
            {"$type": field},
            {"$getField": random.choice(ROOTS)},
            {"$let": {"vars": {"v": "$$CURRENT"}, "in": f"$$v.{random_path(random)}"}},
        ]
    )


def random_filter(random: Random, target: str) -> Doc:
    kind = random.randrange(10)
    if kind == 0:
        operands = [random_filter(random, target), random_filter(random, random_path(random))]
        return {random.choice(["$and", "$or", "$nor"]): operands}
    if kind == 1:
        return {"$expr": {"$gt": [random_expression(random), 1]}}
    condition = random.choice(
        [
            *SCALARS,
            {"$exists": True},
            {"$exists": False},
            {"$ne": 1},
            {"$size": 1},
            {"$type": "object"},
            {"$elemMatch": {"x": 1}},
            {"$eq": {}},
        ]
    )
    path = with_array_indexes(random, target)
    return {("_id" + path[1:] if kind == 2 else path): condition}


def random_hiding_stage(random: Random, path: str) -> Doc:
    other, root = random_path(random), path.partition(".")[0]
    prune = {"$cond": [{"$eq": ["$x", 1]}, "$$PRUNE", "$$DESCEND"]}
    join = {"from": "other", "as": path}
    return random.choice(
        [
            {"$unset": path},
            {"$unset": f"{root}.{random.choice(NAMES)}"},
            {"$project": {path: 0}},
            {"$project": {path: 1}},
            {"$project": {path: 1, other: random_expression(random)}},
            {"$project": {f"{root}.x": 1, f"{root}.y": random_expression(random)}},
            {"$set": {path: random_expression(random)}},
            {"$set": {root: random_expression(random)}},
            {"$replaceWith": {"_id": "$_id", root: f"${path}"}},
            {"$redact": prune},
            {"$unwind": f"${path}"},
            {"$unwind": {"path": f"${path}", "preserveNullAndEmptyArrays": True}},
            {"$unwind": {"path": f"${path}", "includeArrayIndex": other}},
            {"$lookup": {**join, "localField": other, "foreignField": "x"}},
            {"$group": {"_id": f"${root}", "b": {"$push": f"${path}"}}},
            {"$group": {"_id": {"0": "$a", "x": "$b"}}},
            {"$unionWith": {"coll": "other", "pipeline": [{"$project": {"a": "$x"}}]}},
        ]
    )


def random_observing_stage(random: Random, target: str) -> Doc:
    if random.randrange(3):
        return {"$match": random_filter(random, target)}
    path = with_array_indexes(random, target)
    return random.choice(
        [
            {"$sort": {path: random.choice([1, -1])}},
            {"$limit": 5},
            {"$skip": 2},
            {"$set": {"seen": random_expression(random)}},
            {"$unwind": f"${path}"},
            {"$group": {"_id": {"$type": f"${path}"}, "a": {"$push": random_expression(random)}}},
        ]
    )


def random_case(random: Random) -> Case:
    documents = [
        {"_id": number, "a": random_value(random), "b": random_value(random)}
        for number in range(24)
    ]
    target = random_path(random)
    pipeline = [random_hiding_stage(random, target)]
    if random.randrange(3) == 0:
        pipeline.insert(random.randrange(2), random_hiding_stage(random, random_path(random)))
    pipeline += [random_observing_stage(random, target) for _ in range(random.randint(1, 2))]
    return Case("random", documents, pipeline, [], FOREIGN)


def result_of(run: Callable[[], list[Doc]]) -> list[bytes] | None:
    try:
        return encoded(run())
    except MongoError:
        return None


def compare_plans(example: Case) -> bool:
    """Compare the optimized and sharded results with the unoptimized one, if that succeeds."""
    expected = result_of(lambda: run_case(example, optimize=False))
    if expected is None:
        return False
    assert encoded(run_case(example)) == expected, example.pipeline
    assert encoded(run_split(example, cut(example.docs, 2))) == expected, example.pipeline
    return True


@pytest.mark.long
@pytest.mark.parametrize("seed", range(size(10, 1000)))
def test_optimized_and_unoptimized_pipelines_agree_on_numeric_paths(seed: int) -> None:
    random = Random(seed)
    compared = sum(compare_plans(random_case(random)) for _ in range(20))
    assert compared >= 10, "too many generated pipelines are invalid"
