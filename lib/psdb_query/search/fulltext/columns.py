"""Append-only storage for the indexed values of one field.

Documents are numbered in the order in which they are indexed, and a number is never reused. A
deleted document stays in its columns until compaction copies the others into new ones. A reader
therefore needs only the set of live numbers to have a consistent snapshot.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING, Any, Final, Self, TypeAlias

from psdb_base.numpy_import import np
from psdb_query.search.fulltext.slices import BATCH, Meter, batched
from psdb_query.search.model import Steps

if TYPE_CHECKING:
    from numpy.typing import NDArray

Array: TypeAlias = "NDArray[Any]"

POSITION_BITS: Final = 32
POSITION_MASK: Final = (1 << POSITION_BITS) - 1
_VALUE_GAP: Final = 100
"""The positions skipped between the elements of an array, so that no phrase spans two."""

_ENTRY_BYTES: Final = 200
"""The approximate size of a dictionary entry with a short string and its postings."""


def view(values: array[Any]) -> Array:
    """Return the values without a copy. Do not keep the view: it prevents their growth."""
    return np.frombuffer(values, values.typecode)


def stored(values: Array, typecode: str = "q") -> array[Any]:
    return array(typecode, values.astype(typecode, copy=False).tobytes())


class Column:
    """The base class of columns.

    Attributes:
        docs: The document number of each entry, in ascending order.
    """

    def __init__(self) -> None:
        self.docs = array("q")

    @property
    def size_bytes(self) -> int:
        return 16 * len(self.docs)

    def compacted(self, numbers: Array, meter: Meter) -> Steps[Self]:
        """Return a copy with new document numbers, without the documents whose number is -1."""
        docs = numbers[view(self.docs)]
        copy = type(self)()
        copy.docs = stored(docs[docs >= 0])
        yield from self._copy_values(copy, docs >= 0, numbers, meter)
        if meter.scanned(len(docs)):
            yield
        return copy

    def _copy_values(self, copy: Self, kept: Array, numbers: Array, meter: Meter) -> Steps[None]:
        raise NotImplementedError


class TextColumn(Column):
    """An inverted index, with one entry per document.

    Attributes:
        postings: The ascending occurrences of each term: a document number and a position, packed
            into one integer. Phrases are then intersections of shifted postings.
        terms: The keys of `postings`, in a list that can be read while it grows.
        signatures: For a prefix of `terms`, the character sets that fuzzy matching has computed.
        lengths: The number of distinct positions in each document.
        totals: The number of tokens in each document.
    """

    def __init__(self) -> None:
        super().__init__()
        self.postings: dict[str, array[int]] = {}
        self.terms: list[str] = []
        self.signatures = array("Q")
        self.lengths = array("q")
        self.totals = array("q")
        self._origin = self._last = 0

    @property
    def size_bytes(self) -> int:
        return (
            24 * len(self.docs) + 8 * int(view(self.totals).sum()) + _ENTRY_BYTES * len(self.terms)
        )

    def begin_value(self, doc: int) -> None:
        if self.docs and self.docs[-1] == doc:
            self._origin = max(self._origin, self._last + 1) + _VALUE_GAP
            return
        self.docs.append(doc)
        self.lengths.append(0)
        self.totals.append(0)
        self._origin = doc << POSITION_BITS
        self._last = self._origin - 1

    def add(self, tokens: Iterable[tuple[int, str]]) -> int:
        """Add positions and terms to the current value, and return their number."""
        postings, origin, last = self.postings, self._origin, self._last
        total = length = 0
        for position, term in tokens:
            occurrence = origin + position
            found = postings.get(term)
            if found is None:
                found = postings[term] = array("q")
                self.terms.append(term)
            found.append(occurrence)
            total += 1
            if occurrence != last:
                last = occurrence
                length += 1
        self._last = last
        self.lengths[-1] += length
        self.totals[-1] += total
        return total

    def occurrences(self, terms: Iterable[str]) -> Array:
        """Return a copy of the concatenated postings of some terms."""
        postings = self.postings
        return np.frombuffer(b"".join(postings[term] for term in terms if term in postings), "q")

    def _copy_values(self, copy: Self, kept: Array, numbers: Array, meter: Meter) -> Steps[None]:
        copy.lengths = stored(view(self.lengths)[kept])
        copy.totals = stored(view(self.totals)[kept])
        for terms in batched(self.terms):
            old = self.occurrences(terms)
            docs = numbers[old >> POSITION_BITS]
            new = stored(((docs << POSITION_BITS) | (old & POSITION_MASK))[docs >= 0])
            bounds = [0, *accumulate(len(self.postings[term]) for term in terms)]
            new_bounds = np.concatenate(([0], np.cumsum(docs >= 0)))[bounds].tolist()
            for term, (start, end) in zip(terms, pairwise(new_bounds), strict=True):
                if start < end:
                    copy.postings[term] = new[start:end]
                    copy.terms.append(term)
            if meter.spent(len(terms)) | meter.scanned(len(old)):
                yield


class NumberColumn(Column):
    """Doubles, with one entry per value."""

    typecode = "d"

    def __init__(self) -> None:
        super().__init__()
        self.values: array[Any] = array(self.typecode)

    def add(self, doc: int, value: Any) -> None:
        self.docs.append(doc)
        self.values.append(value)

    def _copy_values(self, copy: Self, kept: Array, _: Array, __: Meter) -> Steps[None]:
        copy.values = stored(view(self.values)[kept], self.typecode)
        yield from ()


class IntegerColumn(NumberColumn):
    """64-bit integers or dates."""

    typecode = "q"


class KeywordColumn(IntegerColumn):
    """Hashable values. An entry holds the value's code, which is its index in `distinct`."""

    def __init__(self) -> None:
        super().__init__()
        self.distinct: list[Any] = []
        self.codes: dict[Any, int] = {}

    @property
    def size_bytes(self) -> int:
        return super().size_bytes + _ENTRY_BYTES * len(self.distinct)

    def add(self, doc: int, value: Any) -> None:
        super().add(doc, self._code(value))

    def _code(self, value: Any) -> int:
        code = self.codes.setdefault(value, len(self.distinct))
        if code == len(self.distinct):
            self.distinct.append(value)
        return code

    def _copy_values(self, copy: Self, kept: Array, _: Array, meter: Meter) -> Steps[None]:
        codes = view(self.values)[kept]
        for start in range(0, len(codes), BATCH):
            values = [self.distinct[code] for code in codes[start : start + BATCH].tolist()]
            copy.values.extend(map(copy._code, values))
            if meter.spent(len(values)):
                yield
