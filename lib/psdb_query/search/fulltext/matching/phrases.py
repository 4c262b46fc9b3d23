"""The occurrences of a phrase among the positions of its terms in one document.

`windows` defines them. `_Walks` takes the same steps in many documents at once, on arrays, and
leaves the few longest walks to `windows`.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import accumulate
from typing import Final

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array, distinct
from psdb_query.search.fulltext.matching.postings import POSITION_BITS, POSITION_MASK

_FEW_DOCUMENTS: Final = 16
"""For so few, a step on arrays takes longer than one in each document."""
_SLOT_BITS: Final = 5
_TOGETHER_TERMS_MAX: Final = 1 << _SLOT_BITS
_INFINITY: Final = 2**63 - 1


def windows(positions: list[list[int]], offsets: list[int]) -> Iterator[tuple[int, list[int]]]:
    """Yield each locally closest arrangement of the terms: the moves it needs, and its positions.

    Args:
        positions: The ascending positions of each term in the document. None may be empty.
        offsets: The position of each term in the phrase.
    """
    cursors = [0] * len(positions)
    current = [listed[0] for listed in positions]

    def advance(slot: int) -> bool:
        cursors[slot] += 1
        if cursors[slot] == len(positions[slot]):
            return False
        current[slot] = positions[slot][cursors[slot]]
        return True

    def separate() -> bool:
        """Give each repetition of a term in the phrase its own position in the document."""
        taken = set()
        for slot in range(len(current)):
            while current[slot] in taken:
                if not advance(slot):
                    return False
            taken.add(current[slot])
        return True

    def origins() -> list[int]:
        return [at - offset for at, offset in zip(current, offsets, strict=True)]

    more = separate()
    while more:
        starts = origins()
        first = starts.index(min(starts))
        second = min((start for slot, start in enumerate(starts) if slot != first), default=-1)
        best = max(starts) - starts[first], list(current)
        # The window shrinks for as long as its first term can advance and remain the first.
        while (more := advance(first) and separate()) and (starts := origins())[first] <= second:
            best = min(best, (max(starts) - starts[first], list(current)))
            pace(4 * len(offsets))
        pace(4 * len(offsets))
        yield best


class _Walks:
    """The state of `windows` in many documents. Each has a column, and each term a row."""

    def __init__(self, occurrences: list[Array], offsets: list[int], docs: Array) -> None:
        self._all = np.concatenate([*occurrences, [-1]])
        self._offsets = np.array(offsets)[:, None]
        self._may_collide = len(distinct(np.sort(self._all, kind="stable"))) < len(self._all)
        bases = accumulate(map(len, occurrences), initial=0)
        ranges = [
            base + found.searchsorted([docs << POSITION_BITS, (docs + 1) << POSITION_BITS])
            for base, found in zip(bases, occurrences, strict=False)
        ]
        self._cursors, self._ends = np.stack(ranges, axis=1)
        self.indexes = np.arange(len(docs))
        self._retain(self._separate())

    def _retain(self, kept: Array) -> None:
        columns = kept.nonzero()[0]
        self.indexes = self.indexes[columns]
        self._cursors = self._cursors.take(columns, axis=1)
        self._ends = self._ends.take(columns, axis=1)

    def _separate(self) -> Array:
        """Give each term its own position, and return where every term has one left."""
        more = (self._cursors < self._ends).all(axis=0)
        for slot in range(1, len(self._cursors)) if self._may_collide else ():
            earlier, cursors = self._all.take(self._cursors[:slot]), self._cursors[slot]
            while (taken := more & (earlier == self._all.take(cursors)).any(axis=0)).any():
                cursors += taken
                more &= cursors < self._ends[slot]
        return np.asarray(more)

    def steps(self) -> Iterator[tuple[Array, Array]]:
        """Advance every walk by one position. Yield the windows that end: indexes and moves."""
        slots = np.arange(len(self._cursors))[:, None]
        starts = self._all.take(self._cursors) - self._offsets
        first = second = best = np.zeros(len(self.indexes), np.int64)
        ends = np.ones(len(self.indexes), bool)
        while True:
            # Beside the lowest start, the low bits select the first term that has it.
            lowest = (((starts - starts[0]) << _SLOT_BITS) | slots).min(axis=0)
            first = np.where(ends, lowest & ((1 << _SLOT_BITS) - 1), first)
            is_first = slots == first
            second = np.where(ends, np.where(is_first, _INFINITY, starts).min(axis=0), second)
            moves = starts.max(axis=0) - (starts * is_first).sum(axis=0)
            best = np.where(ends, moves, np.minimum(best, moves))
            self._cursors += is_first
            more = self._separate()
            starts = self._all.take(self._cursors) - self._offsets
            ends = ~more | ((starts * is_first).sum(axis=0) > second)
            window = self.indexes[ends], best[ends]
            kept = more.nonzero()[0]
            self._retain(more)
            starts = starts.take(kept, axis=1)
            first, second, best, ends = first[kept], second[kept], best[kept], ends[kept]
            yield window


def _near_documents(occurrences: list[Array], offsets: list[int], slop: int) -> Array:
    """Return the documents in which every term comes close enough to the rarest one."""
    rarest = min(range(len(offsets)), key=lambda slot: len(occurrences[slot]))
    anchors = occurrences[rarest]
    for slot, found in enumerate(occurrences):
        if slot != rarest:
            doc_starts = anchors & ~POSITION_MASK
            expected = anchors + (offsets[slot] - offsets[rarest])
            low = np.maximum(expected - slop, doc_starts)
            nearest = found.take(found.searchsorted(low), mode="clip")
            high = np.minimum(expected + slop, doc_starts + POSITION_MASK)
            anchors = anchors[(nearest >= low) & (nearest <= high)]
    return distinct(anchors >> POSITION_BITS)


def sloppy_counts(occurrences: list[Array], offsets: list[int], slop: int) -> tuple[Array, Array]:
    """Return the documents that contain a phrase, and its occurrences weighted by closeness.

    Args:
        occurrences: Those of each term, in ascending order. None may be empty.
    """
    docs = _near_documents(occurrences, offsets, slop)
    counts = np.zeros(len(docs))
    unfinished = np.arange(len(docs))
    if len(docs) > _FEW_DOCUMENTS and len(offsets) <= _TOGETHER_TERMS_MAX:
        walks = _Walks(occurrences, offsets, docs)
        for indexes, needed in walks.steps():
            counts[indexes] += (needed <= slop) / (1 + needed)
            pace(100 + len(walks.indexes) * len(offsets) // 8)
            if len(walks.indexes) <= _FEW_DOCUMENTS:
                break
        unfinished = walks.indexes
    bounds = (docs[unfinished, None] + [0, 1]) << POSITION_BITS
    ranges = [found.searchsorted(bounds) for found in occurrences]
    for at, index in enumerate(unfinished.tolist()):
        positions = [
            found[slice(*listed[at])].tolist()
            for found, listed in zip(occurrences, ranges, strict=True)
        ]
        count = 0.0
        for moves, _ in windows(positions, offsets):
            if moves <= slop:
                count += 1 / (1 + moves)
        counts[index] = count
        pace(len(offsets))
    return docs[counts > 0], counts[counts > 0]
