"""The vectorized blocking sort. NumPy is imported only when the input is large."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.numpy_support import has_numpy
from psdb_query import columnar
from psdb_shardsvr.planning.stages.column_scan import ColumnScan
from psdb_shardsvr.planning.stages.combining import Sort
from psdb_shardsvr.planning.stages.scanning import Stage
from psdb_store import columns
from psdb_store.records.record import Record

_ROWS_MIN: Final = 512


class ColumnSort(Sort):
    """Sorts on columns: cached ones after a collection scan, and otherwise temporary ones.

    The sort must have no `$meta` key.
    """

    _vectorized = 0

    @cached_property
    def _steps(self) -> Iterator[bool] | None:
        """The remaining steps of a sort on cached columns, or None if row code is in charge."""
        scan = self._child
        return self._sort(scan) if isinstance(scan, ColumnScan) and scan.offers_batches else None

    def pull(self, want: int) -> list[Record]:
        if self._steps is not None:
            assert isinstance(self._child, ColumnScan)
            if self._child.is_resting(want) or next(self._steps, False):
                return []
            self._steps = None
        return super().pull(want)

    def _sort(self, scan: ColumnScan) -> Iterator[bool]:
        """Read and sort everything, or else make row code start again from the first record."""
        from psdb_base.numpy_import import np

        collection = self._collection.collection
        record_bytes = collection.data_size_bytes // max(collection.count, 1)
        keys, parts, fits = columnar.sorting.SortKeys(self._sorter, self._limit), [], True
        while fits and not scan.done:
            batch = scan.pull_batch()
            rows = columnar.fallback.attempt(keys.add, batch, self._env)
            parts.append(columns.reader.records_of(batch if rows is None else batch.take(rows)))
            held = min(keys.size, self._limit or keys.size)
            fits = rows is not None and held * record_bytes <= self._memory_bytes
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


class _Replay(Stage):
    """Returns records that were already read from a stage, and then that stage's other rows."""

    def __init__(self, records: list[Record], source: Stage) -> None:
        super().__init__()
        self._records = records
        self._source = source
        self._position = 0

    def pull(self, want: int) -> list[Any]:
        rows = self._records[self._position : self._position + want]
        self._position += len(rows)
        if not rows and not self._source.done:
            rows = self._source.pull(want)
        self.done = self._position == len(self._records) and self._source.done
        return rows
