"""`$min`, `$max`, `$minN` and `$maxN`. Null, undefined and missing values are ignored."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from operator import ge, gt, le, lt
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.documents import order
from psdb_base.documents.native_order import may_hold_nan, sorted_by
from psdb_base.documents.values import MISSING, Document
from psdb_query.accumulators.core import Accumulator, Column, State, Values, null_if_missing, simple
from psdb_query.accumulators.n_argument import compile_with_n
from psdb_query.context import Collation, CompileContext, Env
from psdb_query.expressions.core import compile_expression, is_nullish

_NUMBERS: Final = {int, Int64, float}
_BEATS: Final = {(1, False): lt, (1, True): le, (-1, False): gt, (-1, True): ge}
"""Whether a value replaces the best one so far, by `sign` and `keeps_last`."""


def _plain_kind(values: list[Any], collation: Collation | None) -> str:
    """Classify values that Python compares as MongoDB does; the result is empty for others."""
    kinds = set(map(type, values))
    if kinds == {str}:
        return "text" if collation is None else ""
    if kinds == {DatetimeMS}:
        return "date"
    if kinds <= _NUMBERS:
        return "" if float in kinds and may_hold_nan(values) else "number"
    return ""


class ExtremeColumn(Column):
    """States of `$min` (`sign` 1) and `$max` (`sign` -1).

    Attributes:
        keeps_last: Of equal values, such as 2 and 2.0, the last one wins instead of the first.
    """

    __slots__ = ("_best", "_collation", "_kind", "_sign", "_values", "keeps_last")

    def __init__(self, values: Values, sign: int, collation: Collation | None) -> None:
        self._values = values
        self._sign = sign
        self._collation = collation
        self._best: list[Any] = []
        self._kind: str | None = None
        self.keeps_last = False

    def emulate_slot_based(self) -> None:
        self.keeps_last = True

    def open(self, ids: Sequence[Any]) -> None:
        self._best += [MISSING] * len(ids)

    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        self.add(slots, self._values(batch, env))

    def add(self, slots: Sequence[int], values: list[Any]) -> None:
        """Add values, using Python's comparison while all so far are of one simple kind."""
        kind = _plain_kind(values, self._collation)
        if self._kind is None:
            self._kind = kind
        if not kind or kind != self._kind:
            self._kind = ""
            for slot, value in zip(slots, values, strict=True):
                self._offer(slot, value)
            return
        best, beats = self._best, _BEATS[self._sign, self.keeps_last]
        if len(best) == 1 and values:
            extreme = min if self._sign > 0 else max
            slots, values = [0], [extreme(reversed(values) if self.keeps_last else values)]
        for slot, value in zip(slots, values, strict=True):
            current = best[slot]
            if current is MISSING or beats(value, current):
                best[slot] = value

    def _offer(self, slot: int, value: Any) -> None:
        if is_nullish(value):
            return
        current = self._best[slot]
        comparison = -1
        if current is not MISSING:
            comparison = order.compare(value, current, self._collation) * self._sign
        if comparison < 0 or (comparison == 0 and self.keeps_last):
            self._best[slot] = value

    def selected(self) -> list[Any]:
        return self._best

    def finish(self, slot: int) -> Any:
        return null_if_missing(self._best[slot])

    def partial(self, slot: int) -> Any:
        return null_if_missing(self._best[slot])

    def merge(self, slot: int, partial: Any) -> None:
        self._kind = ""
        self._offer(slot, partial)


class ExtremeN(State):
    """The `n` smallest or largest values, the most extreme first."""

    __slots__ = ("_candidates", "_collation", "_n", "_sign")

    def __init__(self, n: int, sign: int, collation: Collation | None) -> None:
        self._n = n
        self._sign = sign
        self._collation = collation
        self._candidates: list[Any] = []

    def add(self, value: Any) -> None:
        if is_nullish(value):
            return
        self._candidates.append(value)
        if len(self._candidates) > 2 * self._n + 64:
            self._trim()

    def _trim(self) -> None:
        values = self._candidates
        ordered = sorted_by(values, values, self._collation, descending=self._sign < 0)
        self._candidates = ordered[: self._n]

    def finish(self) -> Any:
        self._trim()
        return list(self._candidates)

    def partial(self) -> Any:
        return self.finish()

    def merge(self, partial: Any) -> None:
        self._candidates += partial
        self._trim()


def _extreme(name: str, sign: int) -> Callable[[Any, CompileContext], Accumulator]:
    def compile_extreme(argument: Any, ctx: CompileContext) -> Accumulator:
        operand = compile_expression(argument, ctx)
        return simple(
            name, argument, operand, lambda values: ExtremeColumn(values, sign, ctx.collation)
        )

    return compile_extreme


def _extreme_n(name: str, sign: int) -> Callable[[Any, CompileContext], Accumulator]:
    def compile_extreme_n(argument: Any, ctx: CompileContext) -> Accumulator:
        return compile_with_n(name, argument, ctx, lambda n: ExtremeN(n, sign, ctx.collation))

    return compile_extreme_n


ACCUMULATORS: Final = {
    "$max": _extreme("$max", -1),
    "$maxN": _extreme_n("$maxN", -1),
    "$min": _extreme("$min", 1),
    "$minN": _extreme_n("$minN", 1),
}
