"""Searches for terms, phrases and patterns in one analyzed field, scored with BM25."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array, counted, distinct, is_among, runs
from psdb_query.search.fulltext.index.mappings import TextType
from psdb_query.search.fulltext.matching import phrases
from psdb_query.search.fulltext.matching.fuzzy import Fuzzy
from psdb_query.search.fulltext.matching.matches import NO_MATCHES, Matches, constant, detail
from psdb_query.search.fulltext.matching.patterns import Pattern
from psdb_query.search.fulltext.matching.postings import POSITION_BITS, POSITION_MASK, FieldPostings
from psdb_query.search.fulltext.matching.searcher import Phrase, Searcher
from psdb_query.search.model import search_error
from psdb_query.search.slices import pace_elements

K1: Final = 1.2
B: Final = 0.75
_EXACT_LENGTHS: Final = 24


def rounded_lengths(lengths: Array) -> Array:
    """Round field lengths down to what Lucene stores in a byte: 24 plus four significant bits."""
    if lengths.max() < _EXACT_LENGTHS + 16:
        return lengths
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
        self._postings = FieldPostings(searcher.columns(path, kind), text_type.prefix_lengths)
        self._doc_count = self._postings.doc_count

    def document_frequency(self, term: str) -> int:
        return len(runs(self._postings.documents([term])))

    def idf(self, frequency: int) -> float:
        ratio = (self._doc_count - frequency + 0.5) / (frequency + 0.5)
        return float(np.float32(math.log(1 + ratio)))

    def term(self, *variants: str, frequency: int | None = None, boost: float = 1.0) -> Matches:
        """Match a term, or several variants that are scored as one term.

        Args:
            frequency: The document frequency to score with, in place of the term's own.
        """
        self.searcher.sought.terms.update(variants)
        docs, counts = counted(self._postings.documents(variants))
        if frequency is None:
            several = len(variants) > 1
            frequency = max(map(self.document_frequency, variants)) if several else len(docs)
        pace(100 + len(docs) // 8)
        return self.score(docs, counts, [frequency], "|".join(variants), boost)

    def fuzzy(self, term: str, fuzzy: Fuzzy) -> Matches:
        """Match the most similar terms. They share one IDF, so that rare typos do not win."""
        expansions: list[tuple[str, float]] = []
        highest = 0
        for other, similarity in self._postings.similar(term, fuzzy):
            if frequency := self.document_frequency(other):
                highest = max(highest, frequency)
                expansions.append((other, max(similarity, 0)))
                if len(expansions) == fuzzy.max_expansions:
                    break
            pace(1)
        clauses = (self.term(other, frequency=highest, boost=boost) for other, boost in expansions)
        return self.searcher.any_of(clauses)

    def pattern(self, pattern: Pattern) -> Matches:
        prefix, is_whole = pattern.prefix
        if is_whole:
            return self.between(prefix.encode(), prefix.encode() + b"\0")
        return self._constant(pattern.matches, partial(self._postings.mark_matching, pattern))

    def between(self, low: bytes, high: bytes) -> Matches:
        """Match the terms whose UTF-8 is at least `low` and less than `high`."""
        mark = partial(self._postings.mark_between, low, high)
        return self._constant(lambda term: low <= term.encode() < high, mark)

    def _constant(self, test: Callable[[str], bool], mark: Callable[[Array], None]) -> Matches:
        self.searcher.sought.tests.append(test)
        mask = self.searcher.mask()
        mark(mask)
        return constant(np.flatnonzero(mask), self._name)

    def require_positions(self) -> None:
        if not self.type.records("positions"):
            raise search_error(f"Path '{self.path}' needs to be indexed with positions")

    def phrase(self, phrase: Phrase) -> Matches:
        if len(phrase.slots) <= 1:
            return self.term(*phrase.slots[0][1]) if phrase.slots else NO_MATCHES
        self.require_positions()
        self.searcher.sought.phrases.add(phrase)
        return self._phrase(phrase)

    def _phrase(self, phrase: Phrase) -> Matches:
        by_terms: dict[tuple[str, ...], Array] = {}
        frequencies: list[int] = []
        common: Array | None = None
        for offset, terms in phrase.slots:
            found = self._postings.occurrences(terms)
            frequencies += filter(None, map(self.document_frequency, terms))
            if phrase.slop:
                by_terms[terms] = found
            else:
                found = distinct(found - offset)
                found = common = found if common is None else common[is_among(common, found)]
            if not len(found):
                return NO_MATCHES
            pace_elements(4 * len(found))
        offsets = [offset for offset, _ in phrase.slots]
        if common is None:
            occurrences = [by_terms[terms] for _, terms in phrase.slots]
            docs, counts = phrases.sloppy_counts(occurrences, offsets, phrase.slop)
        else:
            docs, counts = counted((common + offsets[0]) >> POSITION_BITS)
        words = " ".join("|".join(terms) for _, terms in phrase.slots)
        return self.score(docs, counts, frequencies, f'"{words}"')

    def positions(self, term: str) -> dict[int, list[int]]:
        """Return the positions of a term by document."""
        found = self._postings.occurrences([term])
        docs, positions = found >> POSITION_BITS, found & POSITION_MASK
        by_doc = {}
        for start, end in pairwise([*runs(docs).tolist(), len(docs)]):
            by_doc[int(docs[start])] = positions[start:end].tolist()
            pace(1)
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
        average = self._postings.token_count / self._doc_count
        if not self.type.records("freqs"):
            counts = np.ones(len(docs))
        lengths = np.ones(len(docs), single)
        if self.type.norms:
            lengths = rounded_lengths(self._postings.lengths(docs)).astype(single)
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
