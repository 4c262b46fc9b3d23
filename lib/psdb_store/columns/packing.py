"""The compact form in which a column is cached, and its extraction from documents."""

from __future__ import annotations

import enum
import sys
from collections.abc import Sequence
from typing import Final, Protocol

from msgspec import Struct

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pausable
from psdb_query.columnar.column import IN_DICTIONARY, IN_HEAP, INT, Column, Heap
from psdb_query.columnar.segments import Array, Ints, offsets_of, ranges, segment_sums


class Into(enum.Enum):
    """A path component that enters arrays."""

    ELEMENTS = enum.auto()
    LENGTHS = enum.auto()


type Path = tuple[str | Into, ...]
"""The identity of a column. Unlike in a query, entering an array is explicit."""


class Values(Protocol):
    """Values that are still encoded, such as `BsonValues`."""

    def field(self, name: str) -> Values: ...

    def elements(self) -> tuple[Ints, Values]: ...

    def scalars(self) -> Column: ...


_OVERHEAD_BYTES: Final = 600
_SMALL_DICTIONARY: Final = 1024
_SEPARATOR: Final = "\0"


class Packed(Struct, frozen=True):
    """A column with the narrowest integer types, and no references to documents.

    Attributes:
        tags, data: As in `Column`, without heap slots. If all rows are equal, they hold just one.
        size: The number of rows.
        strings: The dictionary, joined into one string unless an entry contains the separator.
        counts: The number of rows of each document, or None if each has one.
    """

    tags: Array
    data: Array
    size: int
    strings: str | Sequence[str]
    counts: Array | None

    @staticmethod
    def of(column: Column, counts: Ints | None) -> Packed:
        data = column.data * ~column.has(IN_HEAP) if column.kinds & IN_HEAP else column.data
        strings: str | Sequence[str] = _SEPARATOR.join(column.strings)
        if strings.count(_SEPARATOR) != len(column.strings) - 1:
            strings = column.strings
        tags = column.tags[:1].copy() if len(column.kinds) == 1 else column.tags
        data = _narrowed(data if data.any() else data[:1])
        return Packed(
            tags, data, len(column), strings, None if counts is None else _narrowed(counts)
        )

    @staticmethod
    def extract(documents: Values | Column, path: Path) -> Packed:
        """Read a column from encoded or decoded documents."""
        values, counts = documents, None
        for step in path:
            if isinstance(step, str):
                values = values.field(step)
                continue
            lengths, values = values.elements()
            if step is Into.LENGTHS:
                return Packed.of(Column.uniform(INT, lengths), counts)
            counts = lengths if counts is None else segment_sums(lengths, counts)
        return Packed.of(values if isinstance(values, Column) else values.scalars(), counts)

    @property
    def size_bytes(self) -> int:
        texts = [self.strings] if isinstance(self.strings, str) else self.strings
        arrays = [self.tags, self.data] + ([] if self.counts is None else [self.counts])
        return _OVERHEAD_BYTES + sum(map(sys.getsizeof, texts)) + sum(a.nbytes for a in arrays)

    def unpack(self, heap: Heap) -> Column:
        """Return the column. The heap slot of a nested value is its row number."""
        strings = self.strings.split(_SEPARATOR) if isinstance(self.strings, str) else self.strings
        data = np.empty(self.size, np.int64)
        data[:] = self.data
        if len(self.tags) == 1:
            column = Column.uniform(int(self.tags[0]), data, strings, heap)
        else:
            column = Column(self.tags, data, strings, heap)
        if column.kinds & IN_HEAP:
            np.copyto(data, np.arange(self.size), where=column.has(IN_HEAP))
        return column

    def spliced(self, more: Packed, documents: Ints) -> Packed:
        """Select documents from the concatenation of this column's and those of `more`."""
        both = Unpacked.concat([Unpacked.of(part) for part in (self, more)])
        column, counts = both.select(documents)
        # Updates must not fragment a column of few values.
        is_small = len(column.strings) <= _SMALL_DICTIONARY
        return Packed.of(column.deduplicated() if is_small else column, counts)


class Unpacked:
    """A column without its heap, from which documents can be selected. See `Packed.counts`."""

    def __init__(self, column: Column, counts: Array | None) -> None:
        self.column = column
        self.offsets = None if counts is None else offsets_of(counts.astype(np.int64))

    @staticmethod
    def of(packed: Packed) -> Unpacked:
        return Unpacked(packed.unpack(Heap()), packed.counts)

    @staticmethod
    def concat(parts: list[Unpacked]) -> Unpacked:
        counts = [np.diff(part.offsets) for part in parts if part.offsets is not None]
        column = Column.concat([part.column for part in parts])
        return Unpacked(column, np.concatenate(counts) if counts else None)

    def select(self, documents: Ints) -> tuple[Column, Ints | None]:
        """Return the rows of some documents, and their counts."""
        if self.offsets is None:
            return self.column.take(documents), None
        starts = self.offsets[documents]
        counts = self.offsets[documents + 1] - starts
        return self.column.take(ranges(starts, counts)), counts

    @pausable
    def take(self, documents: Ints) -> Packed:
        """Return the column of some documents, for immediate use instead of the cache."""
        column, counts = self.select(documents)
        column = column.deduplicated()
        strings = column.strings if column.kinds & IN_DICTIONARY else ()
        return Packed(column.tags, column.data, len(column), strings, counts)


def _narrowed(values: Ints) -> Array:
    low, high = int(values.min(initial=0)), int(values.max(initial=0))
    for bits in (8, 16, 32):
        if -(1 << bits - 1) <= low and high < 1 << bits - 1:
            return values.astype(f"int{bits}")
    return values
