"""Exact top-k search of the vectors of a snapshot, one slice of rows at a time."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array, joined
from psdb_query.search.segments.columns import VectorColumn
from psdb_query.search.segments.snapshot import Placed, SegmentSnapshot
from psdb_query.search.slices import pace_elements
from psdb_query.search.vector.similarity import Similarity

type Eligible = Callable[[Placed], Array]
"""Returns which documents of a column's level and segment may be returned."""

_BLOCK_ROWS: Final = 1 << 16
_EXACT_ELEMENTS: Final = 1 << 18
"""The size of one step of exact scoring, which is about ten times as slow as an estimate."""
_GATHER_FRACTION: Final = 0.25
"""Below this fraction of eligible rows, copying them is faster than multiplying the whole slice."""


class Scan:
    """One search of the columns that hold the vectors of a path."""

    def __init__(
        self,
        snapshot: SegmentSnapshot,
        columns: list[Placed],
        similarity: Similarity,
        eligible: Eligible,
    ) -> None:
        self._snapshot = snapshot
        self._columns = columns
        self._similarity = similarity
        self._eligible = eligible

    def nearest(self, limit: int) -> tuple[Array, Array]:
        """Return the keys and scores of the best `limit` documents."""
        keys, closeness = np.zeros(0, np.int64), np.zeros(0)
        floor = -np.inf
        for placed in self._columns:
            passes = self._eligible(placed)
            for docs, vectors, norms, rows in _slices(placed.column, passes):
                rows = self._candidates(vectors, norms, rows, limit, floor)
                pace(50 + vectors.size // 2048 + len(norms) // 64)
                if not len(rows):
                    continue
                closeness = np.append(closeness, self._measure(vectors, rows))
                keys = np.append(keys, self._keys(placed, docs[rows]))
                if len(keys) >= limit:
                    floor = np.partition(closeness, -limit)[-limit]
                if len(keys) > 2 * limit:
                    kept = np.lexsort((keys, -closeness))[:limit]
                    keys, closeness = keys[kept], closeness[kept]
        return _top(keys, self._similarity.scores(closeness), limit)

    def nearest_parents(self, limit: int, mode: str) -> tuple[Array, Array]:
        """Like `nearest` for documents with several rows, whose scores are combined by `mode`."""
        best_keys, best = np.zeros(0, np.int64), np.zeros(0)
        for placed in self._columns:
            passes = self._eligible(placed)
            keys, scores = [], []
            for docs, vectors, _, rows in _slices(placed.column, passes):
                scores.append(self._similarity.scores(self._measure(vectors, rows)))
                keys.append(self._keys(placed, docs[rows]))
            parents, combined = _by_document(joined(keys), joined(scores), mode)
            best_keys, best = _top(np.append(best_keys, parents), np.append(best, combined), limit)
            pace_elements(8 * len(placed.column.docs))
        return best_keys, best

    def _keys(self, placed: Placed, docs: Array) -> Array:
        return self._snapshot.keys(placed.level, placed.numbered(docs))

    def _candidates(
        self, vectors: Array, norms: Array, eligible: Array, limit: int, floor: float
    ) -> Array:
        """Return the eligible rows that may be among the best `limit` and reach `floor`."""
        if len(eligible) < _GATHER_FRACTION * len(norms):
            vectors, norms = vectors[eligible], norms[eligible]
        estimated = self._similarity.estimate(vectors, norms)
        if estimated is None:
            return eligible
        estimates, error = estimated
        if len(estimates) > len(eligible):
            estimates = estimates[eligible]
        chosen = np.flatnonzero(estimates >= np.float32(floor - error))
        if len(chosen) > limit:
            estimates = estimates[chosen]
            chosen = chosen[estimates >= np.partition(estimates, -limit)[-limit] - 2 * error]
        rows: Array = eligible[chosen]
        return rows

    def _measure(self, vectors: Array, rows: Array) -> Array:
        """Return the exact closeness of some rows."""
        closeness, step = np.zeros(len(rows)), max(16, _EXACT_ELEMENTS // vectors.shape[1])
        for start in range(0, len(rows), step):
            chosen = vectors[rows[start : start + step]]
            closeness[start : start + step] = self._similarity.closeness(chosen)
            pace_elements(chosen.size // 4)
        return closeness


def _slices(column: VectorColumn, passes: Array) -> Iterator[tuple[Array, Array, Array, Array]]:
    """Yield the documents, vectors, norms and eligible rows of each slice that has such a row."""
    all_docs, page_rows = column.docs.read(), column.vectors.page_rows
    for page in range(0, len(all_docs), page_rows):
        end = min(page + page_rows, len(all_docs))
        docs = all_docs[page:end]
        mask = passes.take(docs)
        if not mask.any():
            continue
        vectors, norms = column.vectors.read(page, end), column.norms.read(page, end)
        for start in range(0, len(docs), _BLOCK_ROWS):
            part = slice(start, start + _BLOCK_ROWS)
            if len(rows := mask[part].nonzero()[0]):
                yield docs[part], vectors[part], norms[part], rows


def _by_document(keys: Array, scores: Array, mode: str) -> tuple[Array, Array]:
    """Combine the scores of each document's rows with `max` or `avg`."""
    distinct, groups = np.unique(keys, return_inverse=True)
    if mode == "avg":
        return distinct, np.bincount(groups, scores) / np.bincount(groups)
    best = np.zeros(len(distinct))
    np.maximum.at(best, groups, scores)
    return distinct, best


def _top(keys: Array, scores: Array, limit: int) -> tuple[Array, Array]:
    """Round the scores to float32, and return the best. Ties go to the lower key."""
    rounded = np.minimum(scores, np.finfo(np.float32).max).astype(np.float32)
    if len(keys) > limit:
        kept = rounded >= np.partition(rounded, -limit)[-limit]
        keys, rounded = keys[kept], rounded[kept]
    best = np.lexsort((keys, -rounded))[:limit]
    return keys[best], rounded[best]
