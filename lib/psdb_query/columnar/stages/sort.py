"""Vectorized `$sort`, which orders row numbers and leaves the documents encoded."""

from __future__ import annotations

from itertools import islice
from typing import Final

from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.numpy_import import np
from psdb_query.columnar.column import ARRAY, OBJECT, Column, batch_of
from psdb_query.columnar.fallback import attempt
from psdb_query.columnar.sorting import SortKeys, can_sort, row_bytes
from psdb_query.columnar.stages.model import Batches, ColumnStage, stream_of
from psdb_query.sizes import sizes_of
from psdb_query.stages.model import Run
from psdb_query.stages.sort import SortStage

_FEW_ROWS: Final = 256
"""Up to this limit, the results are decoded, so that later stages load no further columns."""
_PREFETCHED_FIELDS_MAX: Final = 16


class Sort(ColumnStage[SortStage]):
    """Sorts in memory. At the memory limit, row code takes over, and spills or fails."""

    @property
    def is_supported(self) -> bool:
        return can_sort(self.stage.sorter) and not self.stage.sets_metadata

    async def run(self, source: Batches, run: Run) -> Batches:
        limit = self.stage.limit
        is_small = limit is not None and limit <= _FEW_ROWS
        keys, size_bytes, order = SortKeys(self.stage.sorter, limit), 0, None
        batches: list[Column] = []
        read = 0
        async for batch in source:
            await run.ports.checkpoint(len(batch))
            rows = attempt(keys.add, batch, run.env)
            read += len(batch)
            if rows is not None and not len(rows):
                continue
            batches.append(batch if rows is None else batch.take(rows))
            size_bytes += self._size_of(batches[-1], run)
            if rows is None or size_bytes > run.memory_bytes:
                break
            if not is_small:
                attempt(self._prefetch, batch)
        else:
            order = attempt(keys.order)
        if order is None:
            del keys
            async for batch in self.fall_back(stream_of(batches, source), run):
                yield batch
            return
        self.vectorized_rows += read
        documents = Column.concat(batches) if batches else batch_of([])
        for rows in order:
            await run.ports.checkpoint(YIELD_DOCUMENTS)
            if len(rows):
                result = documents.take(rows)
                yield batch_of(self.needs.documents(result)) if is_small else result

    def _size_of(self, batch: Column, run: Run) -> int:
        """Estimate a batch's memory. Stored documents count only if the limit is an error."""
        size = len(batch) * row_bytes(self.stage.sorter)
        if batch.heap.is_stored and run.allow_disk_use:
            return size
        sample = self.needs.documents(batch.take(np.array([0, len(batch) // 2, -1])))
        return max(size, sizes_of(sample) * len(batch) // len(sample))

    def _prefetch(self, batch: Column) -> None:
        """Load the columns that later stages read.

        A sorted batch has rows from all input batches, which would all be loaded in a single step.
        """
        for stage in self.later:
            for path in sorted(stage.reads - {""}):
                _load(batch, path.split("."))
            if stage.reads_exhaustive:
                return


def _load(column: Column, parts: list[str]) -> None:
    """Load a path. Expressions may read any field of an array's elements, so sample those."""
    if ARRAY in column.kinds:
        column = column.elements()[1]
        if not parts and OBJECT in column.kinds:
            (sample,) = column.take(np.flatnonzero(column.tags == OBJECT)[:1]).values()
            for name in islice(sample, _PREFETCHED_FIELDS_MAX):
                column.field(name)
    if parts:
        _load(column.field(parts[0]), parts[1:])


STAGES: Final = {"$sort": Sort}
