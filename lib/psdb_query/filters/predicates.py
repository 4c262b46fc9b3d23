"""Predicates on single values, to which the leaf operators of a filter compile.

A predicate receives a value or `MISSING` and does not traverse paths. Comparisons use type
bracketing: numbers compare only with numbers, strings only with strings and symbols, and so on.
"""

from __future__ import annotations

import math
import operator
from bisect import bisect_left
from collections.abc import Callable
from decimal import Decimal
from types import NoneType
from typing import Any, Final

from bson.binary import Binary
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey
from bson.objectid import ObjectId

from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Symbol, raw_bytes
from psdb_base.encoding import decimal_bits
from psdb_base.scheduling.pausing import paced
from psdb_query.filters.traverse import Test
from psdb_query.filters.tree import BitsOp, CompareOp
from psdb_query.filters.types import type_code
from psdb_query.numeric import decimal_of

NUMBERS: Final = frozenset({Decimal128, Int64, float, int})
PLAIN_NUMBERS: Final = frozenset({Int64, float, int})
"""The numeric types that Python compares exactly."""

type _Relation = Callable[[Any, Any], bool]
RELATIONS: Final[dict[CompareOp, _Relation]] = {
    "$eq": operator.eq,
    "$gt": operator.gt,
    "$gte": operator.ge,
    "$lt": operator.lt,
    "$lte": operator.le,
}
_OR_EQUAL: Final = frozenset({"$eq", "$gte", "$lte"})


def is_nan(value: Any) -> bool:
    """Return whether a BSON value is a double or decimal NaN."""
    kind = value.__class__
    if kind is float:
        return math.isnan(value)
    return kind is Decimal128 and decimal_bits.parts(value).kind == "nan"


def comparison(op: CompareOp, operand: Any, collation: Any = None) -> Test:
    """Compile `value op operand`."""
    kind = operand.__class__
    if kind in PLAIN_NUMBERS and not is_nan(operand):
        return _plain_number(op, operand if kind is float else int(operand))
    if kind is Decimal128 or kind is float:
        return _number(op, operand)
    if kind is str:
        return _string(op, operand) if collation is None else _collated(op, operand, collation)
    if operand is None:
        return _null(op)
    if kind is MinKey or kind is MaxKey:
        return _extreme(op, operand)
    if op == "$eq" and kind in _SELF_EQUAL:
        return _same(operand)
    if kind is DatetimeMS:
        return _date(op, int(operand))
    return _generic(op, operand, collation)


_SELF_EQUAL: Final = frozenset({ObjectId, bool})
"""Types for which Python's equality, after a type check, agrees with BSON's."""


def _plain_number(op: CompareOp, operand: float) -> Test:
    relation = RELATIONS[op]
    slow_test = _decimal(op, operand)
    numbers = PLAIN_NUMBERS

    def test(value: Any) -> bool:
        kind = value.__class__
        if kind in numbers:
            return relation(value, operand)
        return kind is Decimal128 and slow_test(value)

    return test


def _decimal(op: CompareOp, operand: Any) -> Test:
    """Compare numbers in BSON order. `operand` is not NaN, so a NaN value never matches."""
    relation, bound = RELATIONS[op], None

    def test(value: Any) -> bool:
        nonlocal bound
        if bound is None:  # most filters on numbers never meet a decimal
            bound = _exact(operand)
        return not (number := _exact(value)).is_nan() and relation(number, bound)

    return test


def _exact(number: Any) -> Decimal:
    return decimal_of(number) if number.__class__ is Decimal128 else Decimal(number)


def _number(op: CompareOp, operand: Any) -> Test:
    """Compile a comparison whose operand is a decimal or NaN. NaN equals only NaN."""
    if is_nan(operand):
        if op in _OR_EQUAL:
            return lambda value: value.__class__ in NUMBERS and is_nan(value)
        return never
    slow_test = _decimal(op, operand)
    return lambda value: value.__class__ in NUMBERS and slow_test(value)


def _string(op: CompareOp, operand: str) -> Test:
    relation = RELATIONS[op]

    def test(value: Any) -> bool:
        kind = value.__class__
        if kind is str:
            return relation(value, operand)
        return kind is Symbol and relation(value.name, operand)

    return test


def _collated(op: CompareOp, operand: str, collation: Any) -> Test:
    relation, compare = RELATIONS[op], collation.comparison_with(operand)

    def test(value: Any) -> bool:
        kind = value.__class__
        if kind is str:
            return relation(0, compare(value))
        return kind is Symbol and relation(0, compare(value.name))

    return test


def _null(op: CompareOp) -> Test:
    if op == "$eq" or op in _OR_EQUAL:
        # Since MongoDB 8.0, null does not match undefined.
        return lambda value: value is None or value is MISSING
    return never


def _extreme(op: CompareOp, operand: Any) -> Test:
    """Compile a comparison with MinKey or MaxKey, which applies to all types and to missing."""
    kind = operand.__class__
    others = op in ({"$gt", "$gte"} if kind is MinKey else {"$lt", "$lte"})
    itself = op in _OR_EQUAL
    return lambda value: itself if value.__class__ is kind else others


def _same(operand: Any) -> Test:
    kind = operand.__class__
    return lambda value: value.__class__ is kind and value == operand


def _date(op: CompareOp, operand_ms: int) -> Test:
    relation = RELATIONS[op]
    return lambda value: value.__class__ is DatetimeMS and relation(milliseconds(value), operand_ms)


# `int(value)` would call a Python method for each document.
milliseconds: Final = operator.attrgetter("_value")


def _generic(op: CompareOp, operand: Any, collation: Any) -> Test:
    relation = RELATIONS[op]
    rank = order.type_rank(operand)
    key = order.key(operand, collation)

    def test(value: Any) -> bool:
        return (
            value is not MISSING
            and order.type_rank(value) == rank
            and relation(order.key(value, collation), key)
        )

    return test


def never(_value: Any) -> bool:
    return False


def membership(values: tuple[Any, ...], collation: Any = None) -> Test:
    """Compile equality with any of `values` as a set lookup."""
    kinds = set(map(type, paced(values)))
    null = NoneType in kinds
    present = [value for value in paced(values) if value is not None] if null else values
    kinds.discard(NoneType)
    if kinds == {str} and collation is None:
        return _in_strings(frozenset(paced(present)), null=null)
    if kinds and kinds <= PLAIN_NUMBERS and not any(map(math.isnan, paced(present))):
        return _in_numbers(frozenset(paced(present)), null=null)
    if kinds == {ObjectId}:
        return _in_object_ids(frozenset(paced(present)), null=null)
    keys = frozenset(order.key(value, collation) for value in paced(present))

    def test(value: Any) -> bool:
        if value is None or value is MISSING:
            return null
        return order.key(value, collation) in keys

    return test


def _in_strings(strings: frozenset[str], *, null: bool) -> Test:
    def test(value: Any) -> bool:
        kind = value.__class__
        if kind is str:
            return value in strings
        if value is None or value is MISSING:
            return null
        return kind is Symbol and value.name in strings

    return test


def _in_numbers(members: frozenset[float], *, null: bool) -> Test:
    keys: frozenset[bytes] | None = None  # only a decimal needs them
    numbers = PLAIN_NUMBERS

    def test(value: Any) -> bool:
        nonlocal keys
        kind = value.__class__
        if kind in numbers:
            return value in members
        if kind is not Decimal128:
            return null and (value is None or value is MISSING)
        if keys is None:
            keys = frozenset(map(order.key, paced(members)))
        return order.key(value) in keys

    return test


def _in_object_ids(ids: frozenset[ObjectId], *, null: bool) -> Test:
    def test(value: Any) -> bool:
        if value.__class__ is ObjectId:
            return value in ids
        return null and (value is None or value is MISSING)

    return test


def exists(value: Any) -> bool:
    return value is not MISSING


def has_size(count: int) -> Test:
    return lambda value: value.__class__ is list and len(value) == count


def has_type(codes: tuple[int, ...], *, number: bool) -> Test:
    wanted = frozenset(codes) | (frozenset({1, 16, 18, 19}) if number else frozenset())
    return lambda value: value is not MISSING and type_code(value) in wanted


_INT64_MIN: Final = -(2**63)
_INT64_MAX: Final = 2**63 - 1


def to_int64(value: Any) -> int | None:
    """Truncate a number toward zero. Return None unless the result fits in 64 bits."""
    kind = value.__class__
    if kind is int or kind is Int64:
        return int(value)
    if kind is float:
        if not math.isfinite(value):
            return None
        whole = int(value)
    elif kind is Decimal128:
        decimal = decimal_of(value)
        # A huge exponent would needlessly create an integer with thousands of digits.
        if not decimal.is_finite() or decimal.adjusted() > 20:
            return None
        whole = int(decimal)
    else:
        return None
    return whole if _INT64_MIN <= whole <= _INT64_MAX else None


def modulo(divisor: int, remainder: int) -> Test:
    """Compile `$mod`. As in C, the remainder has the sign of the dividend."""

    def test(value: Any) -> bool:
        if value.__class__ not in NUMBERS:
            return False
        whole = to_int64(value)
        if whole is None:
            return False
        rest = abs(whole) % abs(divisor)
        return (rest if whole >= 0 else -rest) == remainder

    return test


def bits(op: BitsOp, mask: int, far: tuple[int, ...] = ()) -> Test:
    """Compile a bitwise test of `mask` and the ascending high bit positions in `far`.

    Numbers are sign-extended 64-bit two's complement. Binary data is extended with zeros.
    """
    needs_all_bits = op in ("$bitsAllSet", "$bitsAnyClear")
    wanted = op in ("$bitsAllSet", "$bitsAnySet")
    short = mask & (_SIGN_BIT - 1) | (_SIGN_BIT if far or mask >= _SIGN_BIT else 0)

    def test(value: Any) -> bool:
        kind = value.__class__
        if kind is bytes or kind is Binary:
            value = raw_bytes(value)
            common = int.from_bytes(value, "little") & mask
            if needs_all_bits:
                return (common == mask and _count_set(value, far) == len(far)) is wanted
            return (common != 0 or _count_set(value, far) != 0) is wanted
        number = _as_long(value)
        if number is None:
            return False
        return (number & short == short if needs_all_bits else number & short != 0) is wanted

    return test


_SIGN_BIT: Final = 1 << 63


def _count_set(data: bytes, positions: tuple[int, ...]) -> int:
    inside = positions[: bisect_left(positions, len(data) * 8)] if positions else positions
    return sum(data[position >> 3] >> (position & 7) & 1 for position in inside)


def _as_long(value: Any) -> int | None:
    """Return the value as an int if it is integral and fits in 64 bits, otherwise None."""
    kind = value.__class__
    if kind is int or kind is Int64:
        return int(value)
    if kind is float:
        return int(value) if value.is_integer() and -(2.0**63) <= value < 2.0**63 else None
    if kind is Decimal128:
        whole = to_int64(value)
        return whole if whole is not None and decimal_of(value) == whole else None
    return None
