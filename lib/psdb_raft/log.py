"""The Raft core's view of the log: the terms and approximate sizes of entries, not their data.

Terms never decrease along a log, so they are stored run-length encoded: a *run* is the `(first
index, term)` of consecutive entries with one term. Sparse cumulative byte counts give the
approximate size of any range.
"""

from __future__ import annotations

from bisect import bisect_right

from psdb_base.offset_index import OffsetIndex
from psdb_raft.values import START, Position

_MARK_BYTES = 64 * 1024


class LogTable:
    """The terms and sizes of the entries after `before`.

    Attributes:
        before: The position before the first retained entry.
        last_index: Index of the last entry.
    """

    def __init__(self, before: Position = START) -> None:
        self.restore(before)

    def restore(self, before: Position) -> None:
        """Reset to an empty log that starts after `before`."""
        self.before = before
        self.last_index = before.index
        self._firsts: list[int] = []
        self._terms: list[int] = []
        self._marks = OffsetIndex()
        self._marks.add(before.index, 0)
        self._bytes = 0

    @property
    def last_term(self) -> int:
        return self._terms[-1] if self._terms else self.before.term

    @property
    def last(self) -> Position:
        return Position(self.last_index, self.last_term)

    def term_at(self, index: int) -> int | None:
        """Return the term at `index`, which may be `before.index`; None if it is out of range."""
        if index == self.before.index:
            return self.before.term
        if not self.before.index < index <= self.last_index:
            return None
        return self._terms[bisect_right(self._firsts, index) - 1]

    def append(self, term: int, size_bytes: int = 0) -> None:
        self.extend(self.last_index + 1, ((self.last_index + 1, term),), size_bytes)

    def extend(self, last: int, runs: tuple[tuple[int, int], ...], size_bytes: int = 0) -> None:
        """Append the entries up to `last`, given as term runs."""
        assert runs, "no entries"
        assert runs[0][0] == self.last_index + 1, "a gap in the log"
        for first, term in runs:
            assert term >= self.last_term, f"term {term} after {self.last_term} at {first}"
            if not self._terms or term != self._terms[-1]:
                self._firsts.append(first)
                self._terms.append(term)
        self.last_index = last
        self._bytes += size_bytes
        if self._bytes - self._marks.offsets[-1] >= _MARK_BYTES:
            self._marks.add(last, self._bytes)

    def truncate_to(self, index: int) -> None:
        """Remove the entries after `index`."""
        assert self.before.index <= index <= self.last_index
        self._bytes = self._bytes_at(index)
        self.last_index = index
        while self._firsts and self._firsts[-1] > index:
            self._firsts.pop()
            self._terms.pop()
        self._marks.drop_above(index)

    def compact_to(self, index: int) -> None:
        """Discard the entries up to `index`."""
        term = self.term_at(index)
        if term is None or index <= self.before.index:
            return
        compacted_bytes = self._bytes_at(index)
        keep = bisect_right(self._firsts, index)
        if keep and (index < self.last_index):
            self._firsts, self._terms = self._firsts[keep - 1 :], self._terms[keep - 1 :]
            self._firsts[0] = max(self._firsts[0], index + 1)
            if len(self._firsts) > 1 and self._firsts[1] == index + 1:
                del self._firsts[0], self._terms[0]
        else:
            self._firsts, self._terms = [], []
        self._marks.begin_with(index, compacted_bytes)
        self.before = Position(index, term)

    def runs(self, first: int, last: int) -> tuple[tuple[int, int], ...]:
        """Return the term runs from `first` to `last`, inclusive."""
        if first > last:
            return ()
        assert self.before.index < first
        assert last <= self.last_index
        at = bisect_right(self._firsts, first) - 1
        found = [(first, self._terms[at])]
        for number in range(at + 1, len(self._firsts)):
            if self._firsts[number] > last:
                break
            found.append((self._firsts[number], self._terms[number]))
        return tuple(found)

    def first_difference(self, last: int, runs: tuple[tuple[int, int], ...]) -> int | None:
        """Return the first index up to `last` at which this log differs from `runs`, if any."""
        for number, (first, term) in enumerate(runs):
            end = runs[number + 1][0] - 1 if number + 1 < len(runs) else last
            index = first
            while index <= end:
                if self.term_at(index) != term:
                    return index
                index = min(end, self._run_end(index)) + 1
        return None

    def _run_end(self, index: int) -> int:
        at = bisect_right(self._firsts, index)
        return self._firsts[at] - 1 if at < len(self._firsts) else self.last_index

    def find_conflict(self, index: int, term: int) -> Position:
        """Return the last position at or before `index` whose term is at most `term`.

        A log that has `term` at `index` has no higher term before it, so it cannot match this log
        at any later position up to `index`.
        """
        index = min(index, self.last_index)
        while index > self.before.index:
            own_term = self.term_at(index)
            assert own_term is not None
            if own_term <= term:
                return Position(index, own_term)
            index = self._firsts[bisect_right(self._firsts, index) - 1] - 1
        return self.before

    def is_up_to_date(self, index: int, term: int) -> bool:
        """Return whether a log ending at (index, term) is at least as up-to-date (§5.4.1)."""
        return (term, index) >= (self.last_term, self.last_index)

    # -- sizes -------------------------------------------------------------------------------------

    def bytes_between(self, after: int, last: int) -> int:
        """Estimate the size of the entries in (after, last]."""
        return self._bytes_at(last) - self._bytes_at(after)

    def fit(self, after: int, entries: int, size_bytes: int) -> int:
        """Return the last index of the largest batch within both limits; at least one entry."""
        last = min(self.last_index, after + entries)
        low = after + 1
        if last <= low or self.bytes_between(after, last) <= size_bytes:
            return last
        while low < last:
            middle = (low + last + 1) // 2
            if self.bytes_between(after, middle) <= size_bytes:
                low = middle
            else:
                last = middle - 1
        return low

    def _bytes_at(self, index: int) -> int:
        """Estimate the cumulative size up to `index` by interpolating between marks."""
        if index >= self.last_index:
            return self._bytes
        indexes, offsets = self._marks.indexes, self._marks.offsets
        at = max(1, self._marks.count_to(index))
        low_index, low = indexes[at - 1], offsets[at - 1]
        high_index, high = (
            (indexes[at], offsets[at]) if at < len(indexes) else (self.last_index, self._bytes)
        )
        if high_index == low_index:
            return low
        return low + (high - low) * max(0, index - low_index) // (high_index - low_index)
