"""Kernels for arithmetic on numbers and dates; see `psdb_query.numeric`.

Special decimals, results near the limits of a long, and errors are left to row code.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal
from functools import partial, reduce
from operator import add, mul, sub
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.former_behavior import Former
from psdb_base.numpy_import import np
from psdb_query.columnar.column import (
    DATE,
    DOUBLE,
    INT,
    INTEGERS,
    LONG,
    NULL,
    NULLISH,
    NUMBERS,
    OTHER,
    Column,
    widened,
)
from psdb_query.columnar.decimals import Scaled, elementwise
from psdb_query.columnar.expressions.core import ColumnScope, Kernel, strict
from psdb_query.columnar.fallback import attempt, require
from psdb_query.columnar.ordering import EXACT_BITS
from psdb_query.columnar.segments import Array, Floats, Ints
from psdb_query.expressions.core import Expr
from psdb_query.numeric import CONTEXT

_SAFE_BITS: Final = 61
"""The sum or difference of two integers of this size fits in a long."""
_SEQUENTIAL_OPERANDS_MAX: Final = 16


def _null_propagating(compute: Callable[..., Column], *, is_sequential: bool = False) -> Kernel:
    """Build a kernel whose result is null where an operand is. `compute` sees the other rows.

    If the operator `is_sequential`, an invalid operand can fail before a later null is seen.
    """

    def apply(*operands: Column) -> Column:
        if all(operand.kinds.isdisjoint(NULLISH) for operand in operands):
            return compute(*operands)
        size = len(operands[0])
        is_null = reduce(np.logical_or, [column.has(NULLISH) for column in operands])
        if is_sequential and len(operands) > 1:
            require(len(operands) <= _SEQUENTIAL_OPERANDS_MAX)
            apply(*[operand.take(is_null) for operand in operands[:-1]])  # unsupported if invalid
        rows = np.flatnonzero(~is_null)
        nulls = Column.filled(NULL, size)
        if not len(rows):
            return nulls
        return nulls.replaced(rows, compute(*[operand.take(rows) for operand in operands]))

    return strict(apply)


def _widest(*operands: Column) -> Array:
    """Return the tag of each row's result. All operands must be numbers."""
    require(operands and all(operand.kinds <= NUMBERS for operand in operands))
    return reduce(np.maximum, [operand.tags for operand in operands])


def _numbers(tags: Array, integers: Ints, doubles: Floats) -> Column:
    """Choose between two results by tag. An int that overflowed becomes a long."""
    data = np.where(tags == DOUBLE, doubles.view(np.int64), integers)
    return Column(widened(tags, data), data)


def _combine(operation: Callable[[Any, Any], Any], left: Column, right: Column) -> Column:
    require(left.integers_within(_SAFE_BITS) and right.integers_within(_SAFE_BITS))
    if (left.kinds | right.kinds) <= INTEGERS:
        integers = operation(left.data, right.data)
        return Column(widened(np.maximum(left.tags, right.tags), integers), integers)
    doubles = operation(left.doubles(), right.doubles())
    return _numbers(_widest(left, right), operation(left.data, right.data), doubles)


def _milliseconds(column: Column) -> Column:
    """Return dates or integers as longs."""
    require(column.kinds == {DATE} or column.kinds <= INTEGERS)
    return Column.uniform(LONG, column.data)


def _are_decimal(*operands: Column) -> bool:
    """Return whether each result is a decimal, provided that the operands are numbers."""
    return any(operand.kinds == {OTHER} for operand in operands[:2])


def _exactly(operation: Callable[[Scaled, Scaled], Scaled], *operands: Column) -> Column:
    return reduce(operation, map(Scaled.of, operands)).column()


def _add(*operands: Column) -> Column:
    require(operands)
    zero = Column.uniform(INT, np.zeros(len(operands[0]), np.int64))
    if _are_decimal(*operands):
        return _exactly(add, zero, *operands)
    if len(operands) > 1 and operands[0].kinds <= INTEGERS and operands[1].kinds <= INTEGERS:
        zero, operands = operands[0], operands[1:]  # adding to zero changes only -0.0
    if sum(DATE in operand.kinds for operand in operands) == 1:
        total = reduce(partial(_combine, np.add), map(_milliseconds, operands), zero)
        return Column.uniform(DATE, total.data)
    return reduce(partial(_combine, np.add), operands, zero)


def _subtract(left: Column, right: Column) -> Column:
    if _are_decimal(left, right):
        exact = attempt(_exactly, sub, left, right)
        return exact or elementwise(CONTEXT.subtract, left, right)
    if left.kinds != {DATE}:
        return _combine(np.subtract, left, right)
    difference = _combine(np.subtract, _milliseconds(left), _milliseconds(right))
    return difference if right.kinds == {DATE} else Column.uniform(DATE, difference.data)


def _multiply(*operands: Column) -> Column:
    if _are_decimal(*operands):
        exact = attempt(_exactly, mul, *operands)
        require(exact or len(operands) > 1)
        return exact or reduce(partial(elementwise, CONTEXT.multiply), operands)
    tags = _widest(*operands)
    integers, doubles = np.ones(len(tags), np.int64), np.ones(len(tags))
    for operand in operands:
        integers, doubles = integers * operand.data, doubles * operand.doubles()
        require(((tags == DOUBLE) | (np.abs(doubles) < 2.0**_SAFE_BITS)).all())
    return _numbers(tags, integers, doubles)


def _divide(left: Column, right: Column) -> Column:
    if _are_decimal(left, right):
        return elementwise(CONTEXT.divide, left, right)
    require(left.kinds <= NUMBERS and right.kinds <= NUMBERS and right.doubles().all())
    return Column.uniform(DOUBLE, left.doubles() / right.doubles())


def _modulo(left: Column, right: Column) -> Column:
    tags = _widest(left, right)
    require(right.doubles().all() and np.isfinite(left.doubles()).all())
    require(left.integers_within(_SAFE_BITS))
    integers = np.fmod(left.data, np.where(tags == DOUBLE, 1, right.data))
    return _numbers(tags, integers, np.fmod(left.doubles(), right.doubles()))


def _former_modulo(left: Column, right: Column) -> Column:
    require(DOUBLE not in right.kinds)  # only such a divisor gives another type
    return _modulo(left, right)


def _remainder(expr: Expr, scope: ColumnScope) -> Column:
    is_former = Former.INTEGER_REMAINDER.applies(expr.version)
    return _null_propagating(_former_modulo if is_former else _modulo)(expr, scope)


def _absolute(operand: Column) -> Column:
    require(operand.integers_within(_SAFE_BITS))
    return _numbers(_widest(operand), np.abs(operand.data), np.abs(operand.doubles()))


def _to_integral(rounding: Callable[[Floats], Floats], operand: Column) -> Column:
    return _numbers(_widest(operand), operand.data, rounding(operand.doubles()))


def _round(operand: Column, precision: Column | None = None) -> Column:
    digits = 0 if precision is None else int(precision.data[0])
    if precision is not None:
        require(precision.kinds == {INT} and 0 <= digits <= 15 and (precision.data == digits).all())
    if _are_decimal(operand):
        quantum = Decimal(f"1E-{digits}")
        return elementwise(lambda number: CONTEXT.quantize(number, quantum), operand)
    tags, doubles = _widest(operand), operand.doubles()
    scaled = doubles * 10.0**digits
    rounded = np.rint(scaled) / 10.0**digits
    # The product is inexact, so it cannot decide a case near a tie.
    is_clear = (np.abs(scaled) < 2.0**32) & (np.abs(np.abs(scaled) % 1 - 0.5) > 1e-5)
    rows = np.flatnonzero(~is_clear & np.isfinite(doubles) & (tags == DOUBLE))
    rounded[rows] = [round(value, digits) for value in doubles[rows].tolist()]
    return _numbers(tags, operand.data, rounded)


def _square_root(operand: Column) -> Column:
    require(operand.kinds <= NUMBERS and not (operand.doubles() < 0).any())
    return Column.uniform(DOUBLE, np.sqrt(operand.doubles()))


def _to_double(operand: Column) -> Column:
    if OTHER in operand.kinds:
        return Column.uniform(DOUBLE, Scaled.of(operand).doubles())
    require(operand.kinds <= NUMBERS and operand.integers_within(EXACT_BITS))
    return Column.uniform(DOUBLE, operand.doubles())


def _to_integer(tag: int, bits: int, operand: Column) -> Column:
    require(operand.kinds <= NUMBERS and (np.abs(operand.doubles()) < 2.0**bits).all())
    return Column.uniform(tag, operand.doubles().astype(np.int64))


def _convert(expr: Expr, scope: ColumnScope) -> Column:
    """Use the kernel of a shorthand such as `$toDouble`. It declines what `onError` would catch."""
    operands = dict(zip(expr.argument, expr.operands, strict=True))
    to = operands.pop("to").value
    require(operands.keys() <= {"input", "onError"} and to in ("decimal", "double", "int", "long"))
    return KERNELS[f"$to{to.title()}"](replace(expr, operands=(operands["input"],)), scope)


KERNELS: Final[dict[str, Kernel]] = {
    "$abs": _null_propagating(_absolute),
    "$add": _null_propagating(_add, is_sequential=True),
    "$ceil": _null_propagating(partial(_to_integral, np.ceil)),
    "$convert": _convert,
    "$divide": _null_propagating(_divide),
    "$floor": _null_propagating(partial(_to_integral, np.floor)),
    "$mod": _remainder,
    "$multiply": _null_propagating(_multiply, is_sequential=True),
    "$round": _null_propagating(_round),
    "$sqrt": _null_propagating(_square_root),
    "$subtract": _null_propagating(_subtract),
    "$toDecimal": _null_propagating(lambda operand: Scaled.of(operand).column()),
    "$toDouble": _null_propagating(_to_double),
    "$toInt": _null_propagating(partial(_to_integer, INT, 31)),
    "$toLong": _null_propagating(partial(_to_integer, LONG, EXACT_BITS)),
}
