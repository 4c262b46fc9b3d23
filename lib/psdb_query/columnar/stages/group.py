"""Vectorized `$group`: each batch is pre-aggregated into the row implementation's hash table."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.numpy_import import np
from psdb_query.accumulators.core import Accumulator
from psdb_query.columnar.accumulators import REDUCERS, Groups
from psdb_query.columnar.column import Column, batch_of
from psdb_query.columnar.expressions.core import Scope, evaluate, is_vectorizable
from psdb_query.columnar.fallback import attempt
from psdb_query.columnar.nested import distinct_rows, pruned
from psdb_query.columnar.segments import factorize
from psdb_query.columnar.stages.model import Batches, ColumnStage, materialized, stream_of
from psdb_query.context import SCRIPT, Env
from psdb_query.stages.group import GroupStage, GroupTable
from psdb_query.stages.model import Run, close


class Group(ColumnStage[GroupStage]):
    is_final = True

    @property
    def is_supported(self) -> bool:
        stage = self.stage
        return (
            not stage.merging
            and all(map(is_vectorizable, stage.key.expressions))
            and all(map(_is_supported, stage.accumulators.values()))
        )

    async def run(self, source: Batches, run: Run) -> Batches:
        results = self.stage.aggregate(source, run, self._take)
        try:
            async for documents in results:
                yield batch_of(documents)
        finally:
            await close(results)

    async def _take(self, table: GroupTable, batch: Column) -> None:
        run = table.run
        await run.ports.checkpoint(len(batch))
        evaluated = attempt(self._evaluate, batch, run.env)
        if evaluated is None:
            self.fallback_rows += len(batch)
            async for documents in materialized(stream_of([batch]), self.names, run):
                await table.take(documents)
            return
        self.vectorized_rows += len(batch)
        keys, arguments = evaluated
        groups = self._groups(table, keys, len(batch))
        accumulators = self.stage.accumulators.values()
        for accumulator, states, values in zip(accumulators, table.columns, arguments, strict=True):
            if accumulator.name in REDUCERS:
                REDUCERS[accumulator.name](states, values, groups)
                continue
            slots, at = groups.slots[groups.of_rows].tolist(), 0
            async for documents in materialized(stream_of([values]), None, run):
                states.take(slots[at : at + len(documents)], documents, run.env)
                at += len(documents)

    def _evaluate(self, batch: Column, env: Env) -> tuple[list[Column], list[Column]]:
        """Return the components of `_id` and the input of each accumulator."""
        scope = Scope(batch, env)
        keys = [evaluate(expr, scope) for expr in self.stage.key.expressions]
        arguments = [
            evaluate(accumulator.operands[0], scope)
            if accumulator.name in REDUCERS
            else pruned(batch, accumulator.reads)[0]
            for accumulator in self.stage.accumulators.values()
        ]
        return [keys[0].null_if_missing()] if len(keys) == 1 else keys, arguments

    @staticmethod
    def _groups(table: GroupTable, keys: list[Column], size: int) -> Groups:
        """Look up one row for each distinct key in the hash table."""
        known = len(table.ids)
        of_rows, first = distinct_rows(keys, size)
        components: list[list[Any]] = [key.take(first).values() for key in keys]
        slots = np.array(table.slots_of(components, size))
        merged, kept = factorize([slots], len(slots))  # keys such as 1 and 1.0 share a slot
        return Groups(merged[of_rows], first[kept], slots[kept], known)


def _is_supported(accumulator: Accumulator) -> bool:
    if accumulator.name == "$accumulator" or not all(map(is_vectorizable, accumulator.operands)):
        return False
    # Without a reducer, row code evaluates the operands on the event loop.
    return accumulator.name in REDUCERS or all(
        SCRIPT not in operand.variables for operand in accumulator.operands
    )


STAGES: Final = {"$group": Group}
