"""A sparse index from log entry indexes to byte offsets. Each (index, offset) pair is a mark.

Marks are added while documents are being written, and they outlive those documents. Individual
objects would be scattered among the documents on the heap, and Python returns memory to the
operating system only in completely free 1 MiB arenas. The marks are therefore stored in two arrays.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right


class OffsetIndex:
    """Log entry indexes in ascending order, each with the number of bytes that precede it."""

    __slots__ = ("indexes", "offsets")

    def __init__(self) -> None:
        self.indexes, self.offsets = array("q"), array("q")

    def add(self, index: int, offset: int) -> None:
        """Append a mark."""
        self.indexes.append(index)
        self.offsets.append(offset)

    def count_to(self, index: int) -> int:
        """Count the marks at or before an entry."""
        return bisect_right(self.indexes, index)

    def drop_above(self, index: int) -> None:
        """Remove the marks after an entry."""
        count = self.count_to(index)
        del self.indexes[count:], self.offsets[count:]

    def begin_with(self, index: int, offset: int) -> None:
        """Replace all marks at or before an entry with one mark for that entry."""
        count = self.count_to(index)
        self.indexes[:count], self.offsets[:count] = array("q", [index]), array("q", [offset])
