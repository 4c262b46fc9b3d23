"""The live occurrences of terms in one field, across the segments of a snapshot."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array, joined, spread
from psdb_query.search.fulltext.matching.fuzzy import Fuzzy, similar_terms
from psdb_query.search.fulltext.matching.patterns import Pattern
from psdb_query.search.segments.columns import TextColumn
from psdb_query.search.segments.snapshot import Placed
from psdb_query.search.slices import BATCH, pace_elements

POSITION_BITS: Final = 32
"""An occurrence is a document number and a position in one integer, so that a phrase is an
intersection of shifted occurrences."""
POSITION_MASK: Final = (1 << POSITION_BITS) - 1

type _Ranges = list[tuple[Placed, int, int]]
"""Ranges of the dictionaries of some segments, in the order of the segments."""


class FieldPostings:
    """The inverted index of a field, for one search.

    Args:
        prefix_lengths: If given, each stored term stands for its prefixes of these lengths.

    Attributes:
        doc_count: The number of documents that have a term.
        token_count: The number of their tokens.
    """

    def __init__(self, columns: list[Placed], prefix_lengths: range | None) -> None:
        self._columns = columns
        self._prefix_lengths = prefix_lengths
        self._located: dict[str, _Ranges] = {}
        self._bases = [placed.base for placed in columns]
        statistics = [placed.view.statistics(placed.level, placed.column) for placed in columns]
        self.doc_count = sum(docs for docs, _ in statistics)
        self.token_count = sum(tokens for _, tokens in statistics)

    def _locate(self, term: str) -> _Ranges:
        if term not in self._located:
            ranges = self._located[term] = []
            lengths, encoded = self._prefix_lengths, term.encode()
            for placed in self._columns if lengths is None or len(term) in lengths else ():
                dictionary = placed.column.dictionary
                low, high = (dictionary.with_prefix if lengths else dictionary.locate)(encoded)
                if low < high:
                    ranges.append((placed, low, high))
            pace(10 * len(self._columns))
        return self._located[term]

    def _collect(self, terms: Iterable[str], *, with_positions: bool) -> Array:
        parts, term_count = [], 0
        for term in terms:
            term_count += 1
            for placed, low, high in self._locate(term):
                column: TextColumn = placed.column
                span = column.span(low, high)
                docs = column.occurrences.read(*span)
                if high - low > 1:
                    docs = np.sort(docs, kind="stable")
                live = placed.live(docs)
                found = placed.numbered(docs[live])
                if with_positions:
                    found <<= POSITION_BITS
                    if column.positions is not None:
                        found |= column.positions.read(*span)[live]
                parts.append(found)
                pace_elements(len(docs))
        return np.sort(joined(parts)) if term_count > 1 else joined(parts)

    def documents(self, terms: Iterable[str]) -> Array:
        """Return the document of each occurrence of some terms, in ascending order."""
        return self._collect(terms, with_positions=False)

    def occurrences(self, terms: Iterable[str]) -> Array:
        """Return the occurrences of some terms in ascending order."""
        return self._collect(terms, with_positions=True)

    def lengths(self, docs: Array) -> Array:
        """Return the number of positions in each of some ascending documents that have a term."""
        lengths = np.empty(len(docs), np.int64)
        cuts = [*docs.searchsorted(self._bases).tolist(), len(docs)]
        for placed, start, stop in zip(self._columns, cuts, cuts[1:], strict=False):
            if start < stop:
                column, entries = placed.column, docs[start:stop] - placed.base
                if len(column.docs) < len(placed.view.live(placed.level)):
                    listed = column.docs.read()
                    entries = listed.searchsorted(entries.astype(listed.dtype))
                lengths[start:stop] = column.lengths.read()[entries]
        return lengths

    def similar(self, term: str, fuzzy: Fuzzy) -> Iterator[tuple[str, float]]:
        """Return the terms within the edit distance with their similarity, the highest first."""
        found: dict[tuple[float, bytes], _Ranges] = {}
        for placed in self._columns:
            similar = similar_terms(placed.column, term, fuzzy, self._prefix_lengths)
            for rank, text, low, high in similar:
                found.setdefault((rank, text), []).append((placed, low, high))
            pace(len(similar))

        def in_order() -> Iterator[tuple[str, float]]:
            for rank, text in sorted(found):
                self._located[text.decode()] = found[rank, text]
                yield text.decode(), -rank

        return in_order()

    def mark_between(self, low: bytes, high: bytes, mask: Array) -> None:
        """Mark the documents that have a term from `low` up to, but excluding, `high`."""
        for placed in self._columns:
            column: TextColumn = placed.column
            first, last = column.dictionary.locate(low)[0], column.dictionary.locate(high)[0]
            if first < last:
                self._mark(placed, column.occurrences.read(*column.span(first, last)), mask)

    def mark_matching(self, pattern: Pattern, mask: Array) -> None:
        """Mark the documents that have a term that matches a pattern."""
        for placed in self._columns:
            column: TextColumn = placed.column
            at, end = column.dictionary.with_prefix(pattern.prefix[0].encode())
            while at < end:
                work = pattern.work
                ranges, at, steps = _match_batch(column, pattern, at, min(at + BATCH, end))
                if ranges:
                    self._mark(placed, _documents_in(column, ranges), mask)
                pace(steps + 3 * (pattern.work - work))

    def _mark(self, placed: Placed, docs: Array, mask: Array) -> None:
        mask[placed.base :][docs[placed.live(docs)]] = True
        pace_elements(len(docs))


def _match_batch(
    column: TextColumn, pattern: Pattern, start: int, stop: int
) -> tuple[list[tuple[int, int]], int, int]:
    """Return the ranges of matching terms, the ordinal to continue at, and the steps spent.

    Once a prefix decides the outcome, the other terms that begin with it are skipped.
    """
    terms = column.dictionary.load(start, stop)
    shared = column.shared.read(start, stop).tolist()
    ranges = []
    at = steps = 0
    while at < len(terms):
        term = terms[at].decode()
        matches, decisive = pattern.decide(term)
        low, at = at, at + 1
        steps += 1 + (len(term) if decisive is None else decisive) // 8
        if decisive is not None:
            prefix = term[:decisive].encode()
            size = len(prefix)
            while at < len(shared) and shared[at] >= size:
                at += 1
            if at == len(shared):
                at = column.dictionary.with_prefix(prefix)[1] - start
        if matches:
            ranges.append((start + low, start + at))
    return ranges, start + at, steps + 50


def _documents_in(column: TextColumn, ranges: list[tuple[int, int]]) -> Array:
    """Return the document of each occurrence of some ascending ranges of terms."""
    first, last = ranges[0][0], ranges[-1][1]
    starts = column.starts.read(first, last + 1).astype(np.int64)
    low, high = starts[np.array(ranges).T - first]
    docs = column.occurrences.read(starts.item(0), starts.item(-1))
    return docs[spread(low - starts[0], high - low)]
