"""`$first`, `$last`, `$firstN` and `$lastN`, which select values by input order."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, Final, cast

from msgspec.structs import replace

from psdb_base.documents.values import MISSING, Document
from psdb_query.accumulators.core import (
    Accumulator,
    Column,
    Ranking,
    State,
    StateColumn,
    Values,
    cannot_fail,
    null_if_missing,
    simple,
)
from psdb_query.accumulators.n_argument import compile_with_n
from psdb_query.context import SLOT_BASED, CompileContext, Env
from psdb_query.expressions.core import Expr, compile_expression


class FirstColumn(Column):
    """The states of `$first`.

    Only the first document of each group is evaluated, unless the operand `may_fail` and MongoDB
    would run the stage in its slot-based engine, which evaluates every document.
    """

    __slots__ = ("_kept", "_may_fail", "_seen", "_values")

    def __init__(self, values: Values, *, may_fail: bool) -> None:
        self._values = values
        self._may_fail = may_fail
        self._kept: list[Any] = []
        self._seen = 0

    def open(self, ids: Sequence[Any]) -> None:
        self._kept += [MISSING] * len(ids)

    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        kept, seen = self._kept, self._seen
        if self._may_fail and SLOT_BASED in env:
            self._values(batch, env)
        if len(kept) == seen:
            return
        first_docs: dict[int, Document] = {}
        for slot, doc in zip(slots, batch, strict=True):
            if slot >= seen:
                first_docs.setdefault(slot, doc)
        self.add(first_docs, self._values(list(first_docs.values()), env))

    def add(self, slots: Iterable[int], values: list[Any]) -> None:
        """Store the first value of each of these groups, which must be new."""
        kept = self._kept
        for slot, value in zip(slots, values, strict=True):
            kept[slot] = null_if_missing(value)
        while self._seen < len(kept) and kept[self._seen] is not MISSING:
            self._seen += 1

    def selected(self) -> list[Any]:
        return self._kept

    def finish(self, slot: int) -> Any:
        return null_if_missing(self._kept[slot])

    def partial(self, slot: int) -> Any:
        """Return the value in an array, which is empty if the group has no value yet."""
        value = self._kept[slot]
        return [] if value is MISSING else [value]

    def merge(self, slot: int, partial: Any) -> None:
        if partial and self._kept[slot] is MISSING:
            self._kept[slot] = partial[0]
            while self._seen < len(self._kept) and self._kept[self._seen] is not MISSING:
                self._seen += 1


class LastColumn(Column):
    """States of `$last`."""

    __slots__ = ("_kept", "_may_fail", "_values")

    def __init__(self, values: Values, *, may_fail: bool) -> None:
        self._values = values
        self._may_fail = may_fail
        self._kept: list[Any] = []

    def open(self, ids: Sequence[Any]) -> None:
        self._kept += [MISSING] * len(ids)

    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        """Evaluate only the last document of each group in the batch, unless another may fail."""
        if self._may_fail:
            self.add(slots, self._values(batch, env))
            return
        last_docs = dict(zip(slots, batch, strict=True))
        self.add(last_docs, self._values(list(last_docs.values()), env))

    def add(self, slots: Iterable[int], values: list[Any]) -> None:
        kept = self._kept
        for slot, value in zip(slots, values, strict=True):
            kept[slot] = null_if_missing(value)

    def selected(self) -> list[Any]:
        return self._kept

    def finish(self, slot: int) -> Any:
        return null_if_missing(self._kept[slot])

    def partial(self, slot: int) -> Any:
        """Return the value in an array, which is empty if the group has no value yet."""
        value = self._kept[slot]
        return [] if value is MISSING else [value]

    def merge(self, slot: int, partial: Any) -> None:
        if partial:
            self._kept[slot] = partial[0]


class FirstN(State):
    """The first `n` values; missing ones count as null."""

    __slots__ = ("_has_overflowed", "_kept", "_n")

    def __init__(self, n: int) -> None:
        self._n = n
        self._kept: list[Any] = []
        self._has_overflowed = False

    @property
    def needs_input(self) -> bool:
        """Whether MongoDB's classic engine evaluates the next document."""
        return not (self.is_full if self._n == 1 else self._has_overflowed)

    @property
    def is_full(self) -> bool:
        return len(self._kept) >= self._n

    def add(self, value: Any) -> None:
        if self.is_full:
            self._has_overflowed = True
        else:
            self._kept.append(null_if_missing(value))

    def finish(self) -> Any:
        return list(self._kept)

    def partial(self) -> Any:
        return self._kept

    def merge(self, partial: Any) -> None:
        self._kept += partial[: self._n - len(self._kept)]


class FirstNColumn(StateColumn):
    """The states of `$firstN`. Documents of a group that is full are not evaluated.

    Unless `n` is 1, MongoDB's classic engine evaluates one more, whose errors are therefore raised.
    Its slot-based engine evaluates all.
    """

    __slots__ = ()

    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        states = cast("list[FirstN]", self._states)
        if SLOT_BASED in env:
            super().take(slots, batch, env)
            return
        for slot, doc in zip(slots, batch, strict=True):
            state = states[slot]
            if not state.is_full or state.needs_input:
                state.add(self._values([doc], env)[0])


class LastN(FirstN):
    """The last `n` values; missing ones count as null."""

    __slots__ = ()

    def add(self, value: Any) -> None:
        self._kept.append(null_if_missing(value))
        if len(self._kept) > 2 * self._n:
            del self._kept[: -self._n]

    def finish(self) -> Any:
        return self._kept[-self._n :]

    def partial(self) -> Any:
        return self._kept[-self._n :]

    def merge(self, partial: Any) -> None:
        self._kept += partial


def _may_fail(operand: Expr) -> bool:
    return operand.path is None and not operand.is_constant


def _ranked(accumulator: Accumulator, n: Any, *, last: bool) -> Accumulator:
    """Declare which documents an accumulator needs, if `n` is a constant."""
    is_fixed = type(n) is int and n > 0 and cannot_fail(accumulator.operands[0])
    return replace(accumulator, ranking=Ranking(None, n, last)) if is_fixed else accumulator


def _compile_first(argument: Any, ctx: CompileContext) -> Accumulator:
    operand = compile_expression(argument, ctx)
    column = partial(FirstColumn, may_fail=_may_fail(operand))
    return _ranked(simple("$first", argument, operand, column), 1, last=False)


def _compile_last(argument: Any, ctx: CompileContext) -> Accumulator:
    operand = compile_expression(argument, ctx)
    column = partial(LastColumn, may_fail=_may_fail(operand))
    return _ranked(simple("$last", argument, operand, column), 1, last=True)


def _compile_first_n(argument: Any, ctx: CompileContext) -> Accumulator:
    accumulator = compile_with_n("$firstN", argument, ctx, FirstN, FirstNColumn)
    return _ranked(accumulator, argument["n"], last=False)


def _compile_last_n(argument: Any, ctx: CompileContext) -> Accumulator:
    return _ranked(compile_with_n("$lastN", argument, ctx, LastN), argument["n"], last=True)


ACCUMULATORS: Final = {
    "$first": _compile_first,
    "$firstN": _compile_first_n,
    "$last": _compile_last,
    "$lastN": _compile_last_n,
}
