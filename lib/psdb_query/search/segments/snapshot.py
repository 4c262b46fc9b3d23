"""A consistent view of an index, in which the documents of all segments have one numbering."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import accumulate, pairwise
from typing import Any

from msgspec import Struct

from psdb_base.numpy_import import np
from psdb_query.search.arrays import Array, joined
from psdb_query.search.segments.builders import arrays_of
from psdb_query.search.segments.segment import ROOT, SegmentView


class Placed(Struct, frozen=True):
    """A column of one segment. `base` is the snapshot's number for the segment's document 0."""

    column: Any
    view: SegmentView
    level: int
    base: int

    def numbered(self, docs: Array) -> Array:
        """Convert the segment's document numbers to those of the snapshot."""
        return np.add(docs, self.base, dtype=np.int64)

    def live(self, docs: Array) -> Array | slice:
        """Return the index that selects the live ones among documents of the segment."""
        return self.view.live(self.level).take(docs) if self.view.has_deletions else slice(None)

    def documents(self) -> Array:
        """Return the live document of each entry."""
        docs = self.column.docs.read()
        return self.numbered(docs[self.live(docs)])

    def entries(self, among: Array | None = None) -> tuple[Array, Array]:
        """Return the documents and values of the entries that are live, or in a mask."""
        docs = self.column.docs.read()
        kept = self.live(docs) if among is None else among[self.base :].take(docs)
        return self.numbered(docs[kept]), self.column.values.read()[kept]


class SegmentSnapshot:
    """The documents that were live at one moment. Searches share it until the next change.

    The document numbers that its methods take must be in ascending order.
    """

    def __init__(self, views: list[SegmentView]) -> None:
        self.views = views
        self._bases: dict[int, list[int]] = {}
        self._live: dict[int, Array] = {}

    def bases(self, level: int) -> list[int]:
        """Return the first document number of each segment, and then the number of documents."""
        if level not in self._bases:
            self._bases[level] = [0, *accumulate(len(view.live(level)) for view in self.views)]
        return self._bases[level]

    def live(self, level: int) -> Array:
        """Return a mask by document number."""
        if level not in self._live:
            masks = [view.live(level) for view in self.views]
            self._live[level] = joined(masks) if masks else np.zeros(0, bool)
        return self._live[level]

    def paths(self, level: int) -> list[str]:
        """Return the sorted paths that have a column."""
        return sorted(set().union(*(view.segment.columns.get(level, ()) for view in self.views)))

    def columns(self, level: int, path: str, kind: str | None = None) -> list[Placed]:
        """Return the columns of a path: those of one kind, or all."""
        found = []
        for view, base in zip(self.views, self.bases(level), strict=False):
            paths = view.segment.columns.get(level)
            if paths is None or (kinds := paths.get(path)) is None:
                continue
            if kind is None:
                found += [Placed(arrays_of(column), view, level, base) for column in kinds.values()]
            elif kind in kinds:
                found.append(Placed(arrays_of(kinds[kind]), view, level, base))
        return found

    def split(self, level: int, docs: Array) -> Iterator[tuple[int, slice]]:
        """Yield the index of each segment that has some of the documents, with their range."""
        cuts = docs.searchsorted(self.bases(level)).tolist()
        for at, (start, stop) in enumerate(pairwise(cuts)):
            if start < stop:
                yield at, slice(start, stop)

    def _gather(self, level: int, docs: Array, look_up: Callable[[int, Array], Array]) -> Array:
        """Apply a function of a segment's index and of its own document numbers."""
        found, bases = np.empty(len(docs), np.int64), self.bases(level)
        for at, part in self.split(level, docs):
            found[part] = look_up(at, docs[part] - bases[at])
        return found

    def keys(self, level: int, docs: Array) -> Array:
        """Return the keys of the root documents."""

        def look_up(at: int, own: Array) -> Array:
            segment = self.views[at].segment
            roots = own if level == ROOT else segment.nestings[level].roots.read()[own]
            return segment.keys.read()[roots]

        return self._gather(level, docs, look_up)

    def ordinals(self, level: int, docs: Array) -> Array:
        """Return the index of each document among those of its level in its root document."""

        def look_up(at: int, own: Array) -> Array:
            roots = self.views[at].segment.nestings[level].roots.read()
            return np.asarray(own - roots.searchsorted(roots[own]))

        return (
            np.zeros(len(docs), np.int64) if level == ROOT else self._gather(level, docs, look_up)
        )

    def ancestors(self, level: int, docs: Array, ancestor: int) -> Array:
        """Return the documents of an enclosing level that contain the given ones."""

        def look_up(at: int, own: Array) -> Array:
            current, nestings = level, self.views[at].segment.nestings
            while current != ancestor:
                own, current = nestings[current].parents.read()[own], nestings[current].parent_level
            return np.add(own, self.bases(ancestor)[at], dtype=np.int64)

        return docs if level == ancestor else self._gather(level, docs, look_up)
