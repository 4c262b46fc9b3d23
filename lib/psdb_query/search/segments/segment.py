"""A segment, and the mask of its live documents."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import astuple

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array, joined
from psdb_query.search.segments.columns import Column, SparseColumn, TextColumn
from psdb_query.search.segments.paged import PagedArray, packed, paged

type Columns = dict[int, dict[str, dict[str, Column]]]
"""Columns by level, by path, and by kind, which is usually the name of a type."""

ROOT: Final = 0
"""The level of the root documents."""
_ARRAY_BYTES: Final = 150
_COLUMN_BYTES: Final = 400


class Nesting(Struct, frozen=True, array_like=True):
    """For each document of a level, its parent in `parent_level` and its root document."""

    parent_level: int
    parents: PagedArray
    roots: PagedArray


class Segment(Struct, eq=False, array_like=True):
    """An immutable group of indexed documents.

    Attributes:
        keys: The key of each root document.
        fingerprints: The hash of the part of each root document that was indexed.
        sorted_keys: The keys in ascending order.
        by_key: The document of each element of `sorted_keys`.
        key_range: The lowest and the highest key.
        size_bytes: Its estimated size.
        unpaged_bytes: The part of that which is always in memory.
    """

    keys: PagedArray
    fingerprints: PagedArray
    sorted_keys: PagedArray
    by_key: PagedArray
    key_range: tuple[int, int]
    nestings: dict[int, Nesting]
    columns: Columns
    size_bytes: int = 0
    unpaged_bytes: int = 0

    def contents(self) -> Iterator[PagedArray | SparseColumn]:
        pending: list[Any] = [self]
        while pending:
            value = pending.pop()
            if type(value) in (PagedArray, SparseColumn):
                pace(3)
                yield value
            elif type(value) is dict:
                pending += value.values()
            elif isinstance(value, Struct):
                pending += astuple(value)


def segment_of(
    keys: Array, fingerprints: Array, nestings: dict[int, Nesting], columns: Columns
) -> Segment:
    by_key = keys.argsort(kind="stable")
    ascending = keys[by_key]
    segment = Segment(
        packed(keys),
        paged(fingerprints),
        packed(ascending),
        packed(by_key),
        (ascending.item(0), ascending.item(-1)),
        nestings,
        columns,
    )
    for part in segment.contents():
        if isinstance(part, PagedArray):
            segment.size_bytes += part.size_bytes
            segment.unpaged_bytes += _ARRAY_BYTES
        else:
            segment.unpaged_bytes += _COLUMN_BYTES + len(part.rows)
    segment.size_bytes += segment.unpaged_bytes
    return segment


class SegmentView:
    """A segment and those of its documents that are live at one moment. It never changes.

    Attributes:
        count: The number of live root documents.
    """

    def __init__(self, segment: Segment, live: Array | None = None) -> None:
        self.segment = segment
        self._live = {ROOT: np.ones(len(segment.keys), bool) if live is None else live}
        self.count = int(np.count_nonzero(self._live[ROOT]))
        self.has_deletions = self.count < len(segment.keys)
        self._statistics: dict[TextColumn, tuple[int, int]] = {}

    @property
    def live_bytes(self) -> int:
        """The estimated size of the segment without its deleted documents."""
        return self.segment.size_bytes * self.count // len(self.segment.keys)

    def live(self, level: int = ROOT) -> Array:
        """Return a mask by document number."""
        if level not in self._live:
            nesting = self.segment.nestings.get(level)
            roots = joined([]) if nesting is None else nesting.roots.read()
            self._live[level] = self._live[ROOT][roots]
        return self._live[level]

    def find(self, keys: Array) -> tuple[Array, Array]:
        """Return the indexes of the keys that have a live document here, and those documents."""
        low, high = self.segment.key_range
        indexes = ((keys >= low) & (keys <= high)).nonzero()[0]
        if not len(indexes):
            return indexes, indexes
        ascending = self.segment.sorted_keys.read()
        sought = keys[indexes].astype(ascending.dtype)
        places = ascending.searchsorted(sought)
        docs = self.segment.by_key.read()[places]
        found = (ascending[places] == sought) & self._live[ROOT][docs]
        return indexes[found], docs[found]

    def without(self, keys: Array) -> SegmentView:
        _, docs = self.find(keys)
        if not len(docs):
            return self
        live = self._live[ROOT].copy()
        live[docs] = False
        return SegmentView(self.segment, live)

    def statistics(self, level: int, column: TextColumn) -> tuple[int, int]:
        """Return the number of documents that have a term in a column, and their total tokens."""
        if column not in self._statistics:
            totals = column.totals.read()
            if self.has_deletions:
                totals = totals[self.live(level).take(column.docs.read())]
            self._statistics[column] = int(np.count_nonzero(totals)), int(totals.sum())
        return self._statistics[column]
