"""Set operators on arrays, using the equality of `psdb_base.documents.order` (1 equals 1.0).

Unions and intersections are sorted by value. Among equal elements of one array, the first is kept.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from itertools import chain
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.native_order import comparison_keys
from psdb_base.errors import MongoError
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.context import Collation, CompileContext, Env
from psdb_query.describe import type_name
from psdb_query.expressions.core import (
    Expr,
    Operator,
    commutative,
    compile_args,
    constant,
    derive,
    is_nullish,
    null_or_raise,
    truthy,
    unary,
)
from psdb_query.steps import LONG_ARRAY

_Keyed = dict[Any, Any]
"""The distinct elements of an array by key, in order of first appearance."""


def _keyed(arrays: list[list[Any]], collation: Collation | None) -> list[_Keyed]:
    """Return the distinct elements of some arrays, with keys that are comparable among them."""
    elements = list(chain.from_iterable(arrays))
    keys, start = comparison_keys(elements, collation), 0
    results = []
    for array in arrays:
        result: _Keyed = {}
        if keys is elements:  # a dictionary keeps the first of equal keys
            distinct = dict.fromkeys(paced(array))
            result = dict(zip(distinct, paced(distinct), strict=True))
        else:
            for key, element in zip(keys[start : start + len(array)], paced(array), strict=True):
                result.setdefault(key, element)
        results.append(result)
        start += len(array)
    return results


def _pairing(right: Expr, collation: Collation | None) -> Callable[[Any, Any], list[_Keyed]]:
    """Return `_keyed` for an array and the value of `right`, keyed only once if constant."""

    @cache
    def known() -> _Keyed:
        return by_order_key(right.value)

    def by_order_key(array: list[Any]) -> _Keyed:
        result: _Keyed = {}
        for element in paced(array, 2):
            result.setdefault(order.key(element, collation), element)
        return result

    def keyed(array: list[Any], other: list[Any]) -> list[_Keyed]:
        if other is right.value and len(array) < len(other):
            return [by_order_key(array), known()]
        return _keyed([array, other], collation)

    return keyed


def _sorted_values(elements: _Keyed) -> list[Any]:
    return list(map(elements.__getitem__, paced(paced_sorted(elements))))


def _not_array(code: int, name: str, value: Any) -> MongoError:
    return MongoError(
        code, f"All operands of {name} must be arrays. One argument is of type: {type_name(value)}"
    )


def _union(operands: list[Expr], ctx: CompileContext) -> Expr:
    evaluates = [operand.evaluate for operand in operands]
    collation = ctx.collation

    def evaluate(doc: Any, env: Env) -> Any:
        elements: list[Any] = []
        distinct = 0
        for read in (remaining := iter(evaluates)):
            array = read(doc, env)
            if is_nullish(array):
                return None
            if type(array) is not list:
                return null_or_raise(_not_array(17043, "$setUnion", array), remaining, doc, env)
            # Many operands may repeat one long array. Waiting until the list has doubled keeps the
            # total work linear.
            if len(elements) > 2 * max(distinct, len(array), LONG_ARRAY):
                elements = list(_keyed([elements], collation)[0].values())
                distinct = len(elements)
            elements += array
        return _sorted_values(*_keyed([elements], collation))

    return derive(evaluate, operands)


def _intersection(operands: list[Expr], ctx: CompileContext) -> Expr:
    evaluates = [operand.evaluate for operand in operands]
    keyed = _pairing(operands[-1] if operands else constant(None), ctx.collation)

    def evaluate(doc: Any, env: Env) -> Any:
        values: list[Any] | None = None
        common: _Keyed | None = None
        for read in (remaining := iter(evaluates)):
            array = read(doc, env)
            if is_nullish(array):
                return None
            if type(array) is not list:
                error = _not_array(17047, "$setIntersection", array)
                return null_or_raise(error, remaining, doc, env)
            if values is not None:
                common = _common(*keyed(values, array))
            values = array if common is None else list(common.values())
        return _sorted_values(
            _keyed([values or []], ctx.collation)[0] if common is None else common
        )

    return derive(evaluate, operands)


def _common(left: _Keyed, right: _Keyed) -> _Keyed:
    """Return the intersection, taking each element from the smaller set."""
    if len(left) > len(right):
        left, right = right, left
    return {key: value for key, value in paced(left.items()) if key in right}


def _compile_difference(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_args(spec, ctx, "$setDifference", 2, 2)
    read_left, read_right = operands[0].evaluate, operands[1].evaluate
    keyed = _pairing(operands[1], ctx.collation)

    def evaluate(doc: Any, env: Env) -> Any:
        left, right = read_left(doc, env), read_right(doc, env)
        if is_nullish(left) or is_nullish(right):
            return None
        _check_pair("$setDifference", left, right, 17048, 17049)
        kept, removed = keyed(left, right)
        return [value for key, value in paced(kept.items()) if key not in removed]

    return derive(evaluate, operands)


def _check_pair(name: str, left: Any, right: Any, left_code: int, right_code: int) -> None:
    for value, which, code in ((left, "First", left_code), (right, "Second", right_code)):
        if type(value) is not list:
            raise MongoError(
                code,
                f"both operands of {name} must be arrays. "
                f"{which} argument is of type: {type_name(value)}",
            )


def _compile_subset(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_args(spec, ctx, "$setIsSubset", 2, 2)
    first, second = operands
    read_left, read_right = first.evaluate, second.evaluate
    keyed = _pairing(second, ctx.collation)
    codes = (17046, 17042)
    if second.is_constant and not first.is_constant:
        codes = (17046, 17311)
        _check_pair("$setIsSubset", [], second.value, *codes)

    def evaluate(doc: Any, env: Env) -> bool:
        left = read_left(doc, env)
        right = read_right(doc, env) if type(left) is list else []
        _check_pair("$setIsSubset", left, right, *codes)
        subset, superset = keyed(left, right)
        return all(map(superset.__contains__, paced(subset)))

    return derive(evaluate, operands)


def _check_equals_operand(code: int, index: int, value: Any) -> None:
    if type(value) is not list:
        raise MongoError(
            code,
            "All operands of $setEquals must be arrays. "
            f"{index}-th argument is of type: {type_name(value)}",
        )


def _compile_equals(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_args(spec, ctx, "$setEquals")
    if len(operands) < 2:
        raise MongoError(17045, f"$setEquals needs at least two arguments had: {len(operands)}")
    for index, operand in enumerate(operands, 1):
        if operand.is_constant:
            _check_equals_operand(5887502, index, operand.value)
    evaluates = [operand.evaluate for operand in operands]
    collation = ctx.collation

    def evaluate(doc: Any, env: Env) -> bool:
        first = None
        for index, read in enumerate(evaluates, 1):
            array = read(doc, env)
            _check_equals_operand(17044, index, array)
            if first is None:
                first = array
                continue
            keys = comparison_keys(first + array, collation)
            if set(paced(keys[: len(first)])) != set(paced(keys[len(first) :])):
                return False
        return True

    return derive(evaluate, operands)


def _all_true(array: Any) -> bool:
    if type(array) is not list:
        raise MongoError(
            17040, f"$allElementsTrue's argument must be an array, but is {type_name(array)}"
        )
    return all(map(truthy, paced(array)))


def _any_true(array: Any) -> bool:
    if type(array) is not list:
        raise MongoError(
            17041, f"$anyElementTrue's argument must be an array, but is {type_name(array)}"
        )
    return any(map(truthy, paced(array)))


OPERATORS: Final[dict[str, Operator]] = {
    "$allElementsTrue": unary("$allElementsTrue", _all_true),
    "$anyElementTrue": unary("$anyElementTrue", _any_true),
    "$setDifference": Operator(_compile_difference),
    "$setEquals": Operator(_compile_equals),
    "$setIntersection": commutative("$setIntersection", _intersection),
    "$setIsSubset": Operator(_compile_subset),
    "$setUnion": commutative("$setUnion", _union),
}
