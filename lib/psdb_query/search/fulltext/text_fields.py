"""Searches for terms, phrases and patterns in one analyzed field, scored with BM25."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.numpy_import import np
from psdb_query.search.fulltext import phrases
from psdb_query.search.fulltext.columns import POSITION_BITS, POSITION_MASK, Array, TextColumn, view
from psdb_query.search.fulltext.fuzzy import Fuzzy, similar_terms
from psdb_query.search.fulltext.mappings import TextType
from psdb_query.search.fulltext.matches import NO_MATCHES, Matches, constant, detail, distinct, runs
from psdb_query.search.fulltext.patterns import Pattern
from psdb_query.search.fulltext.searcher import Clause, Phrase, Searcher, ready
from psdb_query.search.fulltext.slices import BATCH, batched
from psdb_query.search.model import Steps, search_error

K1: Final = 1.2
B: Final = 0.75
_EXACT_LENGTHS: Final = 24


def rounded_lengths(lengths: Array) -> Array:
    """Round field lengths down to what Lucene stores in a byte: 24 plus four significant bits."""
    excess = np.maximum(lengths - _EXACT_LENGTHS, 0)
    dropped_bits = np.maximum(np.frexp(excess)[1] - 4, 0)
    return np.asarray(lengths - (excess & ((1 << dropped_bits) - 1)))


class TextField:
    """A `string` or `autocomplete` field as one search sees it."""

    def __init__(self, searcher: Searcher, path: str, kind: str, text_type: TextType) -> None:
        self.searcher = searcher
        self.path = path
        self.type = text_type
        self._name = f"$type:{kind}/{path}"
        self._column: TextColumn = searcher.level.column(path, kind) or TextColumn()
        self._doc_count, self._token_count = (
            searcher.snapshot.statistics(searcher.level, self._column)
            if self._column.docs
            else (0, 0)
        )

    def occurrences(self, terms: Sequence[str]) -> Array:
        """Return the ascending live occurrences of some terms."""
        found = self._column.occurrences(terms)
        found = found[self.searcher.are_live(found >> POSITION_BITS)]
        self.searcher.meter.add(20, elements=len(found))
        return found if len(terms) == 1 else np.sort(found)

    def document_frequency(self, term: str) -> int:
        if term not in self._column.postings:
            return 0
        return len(runs(self.occurrences([term]) >> POSITION_BITS))

    def idf(self, frequency: int) -> float:
        ratio = (self._doc_count - frequency + 0.5) / (frequency + 0.5)
        return float(np.float32(math.log(1 + ratio)))

    def term(self, *variants: str, frequency: int | None = None, boost: float = 1.0) -> Clause:
        """Match a term, or several variants that are scored as one term.

        Args:
            frequency: The document frequency to score with, in place of the term's own.
        """
        self.searcher.sought.terms.update(variants)
        docs, counts = _counted(self.occurrences(variants) >> POSITION_BITS)
        if frequency is None:
            several = len(variants) > 1
            frequency = max(map(self.document_frequency, variants)) if several else len(docs)
        if self.searcher.meter.spent(100 + len(docs) // 8):
            yield
        return self.score(docs, counts, [frequency], "|".join(variants), boost)

    def fuzzy(self, term: str, fuzzy: Fuzzy) -> Clause:
        """Match the most similar terms. They share one IDF, so that rare typos do not win."""
        expansions: list[tuple[str, float]] = []
        highest = 0
        for other, similarity in (
            yield from similar_terms(self._column, term, fuzzy, self.searcher.meter)
        ):
            if frequency := self.document_frequency(other):
                highest = max(highest, frequency)
                expansions.append((other, max(similarity, 0)))
                if len(expansions) == fuzzy.max_expansions:
                    break
            if self.searcher.meter.spent(1):
                yield
        clauses = [self.term(other, frequency=highest, boost=boost) for other, boost in expansions]
        return (yield from self.searcher.any_of(clauses))

    def pattern(self, pattern: Pattern) -> Clause:
        prefix, is_whole = pattern.prefix
        if is_whole:
            return self._constant([prefix])

        def select(terms: list[str]) -> list[str]:
            work = pattern.work
            candidates = [term for term in terms if term.startswith(prefix)] if prefix else terms
            found = list(filter(pattern.matches, candidates))
            self.searcher.meter.add(sum(map(len, candidates)) // 8 + 3 * (pattern.work - work))
            return found

        return self.selected(select)

    def selected(self, select: Callable[[list[str]], Iterable[str]]) -> Clause:
        """Match, with a constant score, the terms that a function selects from each batch."""
        terms: list[str] = []
        for start in range(0, len(self._column.terms), BATCH):
            terms += select(self._column.terms[start : start + BATCH])
            if self.searcher.meter.spent(BATCH // 8):
                yield
        return (yield from self._constant(terms))

    def _constant(self, terms: list[str]) -> Clause:
        searcher = self.searcher
        mask = searcher.mask()
        for batch in batched(terms):
            searcher.sought.terms.update(batch)
            docs = self._column.occurrences(batch) >> POSITION_BITS
            mask[docs[searcher.are_live(docs)]] = True
            if searcher.meter.spent(len(batch) // 4) | searcher.meter.scanned(len(docs)):
                yield
        return constant(np.flatnonzero(mask), self._name)

    def require_positions(self) -> None:
        if not self.type.records("positions"):
            raise search_error(f"Path '{self.path}' needs to be indexed with positions")

    def phrase(self, phrase: Phrase) -> Clause:
        if len(phrase.slots) <= 1:
            return self.term(*phrase.slots[0][1]) if phrase.slots else ready(NO_MATCHES)
        self.require_positions()
        self.searcher.sought.phrases.add(phrase)
        return self._phrase(phrase)

    def _phrase(self, phrase: Phrase) -> Clause:
        # An exact phrase needs a common origin, and a sloppy one only a common document.
        common: Array | None = None
        frequencies: list[int] = []
        for offset, terms in phrase.slots:
            found = self.occurrences(terms)
            found = distinct(found >> POSITION_BITS if phrase.slop else found - offset)
            common = found if common is None else common[_is_among(common, found)]
            if not len(common):
                return NO_MATCHES
            frequencies += filter(None, map(self.document_frequency, terms))
            if self.searcher.meter.scanned(4 * len(found)):
                yield
        assert common is not None
        if phrase.slop:
            counts = yield from self._sloppy_counts(phrase, common)
            docs, counts = common[counts > 0], counts[counts > 0]
        else:
            docs, counts = _counted((common + phrase.slots[0][0]) >> POSITION_BITS)
        words = " ".join("|".join(terms) for _, terms in phrase.slots)
        return self.score(docs, counts, frequencies, f'"{words}"')

    def _sloppy_counts(self, phrase: Phrase, docs: Array) -> Steps[Array]:
        """Count the occurrences in each document, weighting them by their closeness."""
        offsets = [offset for offset, _ in phrase.slots]
        by_terms = {}
        for _, terms in phrase.slots:
            if terms not in by_terms:
                by_terms[terms] = yield from self.positions(terms, docs)
        counts = np.zeros(len(docs))
        for index, doc in enumerate(docs.tolist()):
            positions = [by_terms[terms][doc] for _, terms in phrase.slots]
            count = 0.0
            for window in phrases.windows(positions, offsets):
                if window is not None and window[0] <= phrase.slop:
                    count += 1 / (1 + window[0])
                if self.searcher.meter.spent(4 * len(offsets)):
                    yield
            counts[index] = count
            if self.searcher.meter.spent(len(offsets)):
                yield
        return counts

    def positions(
        self, terms: Sequence[str], among: Array | None = None
    ) -> Steps[dict[int, list[int]]]:
        """Return the positions of some terms by document, in all documents or the given ones."""
        found = self.occurrences(terms)
        if among is not None:
            found = found[_is_among(found >> POSITION_BITS, among)]
        docs, positions = found >> POSITION_BITS, found & POSITION_MASK
        by_doc = {}
        for start, end in pairwise([*runs(docs).tolist(), len(docs)]):
            by_doc[int(docs[start])] = positions[start:end].tolist()
            if self.searcher.meter.spent(1):
                yield
        return by_doc

    def score(
        self, docs: Array, counts: Array, frequencies: list[int], what: str, boost: float = 1.0
    ) -> Matches:
        """Compute BM25 scores in single precision, from the document frequency of each term."""
        if not len(docs):
            return NO_MATCHES
        label = f"{self._name}:{what}"
        if self.type.boolean_similarity:
            return constant(docs, f"{label} [BooleanSimilarity]", boost)
        single = np.float32
        average = self._token_count / self._doc_count
        if not self.type.records("freqs"):
            counts = np.ones(len(docs))
        lengths = np.ones(len(docs), single)
        if self.type.norms:
            entries = np.searchsorted(view(self._column.docs), docs)
            lengths = rounded_lengths(view(self._column.lengths)[entries]).astype(single)
        weight = single(boost) * single(sum(map(self.idf, frequencies)))
        inverse = 1 / (single(K1) * (single(1 - B) + single(B) * lengths / single(average)))
        saturation = 1 + counts.astype(single) * inverse
        scores = weight - weight / saturation

        def explain(at: int) -> Document:
            tf = detail(
                1 - 1 / saturation[at],
                "tf, computed as freq / (freq + k1 * (1 - b + b * dl / avgdl)) from:",
                [
                    detail(counts[at], "freq, occurrences of term within document"),
                    detail(single(K1), "k1, term saturation parameter"),
                    detail(B, "b, length normalization parameter"),
                    detail(lengths[at], "dl, length of field"),
                    detail(single(average), "avgdl, average length of field"),
                ],
            )
            factors = [detail(boost, "boost")] * (boost != 1) + [self._explain_idf(frequencies), tf]
            formula = f"score(freq={float(counts[at])}), computed as boost * idf * tf from:"
            product = detail(scores[at], formula, factors)
            return detail(scores[at], f"{label} [BM25Similarity], result of:", [product])

        return Matches(docs, scores, explain)

    def _explain_idf(self, frequencies: list[int]) -> Document:
        terms = [
            detail(
                self.idf(frequency),
                "idf, computed as log(1 + (N - n + 0.5) / (n + 0.5)) from:",
                [
                    detail(frequency, "n, number of documents containing term"),
                    detail(self._doc_count, "N, total number of documents with field"),
                ],
            )
            for frequency in frequencies
        ]
        total = np.float32(sum(map(self.idf, frequencies)))
        return terms[0] if len(terms) == 1 else detail(total, "idf, sum of:", terms)


def _counted(docs: Array) -> tuple[Array, Array]:
    """Return the distinct numbers of an ascending array, and how often each occurs."""
    starts = runs(docs)
    return docs[starts], np.append(starts[1:], len(docs))[: len(starts)] - starts


def _is_among(values: Array, ascending: Array) -> Array:
    if not len(ascending):
        return np.zeros(len(values), bool)
    return np.asarray(ascending.take(np.searchsorted(ascending, values), mode="clip") == values)
