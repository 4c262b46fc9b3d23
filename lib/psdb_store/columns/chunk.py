"""Chunks: immutable runs of records that share cached columns with their other versions.

Every version of a record in a chunk has a stamp, and a cached column remembers the stamps of the
rows that it was built from. A write therefore invalidates nothing. A reader of any version of the
chunk reuses the rows whose stamps match, and extracts only the others.
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pausable
from psdb_query.columnar.segments import Array, Ints
from psdb_store.columns.budget import COLUMN_BUDGET
from psdb_store.columns.packing import Packed, Path
from psdb_store.pages.tables import PagedRecords, PinnedRecords
from psdb_store.records.record import Record

_UNSTAMPED: Final = 0
"""The stamp of a version that only one reader sees. It matches no cached row."""


class CachedColumns:
    """The columns of all versions of a chunk, each with the stamps of its documents."""

    def __init__(self) -> None:
        self._columns: dict[Path, tuple[Packed, Array]] = {}
        self.size_bytes = 0

    def get(self, path: Path) -> tuple[Packed, Array] | None:
        return self._columns.get(path)

    def put(self, path: Path, packed: Packed, stamps: Array, horizon: int) -> None:
        """Cache a column if the budget allows it; see `ColumnCache.begin_use`."""
        self.discard(path)
        size = packed.size_bytes + stamps.nbytes
        if COLUMN_BUDGET.admit(size, horizon):
            self._columns[path] = (packed, stamps)
            self.size_bytes += size

    def discard(self, path: Path) -> None:
        if path in self._columns:
            packed, stamps = self._columns.pop(path)
            size = packed.size_bytes + stamps.nbytes
            self.size_bytes -= size
            COLUMN_BUDGET.used_bytes -= size


class PagedRows:
    """Stands in for the array of a chunk's records, which are loaded only when it is indexed."""

    def __init__(self, pinned: PinnedRecords, rids: Ints) -> None:
        self._pinned, self._rids = pinned, rids

    def __getitem__(self, rows: Ints | slice) -> Array:
        records = self._pinned.get_all(self._rids[rows].tolist())
        return np.fromiter(records, object, len(records))

    @pausable
    def cold_raws(self, *, keeps: bool) -> tuple[list[bytes], list[int]] | None:
        span = self._pinned.rids  # a range is cheaper to look up in the directory
        rids = span if type(span) is range and len(span) == len(self._rids) else self._rids.tolist()
        return self._pinned.cold_raws(rids, keeps=keeps)


class Chunk:
    """Records in natural order.

    Attributes:
        records: The records, as an array of objects. The cache holds none for a paged collection,
            whose readers use `pinned`.
        rids, stamps: Their ids and their stamps.
        columns: The cached columns.
        is_latest: Whether this is the version that the cache holds, and may cache columns for.
    """

    __slots__ = ("columns", "is_latest", "records", "rids", "stamps")

    def __init__(self, records: Any, rids: Ints, stamps: Array, columns: CachedColumns) -> None:
        self.records = records
        self.rids = rids
        self.stamps = stamps
        self.columns = columns
        self.is_latest = False

    @staticmethod
    def of(records: list[Record], first_stamp: int | None = None) -> Chunk:
        """Return a chunk without columns. Its records are stamped if `first_stamp` is given."""
        chunk = Chunk.of_ids([record.rid for record in records], first_stamp)
        chunk.records = np.fromiter(records, object, len(records))
        return chunk

    @staticmethod
    def of_ids(rids: list[int], first_stamp: int | None) -> Chunk:
        """Like `of`, for a chunk that does not hold its records."""
        if first_stamp is None:
            stamps = np.full(len(rids), _UNSTAMPED, np.uint16)
        else:
            stamps = np.arange(first_stamp, first_stamp + len(rids), dtype=np.uint16)
        return Chunk(None, np.array(rids, np.int64), stamps, CachedColumns())

    def pinned(self, records: PagedRecords) -> Chunk:
        """Return the same version with access to its records. It must be up to date."""
        first, last = (int(self.rids[0]), int(self.rids[-1])) if len(self) else (0, 0)
        rows = PagedRows(records.pin(range(first, last + 1)), self.rids)
        chunk = Chunk(rows, self.rids, self.stamps, self.columns)
        chunk.is_latest = True
        return chunk

    def __len__(self) -> int:
        return len(self.rids)

    @property
    def size_bytes(self) -> int:
        references = 0 if self.records is None else self.rids.nbytes
        return references + self.rids.nbytes + self.stamps.nbytes + self.columns.size_bytes

    def revised(self, removed: list[int], added: Chunk) -> Chunk:
        """Return a version without the records that have the ids `removed`, and with `added`."""
        kept = np.flatnonzero(~np.isin(self.rids, removed))
        rids = np.concatenate((self.rids, added.rids))
        rows = np.concatenate((kept, np.arange(len(self), len(rids))))
        rows = rows[np.argsort(rids[rows], kind="stable")]
        records = None
        if added.records is not None:
            records = np.concatenate((self.records[:], added.records))[rows]
        stamps = np.concatenate((self.stamps, added.stamps))[rows]
        return Chunk(records, rids[rows], stamps, self.columns)

    def rows_in(self, stamps: Array) -> Ints:
        """Return each record's row in the version with these stamps, or -1 if it has none."""
        rows = np.full(max(stamps.max(initial=0), self.stamps.max(initial=0)) + 1, -1)
        rows[stamps] = np.arange(len(stamps))
        return rows[self.stamps]
