"""`$sum`, `$avg` and `$count`.

Integers are summed exactly and decimals with 34 digits. Doubles are summed with an error far below
half a unit in the last place, which is at least as accurate as MongoDB's compensated summation. The
result has the widest input type (int, long, double, decimal). An int that overflows becomes a long,
and a long that overflows becomes a double. Non-numeric values are ignored.
"""

from __future__ import annotations

import decimal
import math
from collections.abc import Sequence
from itertools import compress
from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.accumulators.core import Accumulator, Column, Values, simple
from psdb_query.context import CompileContext, Env
from psdb_query.expressions.core import compile_expression, constant
from psdb_query.numeric import (
    CONTEXT,
    DECIMAL,
    DOUBLE,
    INT,
    LONG,
    RANKS,
    bson_integer,
    decimal128,
    decimal_of,
    rank,
)

_PLAIN: Final = {int, Int64, float}
_FEW_GROUPS: Final = 4
"""Up to this many groups, one `list.count` per group is faster than a loop over the batch."""
_PENDING_MAX: Final = 1 << 16
_ZERO: Final = decimal.Decimal(0)


def exact_sum(values: Sequence[float]) -> float:
    """Return the correctly rounded sum of doubles, with IEEE 754 infinities and NaN."""
    try:
        return math.fsum(values)
    except ValueError:
        return math.nan
    except OverflowError:
        return sum(values)


def double_double(values: Sequence[float]) -> tuple[float, float]:
    """Return the rounded sum and its rounding error."""
    high = exact_sum(values)
    if not math.isfinite(high):
        return high, 0.0
    return high, exact_sum([*values, -high])


def parts_of_int(value: int) -> list[float]:
    """Return doubles whose sum is the integer (to 106 bits)."""
    if -(1 << 53) <= value <= 1 << 53:
        return [float(value)] if value else []
    high = float(value)
    return [high, float(value - int(high))]


class Total:
    """An exact running sum of numbers of all types."""

    __slots__ = ("decimals", "doubles", "integer", "rank")

    def __init__(self) -> None:
        self.integer = 0
        self.doubles: list[float] = []
        self.decimals: decimal.Decimal | None = None
        self.rank = INT

    def add(self, value: Any) -> bool:
        """Add a value and return whether it is a number. Other values are ignored."""
        kind = type(value)
        if kind not in RANKS:
            return False
        self.rank = max(self.rank, rank(value))
        if kind is float:
            self.doubles.append(value)
            if len(self.doubles) > 64:
                self.doubles = list(double_double(self.doubles))
        elif kind is Decimal128:
            self.add_decimal(decimal_of(value))
        else:
            self.integer += value
        return True

    def has_room(self, bound: decimal.Decimal) -> bool:
        """Return whether decimals within the size and the places of `bound` are added exactly."""
        total = _ZERO if self.decimals is None else self.decimals
        if not total.is_finite():
            return False
        least = min(int(total.as_tuple().exponent), int(bound.as_tuple().exponent))
        return max(total.adjusted(), bound.adjusted()) + 2 - least <= CONTEXT.prec

    def add_decimal(self, value: decimal.Decimal) -> None:
        self.rank = DECIMAL
        before = _ZERO if self.decimals is None else self.decimals
        self.decimals = CONTEXT.add(before, value)

    def result(self) -> Any:
        """Return the sum with its BSON numeric type."""
        if self.rank == DECIMAL:
            return decimal128(self._decimal())
        if self.rank == DOUBLE:
            return self.double()
        if -(1 << 63) <= self.integer < 1 << 63:
            return bson_integer(self.integer, self.rank)
        return float(self.integer)

    def double(self) -> float:
        """Return the sum of the non-decimal values as a double."""
        return exact_sum([*self.doubles, *parts_of_int(self.integer)])

    def _decimal(self) -> decimal.Decimal:
        total = _ZERO if self.decimals is None else self.decimals
        if self.rank >= DOUBLE and self.doubles:
            high, low = double_double([*self.doubles, *parts_of_int(self.integer)])
            plain = CONTEXT.add(CONTEXT.create_decimal(high), CONTEXT.create_decimal(low))
        else:
            plain = CONTEXT.create_decimal(self.integer)
        return CONTEXT.add(total, plain)

    def average(self, count: int) -> Any:
        """Return the sum divided by a nonzero count, as a double or a decimal."""
        if self.rank == DECIMAL:
            return decimal128(CONTEXT.divide(self._decimal(), decimal.Decimal(count)))
        return self.double() / count

    def partial(self) -> list[Any]:
        """Return the state as BSON: rank, integer, two doubles, decimal."""
        high, low = double_double(self.doubles)
        integer: Any = self.integer
        integer = Int64(integer) if -(1 << 63) <= integer < 1 << 63 else str(integer)
        decimals = None if self.decimals is None else decimal128(self.decimals)
        return [self.rank, integer, high, low, decimals]

    def merge(self, partial: list[Any]) -> None:
        """Merge in a state that `partial` exported."""
        other, integer, high, low, decimals = partial
        self.rank = max(self.rank, int(other))
        self.integer += int(integer)
        if other >= DOUBLE and (high or low):
            self.doubles += [high, low]
            if len(self.doubles) > 64:
                self.doubles = list(double_double(self.doubles))
        if decimals is not None:
            self.add_decimal(decimal_of(decimals))


class SumColumn(Column):
    """The states of `$sum`: integers and doubles in plain lists, everything else in `Total`s."""

    __slots__ = ("_doubles", "_integers", "_longs", "_others", "_pending", "_values")
    bytes_per_slot = 96

    def __init__(self, values: Values) -> None:
        self._values = values
        self._integers: list[int] = []
        self._doubles: list[list[float]] | None = None
        self._longs: dict[int, bool] = {}
        self._others: dict[int, Total] = {}
        self._pending = 0

    def open(self, ids: Sequence[Any]) -> None:
        self._integers += [0] * len(ids)
        if self._doubles is not None:
            self._doubles += [[] for _ in ids]

    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        self.add(slots, self._values(batch, env))

    def add(self, slots: Sequence[int], values: list[Any]) -> None:
        self.add_subtotals(slots, values)

    def add_subtotals(self, slots: Sequence[int], values: list[Any]) -> None:
        """Add values, with fast paths for batches of only integers or only doubles."""
        kinds = set(map(type, values))
        if kinds == {int}:
            self._add_integers(slots, values)
        elif kinds == {float}:
            self._add_doubles(slots, values)
        else:
            self._add_mixed(slots, values)

    def _add_integers(self, slots: Sequence[int], values: list[int]) -> None:
        totals = self._integers
        if len(totals) == 1:
            totals[0] += sum(values)
            return
        for slot, value in zip(slots, values, strict=True):
            totals[slot] += value

    def _add_doubles(self, slots: Sequence[int], values: list[float]) -> None:
        lists = self._doubles
        if lists is None:
            lists = self._doubles = [[] for _ in self._integers]
        if len(lists) == 1:
            lists[0] += values
        else:
            for slot, value in zip(slots, values, strict=True):
                lists[slot].append(value)
        self._pending += len(values)
        if self._pending > _PENDING_MAX + 2 * len(lists):
            self._doubles = [
                list(double_double(doubles)) if len(doubles) > 2 else doubles for doubles in lists
            ]
            self._pending = 0

    def _add_mixed(self, slots: Sequence[int], values: list[Any]) -> None:
        for slot, value in zip(slots, values, strict=True):
            kind = type(value)
            if kind is int:
                self._integers[slot] += value
            elif kind is Int64:
                self._integers[slot] += value
                self._longs[slot] = True
            elif kind is float:
                self._add_doubles((slot,), [value])
            elif kind is Decimal128:
                self._other(slot).add(value)

    def add_decimal_sums(
        self, slots: Sequence[int], sums: Sequence[decimal.Decimal], bound: decimal.Decimal
    ) -> bool:
        """Add sums of small decimals. Return False, changing nothing, if a total could round."""
        if not all(self._others[slot].has_room(bound) for slot in slots if slot in self._others):
            return False
        for slot, value in zip(slots, sums, strict=True):
            self._other(slot).add_decimal(value)
        return True

    def _other(self, slot: int) -> Total:
        total = self._others.get(slot)
        if total is None:
            total = self._others[slot] = Total()
        return total

    def total(self, slot: int) -> Total:
        """Return the state of a group as one sum."""
        total = Total()
        total.integer = self._integers[slot]
        total.rank = LONG if slot in self._longs else INT
        if self._doubles is not None and self._doubles[slot]:
            total.doubles = list(self._doubles[slot])
            total.rank = DOUBLE
        other = self._others.get(slot)
        if other is not None:
            other_total = other.partial()
            total.merge(other_total)
        return total

    def finish(self, slot: int) -> Any:
        if self._doubles is None and not self._longs and not self._others:
            total = self._integers[slot]
            if -0x80000000 <= total <= 0x7FFFFFFF:
                return total
        doubles = self._only_doubles(slot)
        return exact_sum(doubles) if doubles else self.total(slot).result()

    def _only_doubles(self, slot: int) -> list[float] | None:
        """Return the doubles of a group if they alone make up its sum."""
        is_mixed = self._integers[slot] or self._others
        return None if self._doubles is None or is_mixed else self._doubles[slot]

    def partial(self, slot: int) -> Any:
        total = self._integers[slot]
        if self._doubles is None and not self._others and abs(total) < 1 << 63:
            return [LONG if slot in self._longs else INT, Int64(total), 0.0, 0.0, None]
        return self.total(slot).partial()

    def merge(self, slot: int, partial: Any) -> None:
        self._other(slot).merge(partial)

    def merge_all(self, slots: Sequence[int], partials: list[Any]) -> None:
        """Add each component of the states as one column, unless some have decimals."""
        ranks, integers, highs, lows, *_ = zip(*partials, strict=True)
        if DECIMAL in ranks:
            for slot, partial in zip(slots, partials, strict=True):
                self._other(slot).merge(partial[:5])
            return
        self._add_integers(slots, list(map(int, integers)))
        self._longs.update(dict.fromkeys(compress(slots, map(LONG.__eq__, ranks)), True))
        are_doubles = list(map(DOUBLE.__eq__, ranks))
        for parts in (highs, lows) if DOUBLE in ranks else ():
            self._add_doubles(
                list(compress(slots, are_doubles)), list(compress(parts, are_doubles))
            )


class CountColumn(Column):
    """The states of `$count` and of `$sum` of a constant int, which only count documents."""

    __slots__ = ("_counts", "_step")
    bytes_per_slot = 40

    def __init__(self, step: int) -> None:
        self._step = step
        self._counts: list[int] = []

    def open(self, ids: Sequence[Any]) -> None:
        self._counts += [0] * len(ids)

    def take(
        self,
        slots: Sequence[int],
        batch: list[Document],  # noqa: ARG002 -- only the slots are counted
        env: Env,  # noqa: ARG002
    ) -> None:
        counts = self._counts
        if len(counts) == 1:
            counts[0] += len(slots)
            return
        if len(counts) <= _FEW_GROUPS:
            for slot in range(len(counts)):
                counts[slot] += slots.count(slot)
            return
        for slot in slots:
            counts[slot] += 1

    def add_counts(self, slots: Sequence[int], counts: Sequence[int]) -> None:
        _add_counts(self._counts, slots, counts)

    def finish(self, slot: int) -> Any:
        return bson_integer(self._counts[slot] * self._step)

    def partial(self, slot: int) -> Any:
        return Int64(self._counts[slot])

    def merge(self, slot: int, partial: Any) -> None:
        self._counts[slot] += int(partial)

    def merge_all(self, slots: Sequence[int], partials: list[Any]) -> None:
        self.add_counts(slots, partials)


class AvgColumn(SumColumn):
    """The states of `$avg`: a sum and a count of numbers per group."""

    __slots__ = ("_counts",)
    bytes_per_slot = 130

    def __init__(self, values: Values) -> None:
        super().__init__(values)
        self._counts: list[int] = []

    def open(self, ids: Sequence[Any]) -> None:
        super().open(ids)
        self._counts += [0] * len(ids)

    def add(self, slots: Sequence[int], values: list[Any]) -> None:
        super().add(slots, values)
        counts = self._counts
        kinds = set(map(type, values))
        if kinds <= _PLAIN:
            if len(counts) == 1:
                counts[0] += len(values)
                return
            if len(counts) <= _FEW_GROUPS:
                for slot in range(len(counts)):
                    counts[slot] += slots.count(slot)
                return
            for slot in slots:
                counts[slot] += 1
            return
        for slot, value in zip(slots, values, strict=True):
            if type(value) in RANKS:
                counts[slot] += 1

    def add_counts(self, slots: Sequence[int], counts: Sequence[int]) -> None:
        """Count the numbers behind the sums that `add_subtotals` received."""
        _add_counts(self._counts, slots, counts)

    def finish(self, slot: int) -> Any:
        count = self._counts[slot]
        if doubles := self._only_doubles(slot):
            return exact_sum(doubles) / count
        if self._doubles is None and not self._others and count:
            return float(self._integers[slot]) / count
        return self.total(slot).average(count) if count else None

    def partial(self, slot: int) -> Any:
        return [*super().partial(slot), Int64(self._counts[slot])]

    def merge(self, slot: int, partial: Any) -> None:
        super().merge(slot, partial[:5])
        self._counts[slot] += int(partial[5])

    def merge_all(self, slots: Sequence[int], partials: list[Any]) -> None:
        super().merge_all(slots, partials)
        self.add_counts(slots, [partial[5] for partial in partials])


def _add_counts(totals: list[int], slots: Sequence[int], counts: Sequence[int]) -> None:
    for slot, count in zip(slots, counts, strict=True):
        totals[slot] += count


def _compile_sum(argument: Any, ctx: CompileContext) -> Accumulator:
    operand = compile_expression(argument, ctx)
    if operand.is_constant and type(operand.value) is int:
        step = operand.value
        return simple("$sum", argument, operand, lambda _values: CountColumn(step))
    return simple("$sum", argument, operand, SumColumn)


def _compile_avg(argument: Any, ctx: CompileContext) -> Accumulator:
    return simple("$avg", argument, compile_expression(argument, ctx), AvgColumn)


def _compile_count(argument: Any, _ctx: CompileContext) -> Accumulator:
    if argument != {} or type(argument) is not dict:
        raise MongoError(
            Code.TYPE_MISMATCH, "$count takes no arguments, i.e. $count:{}",
        )  # fmt: skip
    return simple("$count", argument, constant(1), lambda _values: CountColumn(1))


ACCUMULATORS: Final = {"$avg": _compile_avg, "$count": _compile_count, "$sum": _compile_sum}
