"""Size and step limits for small expressions that would produce huge values."""

from __future__ import annotations

from typing import Any

import pytest

from psdb_base.documents.native_order import sorted_by
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import TooLongError
from psdb_query import steps
from psdb_query.context import CompileContext
from psdb_query.expressions.core import compile_expression
from psdb_query.updates import compile_update
from support.agg_world import run_pipeline

STEPS = {"$range": [0, 40]}
BOMBS: list[Any] = [
    {
        "$reduce": {
            "input": STEPS,
            "initialValue": [1, 2],
            "in": {"$concatArrays": ["$$value", "$$value"]},
        }
    },
    {"$reduce": {"input": STEPS, "initialValue": 1, "in": {"a": "$$value", "b": "$$value"}}},
    {"$reduce": {"input": STEPS, "initialValue": 1, "in": ["$$value", "$$value"]}},
    {"$reduce": {"input": STEPS, "initialValue": "ab", "in": {"$concat": ["$$value", "$$value"]}}},
    {"$size": {"$range": [0, 2_000_000_000]}},
]


@pytest.mark.parametrize("spec", BOMBS)
@pytest.mark.timeout(20)
def test_a_value_that_fits_no_document_is_refused(spec: Any) -> None:
    with pytest.raises(MongoError) as error:
        compile_expression(spec, CompileContext(fold=False)).evaluate({}, {})
    assert error.value.code in (Code.EXCEEDED_MEMORY_LIMIT, 16493)


def test_ordinary_loops_are_accepted() -> None:
    spec = {
        "$reduce": {
            "input": {"$range": [0, 1000]},
            "initialValue": [],
            "in": {"$concatArrays": ["$$value", ["$$this"]]},
        }
    }
    assert compile_expression(spec, CompileContext()).evaluate({}, {}) == list(range(1000))


def chain(steps: int) -> Any:
    """Return nested `$let` expressions that each embed their variable twice."""
    spec: Any = f"$$v{steps - 1}"
    for step in range(steps - 1, -1, -1):
        inner = ["$a", "$a"] if step == 0 else [f"$$v{step - 1}", f"$$v{step - 1}"]
        spec = {"$let": {"vars": {f"v{step}": inner}, "in": spec}}
    return spec


@pytest.mark.parametrize(
    "same",
    [
        {"$dateToString": {"date": "$absent", "onNull": "$$v"}},
        {"$dateFromString": {"dateString": "$absent", "onNull": "$$v"}},
        {"$convert": {"input": "$absent", "to": "int", "onNull": "$$v"}},
        {"$max": ["$absent", "$$v"]},
    ],
)
def test_an_operator_that_returns_its_argument_cannot_hide_growth(same: Any) -> None:
    spec: Any = {"$size": "$$v"}
    for value in [[same, same]] * 20 + ["$s"]:
        spec = {"$let": {"vars": {"v": value}, "in": spec}}
    with pytest.raises(MongoError) as error:
        compile_expression(spec, CompileContext()).evaluate({"s": "x" * 100_000}, {})
    assert error.value.code == 13548


LIMITED: list[tuple[Any, int]] = [
    (chain(40), 146),
    ({"$eq": [chain(40), chain(40)]}, 146),
    ({"$map": {"input": {"$range": [0, 100_000]}, "in": {"$range": [0, 1_000_000]}}}, 146),
    ({"$map": {"input": {"$range": [0, 100_000]}, "in": {"$substrCP": ["$s", 0, 10_000]}}}, 146),
]


@pytest.mark.sweep("spec1-146")
@pytest.mark.parametrize(("spec", "code"), LIMITED)
@pytest.mark.timeout(20)
def test_unbounded_growth_is_rejected(spec: Any, code: int) -> None:
    expr = compile_expression(spec, CompileContext(fold=False))
    with pytest.raises(MongoError) as error:
        expr.evaluate({"a": 1, "s": "x" * 10_000}, {})
    assert error.value.code == code


SHAPES: list[list[dict[str, Any]]] = [
    [{"$addFields": {"a": ["$a", "$a"]}}],
    [{"$addFields": {"a": {"$map": {"input": [1, 2], "in": "$a"}}}}],
    [{"$addFields": {"a.b": "$a", "a.c": "$a"}}],
    [{"$replaceWith": {"a": {"x": "$$ROOT", "y": "$$ROOT"}}}],
    [{"$facet": {"x": [], "y": []}}],
    [{"$project": {"a": {"x": "$a", "y": "$a"}}}],
]


@pytest.mark.long
@pytest.mark.parametrize("stages", SHAPES)
@pytest.mark.timeout(20)
def test_chains_of_stages_that_double_are_refused(stages: list[dict[str, Any]]) -> None:
    with pytest.raises(MongoError) as error:
        run_pipeline([{"_id": 1, "a": 1}], stages * 60)
    assert error.value.code in (Code.EXCEEDED_MEMORY_LIMIT, 4031700)


def test_an_update_that_doubles_is_refused() -> None:
    update = compile_update([{"$set": {"a": {"$map": {"input": [1, 2], "in": "$a"}}}}] * 60,
                            CompileContext())  # fmt: skip
    with pytest.raises(MongoError) as error:
        update.apply({"_id": 1, "a": 1}, {"NOW": None})
    assert error.value.code == Code.EXCEEDED_MEMORY_LIMIT


@pytest.mark.long
def test_steps_are_counted_and_can_end_an_evaluation() -> None:
    inner = {"$map": {"input": {"$range": [0, 1000]}, "as": "b", "in": {"$add": ["$$b", "$x"]}}}
    spec = {"$size": {"$map": {"input": {"$range": [0, 1000]}, "in": {"$size": inner}}}}
    expr = compile_expression(spec, CompileContext())
    assert expr.evaluate({"x": 1}, {}) == 1000
    with pytest.raises(TooLongError), steps.limited(500_000):
        expr.evaluate({"x": 1}, {})


def test_a_long_constant_is_not_evaluated_at_compile_time() -> None:
    inner = {"$map": {"input": {"$range": [0, 3000]}, "in": {"$add": ["$$this", "$$o"]}}}
    spec = {"$size": {"$map": {"input": {"$range": [0, 3000]}, "as": "o", "in": {"$size": inner}}}}
    with steps.limited(1_000_000):
        expr = compile_expression(spec, CompileContext())
    assert not expr.is_constant
    short = {"$size": {"$map": {"input": {"$range": [0, 10]}, "in": 1}}}
    assert compile_expression(short, CompileContext()).is_constant


LONG = {"$range": [0, steps.LONG_ARRAY + 1]}
MASS: list[Any] = [
    {"$in": [-1, LONG]},
    {"$maxN": {"input": LONG, "n": 2}},
    {"$setUnion": [LONG, [-1]]},
    {"$sortArray": {"input": LONG, "sortBy": -1}},
    {"$sum": LONG},
]


@pytest.mark.sweep("$sortArray")
@pytest.mark.parametrize("spec", MASS, ids=lambda spec: next(iter(spec)))
def test_work_on_a_very_long_array_is_counted(spec: Any) -> None:
    expr = compile_expression({"$slice": [[spec], 1]}, CompileContext(fold=False))
    expr.evaluate({}, {})
    with pytest.raises(TooLongError), steps.limited(steps.LONG_ARRAY + 50_000):
        expr.evaluate({}, {})


@pytest.mark.long
def test_very_long_arrays_are_sorted_as_others_are() -> None:
    array = [(number * 7919) % 1000 for number in range(steps.LONG_ARRAY + 10)]
    for descending in (False, True):
        found = sorted_by(array, [n // 10 for n in array], None, descending=descending)
        assert found == sorted(array, key=lambda number: number // 10, reverse=descending)
