"""Vectorized `$sort`, which orders row numbers and leaves the documents encoded."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from psdb_base.numpy_import import np
from psdb_query.columnar.column import ARRAY, OBJECT, Column, batch_of
from psdb_query.columnar.fallback import attempt
from psdb_query.columnar.segments import Ints
from psdb_query.columnar.sorting import SortKeys, can_sort, row_bytes
from psdb_query.columnar.stages.model import Batches, ColumnStage, Needs, stream_of
from psdb_query.sizes import sizes_of
from psdb_query.stages.model import Run
from psdb_query.stages.pipeline import named_paths
from psdb_query.stages.sort import SortStage

_FEW_ROWS: Final = 256
"""Up to this limit, the results are decoded, so that later stages load no further columns."""
_BATCH_BYTES: Final = 8 * 1024 * 1024
_PREFETCHED_FIELDS_MAX: Final = 16


class Sort(ColumnStage[SortStage]):
    """Sorts in memory. At the memory limit, row code takes over, and spills or fails."""

    _document_bytes = 1

    @property
    def is_supported(self) -> bool:
        return can_sort(self.stage.sorter) and not self.stage.sets_metadata

    async def run(self, source: Batches, run: Run) -> Batches:
        batches: list[Column] = []
        order = await self._sort(source, batches, run)
        if order is None:
            async for batch in self.fall_back(stream_of(batches, source), run):
                yield batch
            return
        documents = Column.concat(batches) if batches else batch_of([])
        step, needs = 1 + _BATCH_BYTES // self._document_bytes, Needs.of(self.later)
        for rows in order:
            await run.ports.yield_point()
            for start in range(0, len(rows), step):
                result = documents.take(rows[start : start + step])
                yield batch_of(needs.documents(result)) if self._keeps_few else result

    @property
    def _keeps_few(self) -> bool:
        return self.stage.limit is not None and self.stage.limit <= _FEW_ROWS

    async def _sort(self, source: Batches, kept: list[Column], run: Run) -> Iterator[Ints] | None:
        """Read the input into `kept` and return its order. None means that row code must go on."""
        keys, size_bytes, read = SortKeys(self.stage.sorter, self.stage.limit), 0.0, 0
        paths = named_paths(self.later)
        async for batch in source:
            if kept:  # not earlier, because `combined` looks at what its first batch has loaded
                kept[-1].heap.release(paths)
            await run.ports.yield_point(len(batch))
            read += len(batch)
            rows = attempt(keys.add, batch, run.env)
            if rows is None:
                kept.append(batch)
                return None
            if len(rows):
                kept.append(batch.take(rows))
                size_bytes += len(rows) * self._memory_per_row(kept[-1], run)
                if run.is_memory_scarce and not batch.heap.is_stored:
                    kept[-1], retained_bytes = self._measured(kept[-1], run)
                    size_bytes += retained_bytes
                if size_bytes + run.is_memory_scarce * keys.text_bytes > run.sort_buffer_bytes:
                    return None
                if not self._keeps_few:
                    attempt(self._prefetch, kept[-1])
        order = attempt(keys.order)
        self.vectorized_rows += 0 if order is None else read
        return order

    def _measured(self, batch: Column, run: Run) -> tuple[Column, float]:
        """Return computed rows with their memory, which includes all that they were computed from.

        The few rows of a top-k sort are decoded, which releases the rest.
        """
        if not self._keeps_few or len(batch) * self._document_bytes > run.sort_buffer_bytes:
            return batch, batch.retained_bytes()
        documents = self.needs.documents(batch)
        return batch_of(documents), run.size_of(documents)

    def _memory_per_row(self, batch: Column, run: Run) -> int:
        """Estimate it from a sample. Stored documents count only if the limit is an error."""
        sample = self.needs.documents(batch.take(np.array([0, len(batch) // 2, -1])))
        document_bytes = sizes_of(sample) // len(sample)
        self._document_bytes = max(self._document_bytes, document_bytes)
        is_free = batch.heap.is_stored and run.allow_disk_use
        return max(row_bytes(self.stage.sorter), 0 if is_free else document_bytes)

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
