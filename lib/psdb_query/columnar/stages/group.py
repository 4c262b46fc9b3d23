"""Vectorized `$group`: each batch is pre-aggregated into the row implementation's hash table."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import cached_property
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import MISSING
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.core import Accumulator
from psdb_query.accumulators.table import VECTORIZED
from psdb_query.columnar.accumulators import Groups, contenders, reducer_of
from psdb_query.columnar.column import IN_HEAP, OBJECT, Column, Heap, Names, batch_of
from psdb_query.columnar.expressions.core import ColumnScope, evaluate, is_vectorizable
from psdb_query.columnar.fallback import attempt, count_kernel, require
from psdb_query.columnar.nested import distinct_rows, objects, pruned
from psdb_query.columnar.ordering import collated, sort_keys
from psdb_query.columnar.segments import Ints, factorize
from psdb_query.columnar.stages.model import (
    BATCH_ROWS_MAX,
    Batches,
    ColumnStage,
    Needs,
    materialized,
    stream_of,
)
from psdb_query.columnar.stages.pushed_rows import PushedRows, pushes_documents
from psdb_query.context import SCRIPT, Collation
from psdb_query.stages.batch_sizes import builds_values
from psdb_query.stages.grouping.bucket import BucketKey
from psdb_query.stages.grouping.group import GroupStage, GroupTable
from psdb_query.stages.model import Run
from psdb_query.stages.pipeline import gains_from_columns
from psdb_query.stages.ports import Batch

_FIXED_SIZE: Final = frozenset(("$avg", "$count", "$first", "$last", "$max", "$min", "$sum"))
_FEW_GROUPS: Final = 500
_LONG_STEP_ROWS: Final = 30_000
"""Each step makes Python calls for each of its groups. If many recur, batches are combined."""
_LONG_STEP_BYTES: Final = 8 * 1024 * 1024
"""After a selective filter, that many rows could hold the strings of a whole collection."""


class _Inputs(Struct, frozen=True):
    """The evaluated expressions of some rows.

    Attributes:
        keys: The components of `_id`.
        arguments: For each accumulator its argument or, if it has no reducer, the documents.
    """

    keys: list[Column]
    arguments: list[Column]

    def __len__(self) -> int:
        return len(self.keys[0])

    @property
    def text_bytes(self) -> int:
        """The size of the dictionaries, which include the strings of rows that a filter dropped."""
        return sum([sum(map(len, column.strings)) for column in (*self.keys, *self.arguments)])

    @staticmethod
    def concat(parts: list[_Inputs]) -> _Inputs:
        return _Inputs(
            list(map(Column.concat, zip(*[part.keys for part in parts], strict=True))),
            list(map(Column.concat, zip(*[part.arguments for part in parts], strict=True))),
        )


class _Results(Heap):
    """The output for some slots. A top-k sort, for example, needs only one field of most."""

    def __init__(self, table: GroupTable, slots: range) -> None:
        self.size = len(slots)
        self._table, self._slots = table, slots
        self._states = dict(zip(table.stage.accumulators, table.columns, strict=True))
        self._fields: dict[str, Column] = {}

    def field(self, name: str) -> Column:
        if name != "_id" and name not in self._states:
            return super().field(name)
        if name not in self._fields:
            value_of = self._table.ids.__getitem__ if name == "_id" else self._states[name].finish
            self._fields[name] = Column.of(list(map(value_of, paced(self._slots))))
        return self._fields[name]

    def values(self, slots: Ints, names: Names = None) -> list[Any]:  # noqa: ARG002
        return self._table.finish((slots + self._slots.start).tolist())


class Group(ColumnStage[GroupStage]):
    _step_rows = 0
    _are_small = True
    _pushed: PushedRows | None = None

    @cached_property
    def _pushing(self) -> list[str]:
        """The fields whose arrays are collected in `_pushed`, as long as that exists."""
        named = () if self.stage.partial else self.stage.accumulators.items()
        return [name for name, accumulator in named if pushes_documents(accumulator)]

    @property
    def is_supported(self) -> bool:
        stage = self.stage
        return (
            not stage.merging
            and all(map(is_vectorizable, stage.key.expressions))
            and all(map(_is_supported, stage.accumulators.values()))
        )

    @property
    def is_final(self) -> bool:
        """Whether results may be large or costly, so that only row code bounds their batches."""
        stage = self.stage
        names = {
            each.name for name, each in stage.accumulators.items() if name not in self._pushing
        }
        if stage.partial or stage.key.constant is not MISSING or not names <= _FIXED_SIZE:
            return True
        return not gains_from_columns(self.later, encodes=False)

    def run(self, source: Batches, run: Run) -> Batches:
        if self._pushing and run.allow_disk_use and not run.is_memory_scarce:
            self._pushed = PushedRows()
        return self.stage.aggregate(self._inputs(source, run), run, self._take, self._results)

    async def _results(self, table: GroupTable) -> Batches:
        if self._pushed is not None and table.ids:
            for slots, pushed in self._pushed.results():
                await table.run.ports.yield_point()
                others = _Results(table, slots)
                names = "_id", *self.stage.accumulators
                fields = {n: pushed if n in self._pushing else others.field(n) for n in names}
                yield objects(fields, len(slots))
            return
        if self.is_final or table.runs or not self._are_small:
            async for documents in table.results():
                yield batch_of(documents)
            return
        for start in range(0, len(table.ids), BATCH_ROWS_MAX):
            await table.run.ports.yield_point()
            slots = range(start, min(start + BATCH_ROWS_MAX, len(table.ids)))
            yield Column.over(OBJECT, _Results(table, slots))

    async def _inputs(self, source: Batches, run: Run) -> AsyncIterator[_Inputs | Batch]:
        """Yield the inputs of one step at a time, or else documents for row code."""
        pending: list[_Inputs] = []
        size = 0
        async for batch in source:
            await run.ports.yield_point(len(batch))
            inputs = attempt(self._evaluate, ColumnScope(batch, run.env))
            if inputs is not None:
                self.vectorized_rows += len(batch)
                pending.append(inputs)
                size += inputs.text_bytes if self._step_rows else 0
            is_full = size >= _LONG_STEP_BYTES or sum(map(len, pending)) >= self._step_rows
            if pending and (inputs is None or is_full):
                yield _Inputs.concat(pending)
                pending, size = [], 0
            if inputs is None:
                self.fallback_rows += len(batch)
                async for documents in materialized(stream_of([batch]), self.needs, run):
                    yield documents
        if pending:
            yield _Inputs.concat(pending)

    def _evaluate(self, scope: ColumnScope) -> _Inputs:
        key = self.stage.key
        buckets = None
        if isinstance(key, BucketKey):
            buckets = attempt(_buckets, key, scope, self.stage.collation)
        keys = [buckets] if buckets is not None else [evaluate(e, scope) for e in key.expressions]
        arguments = [
            evaluate(accumulator.operands[0], scope)
            if accumulator.name in VECTORIZED
            else pruned(scope.documents, accumulator.reads)[0]
            for accumulator in self.stage.accumulators.values()
        ]
        return _Inputs([keys[0].null_if_missing()] if len(keys) == 1 else keys, arguments)

    async def _take(self, table: GroupTable, inputs: _Inputs | Batch) -> None:
        if not isinstance(inputs, _Inputs):
            self._are_small = False
            await self._decode_pushed(table)
            await table.take(inputs)
            return
        run, groups = table.run, self._groups(table, inputs.keys)
        documents = None
        for (name, accumulator), states, values in zip(
            self.stage.accumulators.items(), table.columns, inputs.arguments, strict=True
        ):
            if self._pushed is not None and name in self._pushing:
                documents = values
            elif accumulator.name in VECTORIZED:
                count_kernel(len(values))
                reducer_of(accumulator.name, values, self.stage.collation)(states, values, groups)
                await run.ports.yield_point(len(groups))
            else:
                await _take_documents(accumulator, states, values, groups, run)
        if self._pushed is not None and documents is not None:
            fits = self._pushed.add(groups.slots[groups.of_rows], documents, run.buffer_bytes)
            if not fits or table.exceeds_limit():  # a spill must find the states complete
                await self._decode_pushed(table)
        are_scalars = all(c.kinds.isdisjoint(IN_HEAP) for c in (*inputs.keys, *inputs.arguments))
        self._are_small &= are_scalars
        are_small = are_scalars and not self.stage.builds_values
        if are_small and np.count_nonzero(groups.slots < groups.known) > _FEW_GROUPS:
            self._step_rows = _LONG_STEP_ROWS

    async def _decode_pushed(self, table: GroupTable) -> None:
        if (pushed := self._pushed) is not None:
            self._pushed, states = (
                None,
                dict(zip(self.stage.accumulators, table.columns, strict=True)),
            )
            await pushed.decode_into([states[name] for name in self._pushing], table.run)

    @staticmethod
    def _groups(table: GroupTable, keys: list[Column]) -> Groups:
        """Look up one row for each distinct key in the hash table."""
        known, size = len(table.ids), len(keys[0])
        of_rows, first = distinct_rows(keys, size)
        components: list[list[Any]] = [key.take(first).values() for key in keys]
        slots = np.array(table.slots_of(components, size))
        merged, kept = factorize([slots], len(slots))  # keys such as 1 and 1.0 share a slot
        return Groups(merged[of_rows], first[kept], slots[kept], known)


async def _take_documents(
    accumulator: Accumulator, states: Any, documents: Column, groups: Groups, run: Run
) -> None:
    """Pass documents to the row code of an accumulator that has no reducer."""
    ranking, slots = accumulator.ranking, groups.slots[groups.of_rows]
    if ranking is not None and 2 * ranking.n * len(groups) <= len(documents):
        count_kernel(len(documents))
        if (rows := attempt(contenders, ranking, documents, groups)) is not None:
            documents, slots = documents.take(rows), slots[rows]
    at = 0
    async for batch in materialized(stream_of([documents]), Needs(), run):
        states.take(slots[at : at + len(batch)].tolist(), batch, run.env)
        at += len(batch)


def _buckets(key: BucketKey, scope: ColumnScope, collation: Collation | None) -> Column:
    """Return the `_id` of each row's bucket, by binary search."""
    values, boundaries = evaluate(key.group_by, scope), Column.of(key.boundaries)
    *by_type, ranks = sort_keys(collated(Column.concat([values, boundaries]), collation))
    positions = np.searchsorted(ranks[len(values) :], ranks[: len(values)], side="right") - 1
    outside = (positions < 0) | (positions == len(boundaries) - 1)
    for types in by_type:
        outside |= types[: len(values)] != types[-1]
    require(key.default is not MISSING or not outside.any())
    return Column.of([*key.boundaries, key.default]).take(np.where(outside, -1, positions))


def _is_supported(accumulator: Accumulator) -> bool:
    if accumulator.name == "$accumulator" or not all(map(is_vectorizable, accumulator.operands)):
        return False
    # Without a reducer, row code evaluates the operands on the event loop, and many at a time.
    return accumulator.name in VECTORIZED or (
        all(SCRIPT not in operand.variables for operand in accumulator.operands)
        and not builds_values(accumulator.argument)
    )


STAGES: Final = {"$group": Group}
