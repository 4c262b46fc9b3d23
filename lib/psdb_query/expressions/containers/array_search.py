"""Operators that search, sort or select from arrays: `$in`, `$sortArray`, `$topN` and others."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from psdb_base.documents import order, paths
from psdb_base.documents.native_order import is_native, position_of, sorted_by
from psdb_base.documents.values import MISSING
from psdb_base.errors import MongoError
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.n_argument import check_n
from psdb_query.context import CompileContext, Env
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.core import (
    Expr,
    NamedOperands,
    Operator,
    compile_args,
    compile_expression,
    compile_named,
    constant,
    derive,
    is_nullish,
)
from psdb_query.numeric import as_int32, as_integer, fits_long, is_number

# $in


def _compile_in(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_args(spec, ctx, "$in", 2, 2)
    needle, haystack = operands
    read_needle, read_haystack = needle.evaluate, haystack.evaluate
    collation = ctx.collation
    key = partial(order.key, collation=collation)
    if haystack.is_constant and type(haystack.value) is list:
        haystack_keys = frozenset(map(key, paced(haystack.value)))
        return derive(lambda doc, env: key(read_needle(doc, env)) in haystack_keys, operands)

    def evaluate(doc: Any, env: Env) -> bool:
        value = read_needle(doc, env)
        array = _haystack(read_haystack(doc, env))
        return position_of(value, array, collation) >= 0

    return derive(evaluate, operands)


def _haystack(array: Any) -> list[Any]:
    if type(array) is not list:
        raise MongoError(
            40081, f"$in requires an array as a second argument, found: {type_name(array)}"
        )
    return array


# $indexOfArray


def _compile_index_of(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_args(spec, ctx, "$indexOfArray", 2, 4)
    first = operands[0]
    if first.is_constant and not all(operand.is_constant for operand in operands):
        _check_constant_array(first.value)
    read_array, read_value = first.evaluate, operands[1].evaluate
    bounds = [
        (operand.evaluate, which)
        for operand, which in zip(operands[2:], ("starting", "ending"), strict=False)
    ]
    collation = ctx.collation

    def evaluate(doc: Any, env: Env) -> Any:
        array = read_array(doc, env)
        if is_nullish(array):
            return None
        if type(array) is not list:
            raise MongoError(
                40090,
                f"$indexOfArray requires an array as a first argument, found: {type_name(array)}",
            )
        value = read_value(doc, env)
        limits = [_index_bound(read(doc, env), which) for read, which in bounds]
        start = limits[0] if limits else 0
        end = min(len(array), limits[1]) if len(limits) == 2 else len(array)
        position = position_of(value, array[start:end], collation)
        return position if position < 0 else start + position

    return derive(evaluate, operands)


def _check_constant_array(array: Any) -> None:
    if type(array) is not list and not is_nullish(array):
        raise MongoError(
            50809,
            "First operand of $indexOfArray must be an array. "
            f"First argument is of type: {type_name(array)}",
        )


def _index_bound(value: Any, which: str) -> int:
    number = as_int32(value) if is_number(value) else None
    if number is None:
        raise MongoError(
            40096,
            # MongoDB's message has no space after the name.
            f"$indexOfArrayrequires an integral {which} index, found a value of type: "
            f"{type_name(value)}, with value: {value_text(value)}",
        )
    if number < 0:
        raise MongoError(
            40097, f"$indexOfArray requires a nonnegative {which} index, found: {number}"
        )
    return number


# $sortArray

_SORT: Final = NamedOperands(
    "$sortArray",
    ("input", "sortBy"),
    not_object=(2942500, "{name} requires an object as an argument, found: {type}"),
    unknown=(2942501, "{name} found an unknown argument: {field}"),
    missing={
        "input": (2942502, "{name} requires '{field}' to be specified"),
        "sortBy": (2942503, "{name} requires '{field}' to be specified"),
    },
)

_Sort = Callable[[list[Any]], list[Any]]
"""A stable sort of an array."""


def _compile_sort_array(spec: Any, ctx: CompileContext) -> Expr:
    source = constant(None)
    sort: _Sort = list
    for name, value in _SORT.read(spec):
        if name == "input":
            source = compile_expression(value, ctx)
        else:
            sort = _compile_sort(value, ctx)
    read = source.evaluate

    def evaluate(doc: Any, env: Env) -> Any:
        array = read(doc, env)
        if is_nullish(array):
            return None
        _check_array("$sortArray", 2942504, array)
        return sort(array)

    return derive(evaluate, (source,))


def _compile_sort(sort_by: Any, ctx: CompileContext) -> _Sort:
    if type(sort_by) is dict:
        return _sort_by_fields(sort_by, ctx)
    if not is_number(sort_by):
        raise MongoError(
            2942507,
            "The $sort is invalid: use 1/-1 to sort the whole element, "
            "or {field:1/-1} to sort embedded fields",
        )
    direction = _direction(sort_by)
    if direction is None:
        raise MongoError(2942506, "The $sort element value must be either 1 or -1")
    return lambda array: sorted_by(array, array, ctx.collation, descending=direction < 0)


_BAD_PATTERN: Final = 2942505


def _bad_sort(message: str) -> MongoError:
    return MongoError(_BAD_PATTERN, f"BadValue: {message}")


def _direction(value: Any) -> int | None:
    direction = as_int32(value) if is_number(value) else None
    return direction if direction in (1, -1) else None


def _sort_by_fields(pattern: dict[str, Any], ctx: CompileContext) -> _Sort:
    if not pattern:
        raise _bad_sort("The sort pattern is empty when it should be a set of fields.")
    parts = []
    for name, value in pattern.items():
        direction = _direction(value)
        if direction is None:
            raise _bad_sort("The sort element value must be either 1 or -1")
        if not name:
            raise _bad_sort("The sort field cannot be empty")
        if "" in name.split("."):
            raise _bad_sort(f"The sort field is a dotted field but has an empty part: {name}")
        parts.append((paths.split(name), direction))

    def sort(array: list[Any]) -> list[Any]:
        for path, direction in reversed(parts):
            values = _field_values(array, path)
            array = sorted_by(array, values, ctx.collation, descending=direction < 0)
        return array

    return sort


def _field_values(array: list[Any], path: tuple[str, ...]) -> list[Any]:
    """Return each element's value at a path, or null."""
    if len(path) == 1:
        return [element.get(path[0]) if type(element) is dict else None for element in paced(array)]
    found = [paths.get(each, path) if type(each) is dict else None for each in paced(array, 2)]
    return [None if value is MISSING else value for value in found]


# $top, $topN, $bottom, $bottomN


def _ranking_fields(name: str, required: tuple[str, ...], codes: Sequence[int]) -> NamedOperands:
    not_object, unknown, *missing = codes
    return NamedOperands(
        name,
        required,
        ("sortBy",),
        not_object=(not_object, "{name} requires an object as an argument, found: {type}"),
        unknown=(unknown, "{name} found an unknown argument: {field}"),
        missing={
            field: (code, "{name} requires '{field}' to be specified")
            for field, code in zip(required, missing, strict=True)
        },
    )


def _check_array(name: str, code: int, array: Any) -> None:
    if type(array) is not list:
        raise MongoError(
            code,
            f"The input argument to {name} must be an array, but was of type: {type_name(array)}",
        )


def _first_ranked(name: str, parse_codes: Sequence[int], not_array: int, *, last: bool) -> Operator:
    """Build `$top` or `$bottom`. Both take the first of equal elements."""
    fields = _ranking_fields(name, ("input",), parse_codes)

    def compile_first(spec: Any, ctx: CompileContext) -> Expr:
        operands = fields.check(spec)
        source = compile_expression(operands["input"], ctx)
        read, sort = source.evaluate, _compile_sort(operands.get("sortBy", 1), ctx)

        def evaluate(doc: Any, env: Env) -> Any:
            array = read(doc, env)
            if is_nullish(array):
                return None
            _check_array(name, not_array, array)
            if not array:
                return None
            return sort(array[::-1])[-1] if last else sort(array)[0]

        return derive(evaluate, (source,))

    return Operator(compile_first, api_v1=False, since=Version.V8_3)


def _n_ranked(
    name: str, parse_codes: Sequence[int], value_codes: Sequence[int], *, last: bool
) -> Operator:
    """Build `$topN` or `$bottomN`."""
    fields = _ranking_fields(name, ("n", "input"), parse_codes)
    not_integer, not_array, negative = value_codes

    def compile_n(spec: Any, ctx: CompileContext) -> Expr:
        operands = fields.check(spec)
        source, count = (compile_expression(operands[field], ctx) for field in ("input", "n"))
        sort = _compile_sort(operands.get("sortBy", 1), ctx)

        def evaluate(doc: Any, env: Env) -> Any:
            value, array = count.evaluate(doc, env), source.evaluate(doc, env)
            if is_nullish(value) or is_nullish(array):
                return None
            n = as_integer(value) if is_number(value) else None
            if n is None or not fits_long(n):
                raise MongoError(
                    not_integer,
                    f"The 'n' argument to {name} must be an integer, "
                    f"but was of type: {type_name(value)}",
                )
            _check_array(name, not_array, array)
            if n < 0:
                raise MongoError(negative, f"{name} requires 'n' to be non-negative")
            ordered = sort(array)
            return ordered[max(0, len(ordered) - n) :] if last else ordered[:n]

        return derive(evaluate, (source, count))

    return Operator(compile_n, api_v1=False, since=Version.V8_3)


# $firstN, $lastN, $maxN, $minN


def _n_fields(name: str, code: int) -> NamedOperands:
    return NamedOperands(
        name,
        ("n", "input"),
        not_object=(code, "specification must be an object; found {name}: {value}"),
        unknown=(5787901, "Unknown argument for 'n' operator: {field}"),
        missing={
            "input": (5787907, "Missing value for 'input'"),
            "n": (5787906, "Missing value for 'n'"),
        },
    )


_Choose = Callable[[list[Any], int, CompileContext], list[Any]]


def _n_operator(name: str, not_object: int, choose: _Choose) -> Operator:
    fields = _n_fields(name, not_object)

    def compile_n(spec: Any, ctx: CompileContext) -> Expr:
        operands = compile_named(spec, ctx, fields)
        read, read_count = operands["input"].evaluate, operands["n"].evaluate

        def evaluate(doc: Any, env: Env) -> list[Any]:
            count = check_n(read_count(doc, env))
            array = read(doc, env)
            if type(array) is not list:
                raise MongoError(5788200, "Input must be an array")
            return choose(array, count, ctx)

        return derive(evaluate, operands.values())

    return Operator(compile_n)


def _extremes(array: list[Any], count: int, ctx: CompileContext, *, greatest: bool) -> list[Any]:
    if not is_native(array, ctx.collation):
        array = [element for element in paced(array) if not is_nullish(element)]
        return sorted_by(array, array, ctx.collation, descending=greatest)[:count]
    return paced_sorted(array, reverse=greatest)[:count]


OPERATORS: Final[dict[str, Operator]] = {
    "$bottom": _first_ranked("$bottom", (7212122, 7212123, 7212124), 721217, last=True),
    "$bottomN": _n_ranked(
        "$bottomN", (7212117, 7212118, 7212119, 7212120), (721214, 721215, 721216), last=True
    ),
    "$firstN": _n_operator("$firstN", 5787801, lambda array, count, _ctx: array[:count]),
    "$in": Operator(_compile_in),
    "$indexOfArray": Operator(_compile_index_of),
    "$lastN": _n_operator("$lastN", 5787801, lambda array, count, _ctx: array[-count:]),
    "$maxN": _n_operator("$maxN", 5787900, partial(_extremes, greatest=True)),
    "$minN": _n_operator("$minN", 5787900, partial(_extremes, greatest=False)),
    "$sortArray": Operator(_compile_sort_array),
    "$top": _first_ranked("$top", (7212113, 7212114, 7212115), 721213, last=False),
    "$topN": _n_ranked(
        "$topN", (721218, 721219, 7212110, 7212111), (721210, 721211, 721212), last=False
    ),
}
