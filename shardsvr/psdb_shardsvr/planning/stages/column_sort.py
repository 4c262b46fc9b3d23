"""The vectorized blocking sort. NumPy is imported only when the input is large."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents.values import Document
from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.pausing import pausable
from psdb_query import columnar
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages.column_scan import ColumnScan, gathering_reader
from psdb_shardsvr.planning.stages.combining import Sort
from psdb_shardsvr.planning.stages.scanning import Covered, Fetch, Stage
from psdb_store import columns
from psdb_store.records.record import Record

if TYPE_CHECKING:
    from psdb_query.columnar.column import Column

_ROWS_MIN: Final = 512
_STEP_ROWS: Final = 512
"""Smaller pulls from an index do not repay the fixed costs of a batch."""


class ColumnSort(Sort):
    """Sorts on columns: cached ones after a collection scan, and gathered ones after an index.

    The sort must have no `$meta` key.
    """

    def __init__(self, query: Query, *arguments: Any, bounded: bool) -> None:
        super().__init__(*arguments, bounded=bounded)
        self._query = query
        self._vectorized = self._want = 0
        self._steps: Iterator[bool] | None = None
        """The remaining steps of a sort on columns, or None if row code is in charge."""
        self._has_begun = False

    @pausable
    def pull(self, want: int) -> list[Record]:
        if not self._has_begun and isinstance(self._child, ColumnScan):
            self._steps = self._sort(_scanned(self._child)) if self._child.offers_batches else None
        self._want, self._has_begun = want, True
        if self._steps is None and want >= _STEP_ROWS and self._has_long_index_scan():
            self._steps = self._sort(self._gathered())
        if self._steps is not None:
            is_resting = isinstance(self._child, ColumnScan) and self._child.is_resting(want)
            if is_resting or next(self._steps, False):
                return []
            self._steps = None
        return super().pull(want)

    @pausable
    def _has_long_index_scan(self) -> bool:
        return (
            isinstance(self._child, (Covered, Fetch))
            and len(self._rows) >= _ROWS_MIN
            and not self._child.done
            and has_numpy()
        )

    @pausable
    def _gathered(self) -> Iterator[Column]:
        """Take the buffered rows over, and yield them and the child's other rows as batches."""
        child, rows = self._child, self._rows
        self._rows, self._held_bytes, self.total_bytes, self.works = [], 0, 0, 0
        reader = gathering_reader(self._query, child, reads_all=True)
        yield reader.gather(rows)
        while not child.done:
            if reader.takes_ids and (ids := child.pull_ids(self._want)) is not None:
                yield reader.gather_ids(ids) if ids else reader.batch_of([])
            else:
                rows = child.pull(self._want)
                yield reader.gather(rows) if rows else reader.batch_of([])

    @pausable
    def _sort(self, batches: Iterator[Column]) -> Iterator[bool]:
        """Read and sort everything, or else make row code start again from the first record."""
        from psdb_base.numpy_import import np

        collection, scan = self._collection.collection, self._child
        # An index may select records of any size, so theirs is measured.
        is_measured, held_bytes = not isinstance(scan, ColumnScan), 0
        record_bytes = collection.data_size_bytes // max(collection.count, 1)
        keys, parts, fits = columnar.sorting.SortKeys(self._sorter, self._limit), [], True
        while fits and (batch := next(batches, None)) is not None:
            rows = columnar.fallback.attempt(keys.add, batch, self._env)
            parts.append(columns.reader.records_of(batch if rows is None else batch.take(rows)))
            if is_measured:
                self._collection.warm(kept := parts[-1].tolist())
                held_bytes += sum([len(record.raw) for record in kept])
                record_bytes = held_bytes // max(keys.size, 1)
            else:
                held_bytes = min(keys.size, self._limit or keys.size) * record_bytes
            fits = rows is not None and held_bytes <= self._memory_bytes
            fits = fits and held_bytes + keys.text_bytes <= self._spill_bytes
            yield True
        records, order = (
            np.concatenate(parts),
            columnar.fallback.attempt(keys.order) if fits else None,
        )
        if order is None:
            self._child = _Replay(records.tolist(), scan)
            return
        ordered: list[Record] = []
        for rows in order:
            ordered += records[rows].tolist()
            yield True
        self._sorted, self._vectorized = ordered, scan.advanced
        self.works += scan.advanced
        self.total_bytes = scan.advanced * record_bytes

    @pausable
    def _ordered(self, rows: list[Record]) -> list[Record]:
        if len(rows) >= _ROWS_MIN and has_numpy():
            batch = columns.reader.ColumnReader(self._collection).batch_of(rows)
            order = columnar.fallback.attempt(
                columnar.sorting.order_of, self._sorter, batch, self._env
            )
            if order is not None:
                self._vectorized += len(rows)
                return list(map(rows.__getitem__, order.tolist()))
        return super()._ordered(rows)

    def counters(self) -> Document:
        extra = {"vectorizedDocs": self._vectorized} if self._vectorized else {}
        return super().counters() | extra


@pausable
def _scanned(scan: ColumnScan) -> Iterator[Column]:
    while not scan.done:
        yield scan.pull_batch()


class _Replay(Stage):
    """Returns records that were already read from a stage, and then that stage's other rows."""

    def __init__(self, records: list[Record], source: Stage) -> None:
        super().__init__()
        self._remaining = records[::-1]
        self._source = source

    def pull(self, want: int) -> list[Any]:
        rows = [self._remaining.pop() for _ in range(min(want, len(self._remaining)))]
        if not rows and not self._source.done:
            rows = self._source.pull(want)
        self.done = not self._remaining and self._source.done
        return rows
