"""The columns of a segment: the indexed values of one field, and how they are merged.

In a merge, each source comes with `numbers`: the new number of each of its documents, or -1 for a
deleted one. The numbers ascend from one source to the next.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec import Struct

from psdb_base.numpy_import import np
from psdb_query.search.arrays import Array, boundaries, joined, narrowed, spread
from psdb_query.search.segments.paged import PagedArray, packed, paged
from psdb_query.search.segments.terms import (
    Dictionary,
    Terms,
    dictionary_of,
    merge_terms,
    shared_prefixes,
)
from psdb_query.search.slices import pace_elements

VECTOR_PAGE_BYTES: Final = 8 * 1024 * 1024
"""A scan multiplies one page at a time, so these pages are large."""
_PLACED_TERMS: Final = 65_536


class _Column(Struct, frozen=True, eq=False, array_like=True, tag=True):
    """The base class of columns. `docs` is the document of each entry, in ascending order."""

    docs: PagedArray


def _surviving(sources: list[tuple[_Column, Array]]) -> tuple[Array, list[Array]]:
    """Return the new documents of the remaining entries, and each source's mask of them."""
    docs = [numbers[column.docs.read()] for column, numbers in sources]
    masks = [some >= 0 for some in docs]
    return joined([some[kept] for some, kept in zip(docs, masks, strict=True)]), masks


def _kept(arrays: list[PagedArray], masks: list[Array]) -> Array:
    return joined([array.read()[kept] for array, kept in zip(arrays, masks, strict=True)])


class NumberColumn(_Column, frozen=True, eq=False):
    """Doubles or 64-bit integers, with one entry per value."""

    values: PagedArray

    @staticmethod
    def merge(sources: list[tuple[NumberColumn, Array]]) -> NumberColumn:
        docs, masks = _surviving([*sources])
        pace_elements(len(docs))
        return NumberColumn(packed(docs), paged(_kept([one.values for one, _ in sources], masks)))


class KeywordColumn(_Column, frozen=True, eq=False):
    """Byte strings, with one entry per value. `values` holds their ordinals in `dictionary`."""

    values: PagedArray
    dictionary: Dictionary

    @staticmethod
    def merge(sources: list[tuple[KeywordColumn, Array]]) -> KeywordColumn:
        docs, masks = _surviving([*sources])
        coded = [
            (column.dictionary.load(), column.values.read()[kept])
            for (column, _), kept in zip(sources, masks, strict=True)
        ]
        return keyword_column(docs, coded)


def keyword_column(docs: Array, coded: list[tuple[Terms, Array]]) -> KeywordColumn:
    """Build a column from consecutive groups of entries, each with its own terms and ordinals."""
    used = []
    for terms, codes in coded:
        used.append(np.zeros(len(terms), bool))
        used[-1][codes] = True
    merged, ordinals = merge_terms([terms for terms, _ in coded], used)
    values = joined([new[codes] for new, (_, codes) in zip(ordinals, coded, strict=True)])
    return KeywordColumn(packed(docs), packed(values), dictionary_of(merged))


class VectorColumn(_Column, frozen=True, eq=False):
    """Vectors of one element type, one per row, and their Euclidean norms."""

    vectors: PagedArray
    norms: PagedArray

    @staticmethod
    def merge(sources: list[tuple[VectorColumn, Array]]) -> VectorColumn:
        docs, masks = _surviving([*sources])
        vectors = _kept([one.vectors for one, _ in sources], masks)
        pace_elements(vectors.size // 4)
        norms = _kept([one.norms for one, _ in sources], masks)
        return VectorColumn(packed(docs), paged(vectors, VECTOR_PAGE_BYTES), paged(norms))


class Postings(Struct, frozen=True):
    """Occurrences of terms in memory, ordered by term, document and position.

    Attributes:
        counts: The number of occurrences of each term, which may be 0.
    """

    terms: Terms
    counts: Array
    docs: Array
    positions: Array | None


class TextColumn(_Column, frozen=True, eq=False):
    """An inverted index, with one entry per document.

    Attributes:
        lengths: The number of distinct positions in each document.
        totals: The number of tokens in each document.
        shared: See `shared_prefixes`.
        starts: For each term, the index of its first occurrence; and last, their number.
        occurrences: The document of each occurrence. Those of one term ascend.
        positions: The position of each occurrence, unless the field supports no phrases.
    """

    lengths: PagedArray
    totals: PagedArray
    dictionary: Dictionary
    shared: PagedArray
    starts: PagedArray
    occurrences: PagedArray
    positions: PagedArray | None

    def span(self, low: int, high: int) -> tuple[int, int]:
        """Return the range of the occurrences of a range of terms."""
        if high - low < self.starts.page_rows:
            starts = self.starts.read(low, high + 1)
            return starts.item(0), starts.item(-1)
        return self.starts.read(low, low + 1).item(), self.starts.read(high, high + 1).item()

    def _postings(self, numbers: Array) -> Postings:
        docs = numbers[self.occurrences.read()]
        kept = docs >= 0
        counts = np.add.reduceat(kept, self.starts.read()[:-1], dtype=np.int32)
        positions = None if self.positions is None else self.positions.read()[kept]
        return Postings(self.dictionary.load(), counts, narrowed(docs[kept]), positions)

    @staticmethod
    def merge(sources: list[tuple[TextColumn, Array]]) -> TextColumn:
        docs, masks = _surviving([*sources])
        lengths = _kept([one.lengths for one, _ in sources], masks)
        totals = _kept([one.totals for one, _ in sources], masks)
        groups = []
        for column, numbers in sources:
            groups.append(column._postings(numbers))  # noqa: SLF001
            pace_elements(len(column.occurrences))
        return text_column((docs, lengths, totals), groups)


def text_column(
    entries: tuple[Array, Array, Array],
    groups: list[Postings],
    count_work: Callable[[int], None] = pace_elements,
) -> TextColumn:
    """Build a column from its documents, lengths and totals, and from consecutive postings.

    Args:
        count_work: See `shared_prefixes`.
    """
    merged = groups[0]
    if len(groups) > 1 or not merged.counts.all():
        merged = _merge_postings(groups)
    shared = shared_prefixes(merged.terms, count_work)
    docs, lengths, totals = map(packed, entries)
    return TextColumn(
        docs,
        lengths,
        totals,
        dictionary_of(merged.terms),
        packed(shared),
        packed(boundaries(merged.counts)),
        packed(merged.docs),
        None if merged.positions is None else packed(merged.positions),
    )


def _merge_postings(groups: list[Postings]) -> Postings:
    """Copy each group's occurrences to their final places, as in a counting sort."""
    used = [group.counts > 0 for group in groups]
    terms, ordinals = merge_terms([group.terms for group in groups], used)
    counts = np.zeros(len(terms), np.int32)
    for group, new, mask in zip(groups, ordinals, used, strict=True):
        counts[new[mask]] += group.counts[mask]
        pace_elements(len(new))
    cursors = boundaries(counts)
    docs = np.empty(cursors[-1], np.result_type(*{group.docs.dtype for group in groups}))
    # Fields whose names contain a dot can share a column, although only one has positions.
    types = {group.positions.dtype for group in groups if group.positions is not None}
    positions = np.zeros(cursors[-1], np.result_type(*types)) if types else None
    for group, new, mask in zip(groups, ordinals, used, strict=True):
        placed = 0
        for start in range(0, len(new), _PLACED_TERMS):
            some = start + np.flatnonzero(mask[start : start + _PLACED_TERMS])
            places = spread(cursors[new[some]], group.counts[some])
            cursors[new[some]] += group.counts[some]
            docs[places] = group.docs[placed : placed + len(places)]
            if positions is not None and group.positions is not None:
                positions[places] = group.positions[placed : placed + len(places)]
            placed += len(places)
            pace_elements(len(places))
    return Postings(terms, counts, docs, positions)


class SparseColumn(Struct, frozen=True, array_like=True, tag=True, gc=False):
    """A column of very few values, which is converted to arrays only when a search reads it.

    Arrays have a fixed cost in time and memory. It would dominate in the segment of a single write,
    and under a dynamic mapping whose field names are data.

    Attributes:
        builder: The name of the class that builds the arrays.
        rows: Its entries in MessagePack. Each begins with the document.
    """

    builder: str
    rows: bytes


type Column = NumberColumn | KeywordColumn | TextColumn | VectorColumn | SparseColumn
