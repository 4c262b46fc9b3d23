"""Vector similarity operators: cosine, dot product and Euclidean distance."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable
from typing import Any, Final

from psdb_base.errors import MongoError
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import pace, paced
from psdb_query import numeric
from psdb_query.context import CompileContext, Env
from psdb_query.describe import type_name
from psdb_query.expressions.core import Expr, Operator, compile_expression, derive, is_nullish

type Vector = list[float]


def _dot_product(left: Vector, right: Vector) -> float:
    pace(len(left) // 16)
    return float(sum(map(operator.mul, left, right)))


def _cosine(left: Vector, right: Vector) -> float:
    lengths = math.sqrt(_dot_product(left, left)) * math.sqrt(_dot_product(right, right))
    return _dot_product(left, right) / lengths if lengths else 0.0


def _distance(left: Vector, right: Vector) -> float:
    difference = list(map(operator.sub, left, right))
    return math.sqrt(_dot_product(difference, difference))


def _vector(name: str, value: Any, which: str, code: int) -> Vector:
    if type(value) is not list:
        raise MongoError(
            10413200, f"Arguments to {name} must be arrays, but found type: {type_name(value)}"
        )
    value = [int(element) if type(element) is bool else element for element in paced(value)]
    if not all(map(numeric.is_number, paced(value))):
        raise MongoError(code, f"All elements in the {which} argument to {name} must be numeric")
    return list(map(numeric.to_double, paced(value)))


def _parse(name: str, spec: Any) -> tuple[list[Any], bool]:
    """Return the two operands, and whether to return a normalized score."""
    if type(spec) is list:
        spec = {"vectors": spec}
    if type(spec) is not dict:
        raise MongoError(10413208, f"{name} only supports an object or array as an argument")
    for field in spec:
        if field not in ("score", "vectors"):
            raise MongoError(10413207, f"{name} found an unknown argument: {field}")
    vectors, score = spec.get("vectors", []), spec.get("score", False)
    if type(vectors) is not list:
        raise MongoError(
            10413205, f"vectors must be an array of expressions, but found {type_name(vectors)}"
        )
    if type(score) is not bool:
        raise MongoError(10413206, f"score must be a boolean, but found {type_name(score)}")
    if len(vectors) != 2:
        raise MongoError(10413209, f"{name} requires exactly two vectors")
    return vectors, score


def _similarity(
    name: str,
    measure: Callable[[Vector, Vector], float],
    score: Callable[[float], float] = lambda value: (1 + value) / 2,
) -> Operator:
    def compile_similarity(spec: Any, ctx: CompileContext) -> Expr:
        vectors, scored = _parse(name, spec)
        operands = [compile_expression(vector, ctx) for vector in vectors]

        def evaluate(doc: Any, env: Env) -> float | None:
            first, second = (operand.evaluate(doc, env) for operand in operands)
            if is_nullish(first) or is_nullish(second):
                return None
            left = _vector(name, first, "first", 10413203)
            right = _vector(name, second, "second", 10413204)
            if len(left) != len(right):
                raise MongoError(
                    10413202,
                    f"Arguments to {name} must be the same size, but the first is of size "
                    f"{len(left)} and the second is of size {len(right)}",
                )
            value = measure(left, right)
            return score(value) if scored else value

        return derive(evaluate, operands)

    return Operator(compile_similarity, api_v1=False, since=Version.V8_3)


OPERATORS: Final[dict[str, Operator]] = {
    "$similarityCosine": _similarity("$similarityCosine", _cosine),
    "$similarityDotProduct": _similarity("$similarityDotProduct", _dot_product),
    "$similarityEuclidean": _similarity(
        "$similarityEuclidean", _distance, lambda distance: 1 / (1 + distance)
    ),
}
