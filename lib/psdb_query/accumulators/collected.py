"""Accumulators that collect values: `$push`, `$addToSet`, `$mergeObjects` and the array ones."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from psdb_base.documents.repeated_names import keep_first
from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import MongoError
from psdb_base.limits import SORT_MEMORY_BYTES_MAX
from psdb_base.scheduling.pausing import BYTES_PER_STEP, pace, paced
from psdb_query.accumulators.core import (
    Accumulator,
    Column,
    State,
    StateColumn,
    Values,
    check_memory,
    simple,
    values_of,
)
from psdb_query.accumulators.keys import keys_of
from psdb_query.context import Collation, CompileContext, Env
from psdb_query.describe import type_name
from psdb_query.expressions.core import compile_expression, is_nullish
from psdb_query.sizes import size_of, sizes_of


class PushColumn(Column):
    """The states of `$push`. A single oversized group raises ExceededMemoryLimit (146)."""

    __slots__ = ("_bytes", "_lists", "_measured", "_values")
    bytes_per_slot = 120

    def __init__(self, values: Values) -> None:
        self._values = values
        self._lists: list[list[Any]] = []
        self._bytes = 0
        self._measured = 0, 0  # the number and the size of the first values of the first group

    def open(self, ids: Sequence[Any]) -> None:
        self._lists += [[] for _ in ids]

    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        self.add(slots, self._values(batch, env))

    def add(self, slots: Sequence[int], values: list[Any]) -> None:
        lists = self._lists
        for slot, value in zip(paced(slots), values, strict=True):
            if value is not MISSING:
                lists[slot].append(value)
        self._bytes += sizes_of(values)
        if len(lists) == 1 and self._bytes > SORT_MEMORY_BYTES_MAX:  # a sample must not decide
            self._check_size(lists[0])

    def _check_size(self, values: list[Any]) -> None:
        count, self._bytes = self._measured
        for value in values[count:]:
            self._bytes += (size := size_of(value))
            check_memory("$push", self._bytes)
            pace(1 + size // BYTES_PER_STEP)
        self._measured = len(values), self._bytes

    def finish(self, slot: int) -> Any:
        return self._lists[slot]

    def partial(self, slot: int) -> Any:
        return self._lists[slot]

    def merge(self, slot: int, partial: Any) -> None:
        self._lists[slot] += partial
        self._bytes += size_of(partial)

    def bytes_kept(self) -> int:
        return self._bytes


class SetColumn(Column):
    """The states of `$addToSet`, in insertion order. The first of equal values is kept."""

    __slots__ = ("_bytes", "_collation", "_sets", "_values")
    bytes_per_slot = 130

    def __init__(self, values: Values, collation: Collation | None) -> None:
        self._values = values
        self._collation = collation
        self._sets: list[dict[Any, Any]] = []
        self._bytes = 0

    def open(self, ids: Sequence[Any]) -> None:
        self._sets += [{} for _ in ids]

    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        self.add(slots, self._values(batch, env))

    def add(self, slots: Sequence[int], values: list[Any]) -> None:
        sets = self._sets
        before = self._bytes
        for slot, value, key in zip(
            paced(slots), values, keys_of(values, self._collation), strict=True
        ):
            if value is not MISSING and key not in sets[slot]:
                sets[slot][key] = value
                self._bytes += size_of(value)
        if len(sets) == 1 and self._bytes != before:
            check_memory("$addToSet", self._bytes)

    def finish(self, slot: int) -> Any:
        return list(self._sets[slot].values())

    def partial(self, slot: int) -> Any:
        return list(self._sets[slot].values())

    def merge(self, slot: int, partial: Any) -> None:
        self.add([slot] * len(partial), partial)

    def bytes_kept(self) -> int:
        return self._bytes


class MergeObjectsState(State):
    """The state of `$mergeObjects`."""

    __slots__ = ("_merged",)

    def __init__(self, _group: Any = None) -> None:
        self._merged: Document = {}

    def add(self, value: Any) -> None:
        """Merge an object in. Nullish values are ignored; other types raise Location40400."""
        if type(value) is dict:
            self._merged.update(keep_first(value))
        elif not is_nullish(value):
            raise MongoError(
                40400,
                f"$mergeObjects requires object inputs, but input is of type {type_name(value)}",
            )

    def finish(self) -> Any:
        return dict(self._merged)

    def partial(self) -> Any:
        return self._merged

    def merge(self, partial: Any) -> None:
        self._merged.update(partial)

    @property
    def size_bytes(self) -> int:
        return 100 * len(self._merged)


def _arrays_of(name: str, values: Values) -> Values:
    """Wrap an evaluator to require arrays. A missing value counts as an empty array."""

    def checked(batch: list[Document], env: Env) -> list[Any]:
        found = []
        for value in values(batch, env):
            if type(value) is list:
                found.append(value)
            elif value is MISSING:
                found.append([])
            else:
                raise MongoError(
                    14, f"{name} requires array inputs, but input is of type {type_name(value)}"
                )
        return found

    return checked


class ConcatColumn(PushColumn):
    """States of `$concatArrays`."""

    __slots__ = ()

    def __init__(self, values: Values) -> None:
        super().__init__(_arrays_of("$concatArrays", values))

    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        values = self._values(batch, env)
        for slot, array in zip(slots, values, strict=True):
            self._lists[slot] += array
        self._bytes += sizes_of(values)


class UnionColumn(SetColumn):
    """States of `$setUnion`."""

    __slots__ = ()

    def __init__(self, values: Values, collation: Collation | None) -> None:
        super().__init__(_arrays_of("$setUnion", values), collation)

    def take(self, slots: Sequence[int], batch: list[Document], env: Env) -> None:
        for slot, array in zip(slots, self._values(batch, env), strict=True):
            self.add([slot] * len(array), array)


def _unary(
    name: str, column: Callable[[Values, Collation | None], Column]
) -> Callable[[Any, CompileContext], Accumulator]:
    def compile_unary(argument: Any, ctx: CompileContext) -> Accumulator:
        operand = compile_expression(argument, ctx)
        return simple(name, argument, operand, lambda values: column(values, ctx.collation))

    return compile_unary


def _compile_merge_objects(argument: Any, ctx: CompileContext) -> Accumulator:
    operand = compile_expression(argument, ctx)
    values = values_of(operand)
    return Accumulator(
        "$mergeObjects", argument, lambda _env: StateColumn(MergeObjectsState, values), (operand,)
    )


ACCUMULATORS: Final = {
    "$addToSet": _unary("$addToSet", SetColumn),
    "$concatArrays": _unary("$concatArrays", lambda values, _collation: ConcatColumn(values)),
    "$mergeObjects": _compile_merge_objects,
    "$push": _unary("$push", lambda values, _collation: PushColumn(values)),
    "$setUnion": _unary("$setUnion", UnionColumn),
}
