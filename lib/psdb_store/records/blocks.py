"""Columnar blocks: records with adjacent ids, and the columns that collection scans filter on.

Looking up each record and extracting a field costs more than evaluating the filter, so scans cache
both as lists (see `scan_cache`). An insert or delete invalidates the block. An update only marks
the record, and the next scan refreshes its values.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from operator import attrgetter
from types import NoneType
from typing import Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.objectid import ObjectId

from psdb_base.values import Document, Missing
from psdb_query.filters.columns import Column, Columns, columns_of
from psdb_store.records.record import Record

BLOCK_BITS: Final = 8
DECODED_FACTOR: Final = 8
"""Approximate memory use of a decoded document, as a multiple of its BSON size."""
_CHANGES_MAX: Final = 1 << BLOCK_BITS
"""Updates after which a block is rebuilt, since each can grow it and widen its column types."""
_RID: Final = attrgetter("rid")
_COLUMN_BYTES: Final = 500
_SLOT_BYTES: Final = 16
_VALUE_BYTES: Final = {
    DatetimeMS: 80,
    Int64: 128,
    Missing: 0,
    NoneType: 0,
    ObjectId: 96,
    bool: 0,
    float: 32,
    int: 32,
    str: 64,
}
"""Approximate memory use of a value of each type, excluding the characters of a string."""


class Block:
    """The latest versions of the records in one range of record ids.

    Attributes:
        columns: Field values by path. Valid only after `refresh` has returned True.
        size_bytes: Estimated memory use.
    """

    __slots__ = ("_changed", "_changes", "columns", "records", "size_bytes")

    def __init__(self, records: list[Record]) -> None:
        self.records = records
        self.columns: Columns = {}
        self.size_bytes = _SLOT_BYTES * len(records)
        self._changed: list[int] = []
        self._changes = 0

    def positions_after(self, rid: int) -> range:
        """Return the positions of the records whose id is greater than `rid`."""
        records = self.records
        from_start = not records or records[0].rid > rid
        return range(0 if from_start else bisect_right(records, rid, key=_RID), len(records))

    def add_columns(self, documents: list[Document], paths: frozenset[str]) -> None:
        """Build the columns that are missing for `paths`."""
        added = columns_of(documents, paths.difference(self.columns))
        self.size_bytes += sum([_bytes_of(column, self.records) for column in added.values()])
        self.columns |= added

    def replace(self, record: Record) -> bool:
        """Store a new version of a record; return False if the block should be discarded."""
        position = bisect_left(self.records, record.rid, key=_RID)
        self.records[position] = record
        self._changed.append(position)
        self._changes += 1
        return self._changes < _CHANGES_MAX

    def refresh(self) -> bool:
        """Refresh the columns of updated records; return False if they must be rebuilt."""
        if not self._changed:
            return True
        positions, self._changed = sorted(set(self._changed)), []
        records = [self.records[position] for position in positions]
        newer = columns_of([record.peek() for record in records], self.columns)
        self.size_bytes += sum(
            [_bytes_of(column, records) - _COLUMN_BYTES for column in newer.values()]
        )
        return all(self.columns[path].patch(positions, column) for path, column in newer.items())


def _bytes_of(column: Column, records: list[Record]) -> int:
    if not column.kinds <= _VALUE_BYTES.keys():
        return _COLUMN_BYTES + DECODED_FACTOR * sum([len(record.raw) for record in records])
    texts = [value for value in column.values if type(value) is str] if str in column.kinds else ()
    value_bytes = _SLOT_BYTES + max(map(_VALUE_BYTES.__getitem__, column.kinds), default=0)
    return _COLUMN_BYTES + value_bytes * len(column.values) + sum(map(len, texts))
