"""Marks in a log: for some entries, how many bytes lie before them.

They are made one by one while documents come in, and outlive those. As objects of their own they
would lie scattered among the documents' objects, and Python returns its memory to the system by
whole megabytes in which nothing lives: so they are numbers in two arrays.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right


class Marks:
    """Indexes of entries, ascending, and their offsets."""

    __slots__ = ("indexes", "offsets")

    def __init__(self) -> None:
        self.indexes, self.offsets = array("q"), array("q")

    def add(self, index: int, offset: int) -> None:
        """Put one behind the last."""
        self.indexes.append(index)
        self.offsets.append(offset)

    def count_to(self, index: int) -> int:
        """Count those at or before an entry."""
        return bisect_right(self.indexes, index)

    def drop_above(self, index: int) -> None:
        """Forget those behind an entry."""
        count = self.count_to(index)
        del self.indexes[count:], self.offsets[count:]

    def begin_with(self, index: int, offset: int) -> None:
        """Put one in the place of all at or before its entry."""
        count = self.count_to(index)
        self.indexes[:count], self.offsets[:count] = array("q", [index]), array("q", [offset])
