"""Accumulators as window functions, and `$covariancePop` and `$covarianceSamp`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import MISSING
from psdb_base.errors import Code, MongoError
from psdb_query.accumulators.collected import MergeObjectsState
from psdb_query.accumulators.core import Values, compile_named_accumulator, values_of
from psdb_query.accumulators.n_argument import n_of_group
from psdb_query.accumulators.quantiles import parse_quantiles
from psdb_query.accumulators.std_dev import Deviation
from psdb_query.context import Collation, CompileContext, Env
from psdb_query.describe import type_name
from psdb_query.expressions.core import Expr, compile_expression, is_nullish
from psdb_query.windows.bounds import UNBOUNDED, Bounds, parse_error
from psdb_query.windows.core import Partition, WindowContext, WindowFunction
from psdb_query.windows.covariance import CovarianceWindow
from psdb_query.windows.sliding import (
    AvgWindow,
    DeviationWindow,
    ElementsWindow,
    ExtremeWindow,
    FirstLastWindow,
    NonRemovableWindow,
    PushWindow,
    QuantileWindow,
    RankedWindow,
    SetWindow,
    SumWindow,
    WindowState,
    slide,
)

_UNEXPECTED: Final = "{name} got unexpected argument: {field}"


def _sliding_function(
    bounds: Bounds, operand: Expr, values: Values, new: Callable[[Env], WindowState]
) -> WindowFunction:
    """Build a window function that slides a state over the values of its argument."""

    def compute(column: list[Any], partition: Partition) -> Iterator[Any]:
        return slide(column, partition.windows(bounds), partial(new, partition.env))

    return WindowFunction(
        values,
        compute,
        operand.paths,
        wants_sort_values=bounds.by_range,
        lazy=bounds.lower == UNBOUNDED,
    )


def _simple(
    new: Callable[[CompileContext], WindowState],
    removable: Callable[[CompileContext], WindowState] | None = None,
) -> Callable[[Any, WindowContext], WindowFunction]:
    """Return the parser of a window function that takes one expression.

    Args:
        new: Creates the state of a window.
        removable: Creates the state for a window with a moving lower bound, if that differs.
    """

    def parse(argument: Any, context: WindowContext) -> WindowFunction:
        bounds = context.bounds()
        operand = compile_expression(argument, context.expressions)
        make = new if removable is None or bounds.lower == UNBOUNDED else removable
        return _sliding_function(
            bounds, operand, values_of(operand), lambda _env: make(context.expressions)
        )

    return parse


def _parse_count(argument: Any, context: WindowContext) -> WindowFunction:
    if type(argument) is not dict or argument:
        raise parse_error("$count only accepts an empty object as input")
    bounds = context.bounds()

    def compute(_column: list[Any], partition: Partition) -> Iterator[Any]:
        first = end = 0
        for window in partition.windows(bounds):
            if window is None:
                yield 0
                continue
            first, end = max(first, window[0]), max(end, window[1])  # the rows that `slide` holds
            yield end - first

    return WindowFunction(None, compute, frozenset(), wants_sort_values=bounds.by_range)


def _first_or_last(*, last: bool) -> Callable[[Any, WindowContext], WindowFunction]:
    """Return the parser of `$first` or `$last`."""

    def parse(argument: Any, context: WindowContext) -> WindowFunction:
        bounds = context.bounds(_UNEXPECTED)
        operand = compile_expression(argument, context.expressions)

        def compute(column: list[Any], partition: Partition) -> Iterator[Any]:
            for window in partition.windows(bounds):
                if window is None:
                    yield None
                    continue
                value = column[window[1] - 1 if last else window[0]]
                yield None if value is MISSING else value

        return WindowFunction(
            values_of(operand), compute, operand.paths, wants_sort_values=bounds.by_range, lazy=True
        )

    return parse


def _n_of(argument: Any, context: WindowContext) -> Callable[[Env], int]:
    """Compile the `n` of an argument that the accumulator has already validated."""
    expr = compile_expression(argument.get("n", 1), context.expressions)
    n = partial(n_of_group(expr), None)
    if not expr.variables:
        n({})  # an invalid one is an error even without documents
    return n


def _first_or_last_n(*, last: bool) -> Callable[[Any, WindowContext], WindowFunction]:
    """Return the parser of `$firstN` or `$lastN`."""

    def parse(argument: Any, context: WindowContext) -> WindowFunction:
        bounds = context.bounds(_UNEXPECTED)
        accumulator = compile_named_accumulator(context.name, argument, context.expressions)
        (operand,) = accumulator.operands
        n = _n_of(argument, context)
        return _sliding_function(
            bounds, operand, values_of(operand), lambda env: FirstLastWindow(n(env), last=last)
        )

    return parse


def _extreme_n(sign: int) -> Callable[[Any, WindowContext], WindowFunction]:
    """Return the parser of `$minN` or `$maxN`."""

    def parse(argument: Any, context: WindowContext) -> WindowFunction:
        bounds = context.bounds(_UNEXPECTED)
        accumulator = compile_named_accumulator(context.name, argument, context.expressions)
        (operand,) = accumulator.operands
        n = _n_of(argument, context)
        key = _value_key(sign, context.expressions.collation)
        return _sliding_function(
            bounds,
            operand,
            values_of(operand),
            lambda env: RankedWindow(key, lambda value: value, n(env)),
        )

    return parse


def _value_key(sign: int, collation: Collation | None) -> Callable[[Any], bytes | None]:
    def key(value: Any) -> bytes | None:
        if is_nullish(value):
            return None
        found = order.key(value, collation)
        return found if sign > 0 else order.descending(found)

    return key


def _ranked(*, last: bool, has_n: bool) -> Callable[[Any, WindowContext], WindowFunction]:
    """Return the parser of `$top`, `$topN`, `$bottom` or `$bottomN`."""

    def parse(argument: Any, context: WindowContext) -> WindowFunction:
        bounds = context.bounds(_UNEXPECTED)
        accumulator = compile_named_accumulator(context.name, argument, context.expressions)
        (operand,) = accumulator.operands
        n = _n_of(argument, context)

        def new(env: Env) -> WindowState:
            return RankedWindow(
                lambda pair: pair[0], lambda pair: pair[1], n(env), last=last, single=not has_n
            )

        return _sliding_function(bounds, operand, values_of(operand), new)

    return parse


def _quantiles(argument: Any, context: WindowContext) -> WindowFunction:
    bounds = context.bounds(_UNEXPECTED)
    spec, fractions = parse_quantiles(context.name, argument, context.expressions)
    operand = compile_expression(spec, context.expressions)
    single = context.name == "$median"
    new = partial(
        QuantileWindow, list(fractions), single=single, counts_nan=bounds.lower != UNBOUNDED
    )
    return _sliding_function(bounds, operand, values_of(operand), lambda _env: new())


def _parse_merge_objects(argument: Any, context: WindowContext) -> WindowFunction:
    bounds = context.bounds()
    operand = compile_expression(argument, context.expressions)
    if bounds.lower != UNBOUNDED:
        raise MongoError(
            5461500, "Window function $mergeObjects is not supported with a removable window"
        )
    return _sliding_function(
        bounds, operand, values_of(operand), lambda _env: NonRemovableWindow(MergeObjectsState())
    )


def _elements(
    new: Callable[[CompileContext], WindowState],
) -> Callable[[Any, WindowContext], WindowFunction]:
    """Return the parser of a function over the elements of arrays."""

    def parse(argument: Any, context: WindowContext) -> WindowFunction:
        bounds = context.bounds()
        operand = compile_expression(argument, context.expressions)
        inner = values_of(operand)

        def values(batch: list[Any], env: Any) -> list[Any]:
            return [_array(context.name, value) for value in inner(batch, env)]

        return _sliding_function(
            bounds, operand, values, lambda _env: ElementsWindow(new(context.expressions))
        )

    return parse


def _array(name: str, value: Any) -> list[Any]:
    if value is MISSING:
        return []
    if type(value) is list:
        return value
    raise MongoError(
        Code.TYPE_MISMATCH, f"{name} requires array inputs, but input is of type {type_name(value)}"
    )


FUNCTIONS: Final = {
    "$addToSet": _simple(lambda ctx: SetWindow(ctx.collation)),
    "$avg": _simple(lambda _ctx: AvgWindow()),
    "$bottom": _ranked(last=True, has_n=False),
    "$bottomN": _ranked(last=True, has_n=True),
    "$concatArrays": _elements(lambda _ctx: PushWindow()),
    "$count": _parse_count,
    "$covariancePop": _simple(lambda _ctx: CovarianceWindow(0)),
    "$covarianceSamp": _simple(lambda _ctx: CovarianceWindow(1)),
    "$first": _first_or_last(last=False),
    "$firstN": _first_or_last_n(last=False),
    "$last": _first_or_last(last=True),
    "$lastN": _first_or_last_n(last=True),
    "$max": _simple(lambda ctx: ExtremeWindow(-1, ctx.collation)),
    "$maxN": _extreme_n(-1),
    "$median": _quantiles,
    "$mergeObjects": _parse_merge_objects,
    "$min": _simple(lambda ctx: ExtremeWindow(1, ctx.collation)),
    "$minN": _extreme_n(1),
    "$percentile": _quantiles,
    "$push": _simple(lambda _ctx: PushWindow()),
    "$setUnion": _elements(lambda ctx: SetWindow(ctx.collation)),
    "$stdDevPop": _simple(
        lambda _ctx: NonRemovableWindow(Deviation(0)), lambda _ctx: DeviationWindow(0)
    ),
    "$stdDevSamp": _simple(
        lambda _ctx: NonRemovableWindow(Deviation(1)), lambda _ctx: DeviationWindow(1)
    ),
    "$sum": _simple(lambda _ctx: SumWindow(), lambda _ctx: SumWindow(narrow=True)),
    "$top": _ranked(last=False, has_n=False),
    "$topN": _ranked(last=False, has_n=True),
}
