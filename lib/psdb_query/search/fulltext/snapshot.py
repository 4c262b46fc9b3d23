"""A consistent view of an index, which later writes do not change."""

from __future__ import annotations

from array import array

from psdb_base.numpy_import import np
from psdb_query.search.fulltext.columns import Array, TextColumn, view
from psdb_query.search.fulltext.levels import Level


class Snapshot:
    """The documents that were live at one moment. Searches share it until the next write."""

    def __init__(self, root: Level, keys: array[int], live: Array) -> None:
        self.root = root
        self._keys = keys
        self._live = {root: np.append(live, False)}
        self._statistics: dict[TextColumn, tuple[int, int]] = {}

    def live(self, level: Level) -> Array:
        """Return a mask by document number. Its last element, False, stands for all later ones."""
        if level not in self._live:
            self._live[level] = np.append(self.are_live(self.root, view(level.roots)), False)
        return self._live[level]

    def are_live(self, level: Level, docs: Array) -> Array:
        return self.live(level).take(docs, mode="clip")

    def keys(self, level: Level, docs: Array) -> Array:
        """Return the keys of the root documents."""
        return view(self._keys)[view(level.roots)[docs]]

    def statistics(self, level: Level, column: TextColumn) -> tuple[int, int]:
        """Return the number of documents that have a term in a column, and their total tokens."""
        if column not in self._statistics:
            totals = view(column.totals)[self.are_live(level, view(column.docs))]
            self._statistics[column] = int(np.count_nonzero(totals)), int(totals.sum())
        return self._statistics[column]
