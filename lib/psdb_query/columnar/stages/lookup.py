"""Vectorized `$lookup` by equality: the join runs once for each distinct local value."""

from __future__ import annotations

from itertools import chain
from typing import Final

from psdb_base.numpy_import import np
from psdb_query.columnar.column import ELEMENTS_MAX, Column, batch_of
from psdb_query.columnar.nested import arrays, distinct_rows, pruned, with_fields
from psdb_query.columnar.stages.model import Batches, ColumnStage, Needs, materialized, stream_of
from psdb_query.columnar.stages.unwind import Unwind
from psdb_query.stages.batch_sizes import BatchSizer, memory_of
from psdb_query.stages.joins.join_algorithms import Join, RandomViewJoin
from psdb_query.stages.joins.lookup import LookupStage
from psdb_query.stages.joins.planner import plan_join
from psdb_query.stages.model import Run
from psdb_query.stages.ports import Batch


class ColumnJoin(ColumnStage[LookupStage]):
    @property
    def is_supported(self) -> bool:
        return self.stage.pipeline is None and "." not in self.stage.as_path

    def run(self, source: Batches, run: Run) -> Batches:
        joined = self._joined(source, run)
        unwind = self.stage.unwind
        return joined if unwind is None else Unwind(unwind, self.later).run(joined, run)

    async def _joined(self, source: Batches, run: Run) -> Batches:
        join = await plan_join(self.stage, run)
        sizer = BatchSizer()
        async for whole in source:
            start = 0
            while start < len(whole):
                end = start + sizer.count if join.builds_results else None
                batch = whole.take(slice(start, end))
                start += len(batch)
                yield await self._join(batch, join, sizer, run)

    async def _join(self, batch: Column, join: Join, sizer: BatchSizer, run: Run) -> Column:
        keys, inputs = pruned(batch, self.stage.reads)
        groups, first = distinct_rows(inputs, len(batch))
        if type(join) is RandomViewJoin:
            groups = first = np.arange(len(batch))
        matches = await _matches(join, keys.take(first), run)
        self.stage.check_sizes(matches)
        sizer.adapt(len(batch), memory_of(matches))
        lengths = np.fromiter(map(len, matches), np.int64)
        if lengths.sum() <= ELEMENTS_MAX:
            found = arrays(lengths, batch_of(list(chain.from_iterable(matches))))
        else:
            found = Column.of(matches)
        self.vectorized_rows += len(batch)
        return with_fields(batch, {self.stage.as_path: found.take(groups)})


async def _matches(join: Join, keys: Column, run: Run) -> list[Batch]:
    found: list[Batch] = []
    pending: Batch = []
    async for documents in materialized(stream_of([keys]), Needs(), run):
        pending += documents
        if len(pending) >= join.block_documents or len(found) + len(pending) == len(keys):
            found += await join.matches(pending, [run.env] * len(pending))
            pending = []
    return found


STAGES: Final = {"$lookup": ColumnJoin}
