"""Exact top-k search of a matrix, in slices between which other tasks may change it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, TypeAlias

from psdb_base.numpy_import import np
from psdb_query.search.model import Steps
from psdb_query.search.vector.blocks import power_of_two_within
from psdb_query.search.vector.matrix import HOLE, Matrix
from psdb_query.search.vector.similarity import Similarity
from psdb_query.search.vector.values import Array

Mask: TypeAlias = Callable[[slice], Array]
"""Returns which rows of a slice may be returned."""

_SLICE_ROWS: Final = 1 << 16
_MASK_COST_MAX: Final = 128
"""Beyond this, the fixed cost of each condition would outweigh the gain of shorter slices."""
_EXACT_ELEMENTS: Final = 1 << 18
"""The size of one step of exact scoring, which is about ten times as slow as an estimate."""
_GATHER_FRACTION: Final = 0.25
"""Below this fraction of eligible rows, copying them is faster than multiplying the whole slice."""


class Scan:
    """One search of a matrix.

    Args:
        masks: A row is eligible if it passes all of these.
        mask_cost: The number of conditions that they evaluate per row.
    """

    def __init__(
        self, matrix: Matrix, similarity: Similarity, masks: list[Mask], mask_cost: int
    ) -> None:
        self._matrix = matrix
        self._similarity = similarity
        self._masks = masks
        # Powers of two divide the size of a block, so that no slice spans two blocks.
        rows = power_of_two_within(_SLICE_ROWS // min(1 + mask_cost, _MASK_COST_MAX))
        self._slice_rows = min(rows, matrix.vectors.block_rows)
        self._exact_rows = power_of_two_within(max(16, _EXACT_ELEMENTS // matrix.vectors.width))

    def nearest(self, limit: int) -> Steps[tuple[Array, Array]]:
        """Return the keys and scores of the best `limit` documents, each by its best row."""
        keys, closeness = np.zeros(0, np.int64), np.zeros(0)
        floor = -np.inf
        with self._matrix.scanning():
            for number, rows in enumerate(self._slices(self._slice_rows)):
                if number:
                    yield
                candidates = self._candidates(rows, limit, floor)
                if not len(candidates):
                    continue
                more_keys, more = yield from self._measure(candidates, rows)
                keys, closeness = np.append(keys, more_keys), np.append(closeness, more)
                if len(keys) >= limit:
                    floor = np.partition(closeness, -limit)[-limit]
                if len(keys) > 2 * limit:
                    kept = np.lexsort((keys, -closeness))[:limit]
                    keys, closeness = keys[kept], closeness[kept]
        return _top(*_by_document(keys, self._similarity.scores(closeness), "max"), limit)

    def nearest_parents(self, limit: int, mode: str) -> Steps[tuple[Array, Array]]:
        """Like `nearest` for documents with several rows, whose scores are combined by `mode`."""
        keys, scores = [np.zeros(0, np.int64)], [np.zeros(0)]
        with self._matrix.scanning():
            for rows in self._slices(min(self._slice_rows, self._exact_rows)):
                found, closeness = yield from self._measure(self._eligible(rows), rows)
                keys.append(found)
                scores.append(self._similarity.scores(closeness))
                yield
        return _top(*_by_document(np.concatenate(keys), np.concatenate(scores), mode), limit)

    def _slices(self, size: int) -> Iterator[slice]:
        length = self._matrix.length
        return (slice(start, min(start + size, length)) for start in range(0, length, size))

    def _eligible(self, rows: slice) -> Array:
        """Return the offsets of the eligible rows within a slice."""
        mask = self._matrix.keys[rows] != HOLE
        for passes in self._masks:
            mask &= passes(rows)
        return np.flatnonzero(mask)

    def _candidates(self, rows: slice, limit: int, floor: float) -> Array:
        """Return the offsets of the rows that may be among the best `limit` and reach `floor`."""
        vectors, norms = self._matrix.vectors.view(rows), self._matrix.norms[rows]
        eligible = self._eligible(rows)
        if not len(eligible):
            return eligible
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
        offsets: Array = eligible[chosen]
        return offsets

    def _measure(self, offsets: Array, rows: slice) -> Steps[tuple[Array, Array]]:
        """Return the keys and the exact closeness of some rows of a slice."""
        matrix, positions = self._matrix, offsets + rows.start
        keys, closeness = matrix.keys[positions], np.zeros(len(positions))
        for start in range(0, len(positions), self._exact_rows):
            if start:
                yield
            part = slice(start, start + self._exact_rows)
            closeness[part] = self._similarity.closeness(matrix.vectors.view(rows)[offsets[part]])
        unchanged = matrix.keys[positions] == keys  # another document may have taken a row
        return keys[unchanged], closeness[unchanged]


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
