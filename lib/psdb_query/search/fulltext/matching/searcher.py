"""The state of one search, and the Boolean combination of its clauses."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import chain, islice
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array, distinct, joined
from psdb_query.search.fulltext.analysis.tokens import Analyzer, Token
from psdb_query.search.fulltext.index.contents import FullTextContents
from psdb_query.search.fulltext.index.levels import Level
from psdb_query.search.fulltext.matching.matches import (
    NO_MATCHES,
    Matches,
    constant,
    detail,
    single_precision,
)
from psdb_query.search.model import search_error
from psdb_query.search.segments.snapshot import Placed, SegmentSnapshot
from psdb_query.search.slices import pace_elements

CLAUSES_MAX: Final = 1024
_SPARSE_RATIO: Final = 16

type Operator = Callable[[Searcher], Matches]


class Phrase(Struct, frozen=True):
    """Terms at relative positions.

    Attributes:
        slots: Each position, and the terms of which one must occur there.
        slop: The number of moves by which an occurrence may deviate.
    """

    slots: tuple[tuple[int, tuple[str, ...]], ...]
    slop: int = 0

    def terms(self) -> set[str]:
        return {term for _, terms in self.slots for term in terms}


class Sought(Struct):
    """What the positive clauses of a search looked for, for highlighting.

    Attributes:
        tests: Recognize the terms of patterns and ranges, which may be too many to list.
    """

    tests: list[Callable[[str], bool]] = field(default_factory=list)
    terms: set[str] = field(default_factory=set)
    phrases: set[Phrase] = field(default_factory=set)
    completed_paths: set[str] = field(default_factory=set)


class ClauseCounter:
    def __init__(self) -> None:
        self._count = 0

    def add(self, count: int = 1) -> None:
        self._count += count
        check_clause_count(self._count)


def check_clause_count(count: int) -> None:
    if count > CLAUSES_MAX:
        raise search_error(f"Query has too many clauses; maxClauseCount is set to {CLAUSES_MAX}")


class Searcher(Struct, frozen=True):
    """A search at one level of a snapshot.

    Attributes:
        explains: Whether score details are needed, which keeps the matches of every clause.
        is_partial: Whether a router merges the results with those of other shards.
        facet: The facet for which this search ignores the clauses that do not affect it.
        excludes: Whether the current clause removes its matches from the result.
    """

    contents: FullTextContents
    snapshot: SegmentSnapshot
    level: Level
    explains: bool = False
    is_partial: bool = False
    facet: str | None = None
    excludes: bool = False
    clauses: ClauseCounter = field(default_factory=ClauseCounter)
    sought: Sought = field(default_factory=Sought)

    def at(self, level: Level) -> Searcher:
        return replace(self, level=level)

    def negated(self) -> Searcher:
        """Return a searcher for excluded clauses, whose terms are not highlighted."""
        return replace(self, sought=Sought(), excludes=not self.excludes)

    @property
    def live(self) -> Array:
        return self.snapshot.live(self.level.number)

    def mask(self, docs: Array | None = None) -> Array:
        """Return a mask like `live` in which only the given live documents are set."""
        mask = np.zeros(len(self.live), bool)
        if docs is not None:
            mask[docs] = True
        return mask

    def columns(self, path: str, kind: str | None = None) -> list[Placed]:
        """Return the segments' columns of a path: those of one kind, or all."""
        return self.snapshot.columns(self.level.number, path, kind)

    def entries(self, path: str, kind: str, among: Array | None = None) -> tuple[Array, Array]:
        """Return the documents and values of the numbers that are live, or in a mask."""
        found = [placed.entries(among) for placed in self.columns(path, kind)]
        return joined([docs for docs, _ in found]), joined([values for _, values in found])

    def keys(self, docs: Array) -> Array:
        """Return the keys of the root documents of some ascending documents."""
        return self.snapshot.keys(self.level.number, docs)

    def ancestors(self, docs: Array, ancestor: Level) -> Array:
        """Return the documents of an enclosing level that contain some ascending ones."""
        return self.snapshot.ancestors(self.level.number, docs, ancestor.number)

    def everything(self) -> Matches:
        return constant(np.flatnonzero(self.live), "*:*")

    def for_facet(self, name: str) -> Searcher:
        return replace(self, facet=name, explains=False, clauses=ClauseCounter(), sought=Sought())

    def neutral(self) -> Matches:
        """Return the matches of a clause that must not restrict the result."""
        return NO_MATCHES if self.excludes else self.everything()

    def analyze(self, analyzer: Analyzer, text: str) -> list[Token]:
        """Return the tokens of a query string."""
        if analyzer.shortcut and (terms := analyzer.shortcut(text)) is not None:
            check_clause_count(len(terms))
            return [Token(term, position, 0, 0) for position, term in enumerate(terms)]
        tokens: list[Token] = []
        for batch in analyzer.batches(text):
            tokens += batch
            check_clause_count(len(tokens))
            pace(3 * len(batch) + min(len(text), 1000))
        return tokens

    def any_of(self, clauses: Iterable[Matches]) -> Matches:
        return _unless_single(clauses, lambda several: self.combine(should=several))

    def all_of(self, clauses: Iterable[Matches]) -> Matches:
        return _unless_single(clauses, lambda several: self.combine(must=several))

    def combine(
        self,
        *,
        must: Iterable[Matches] = (),
        filters: Iterable[Matches] = (),
        should: Iterable[Matches] = (),
        must_not: Iterable[Matches] = (),
        minimum_should: int = 0,
    ) -> Matches:
        """Evaluate a Boolean query. Without a required clause, one `should` clause must match.

        Pass iterators that evaluate each clause on demand, here and to `any_of` and `all_of`. A
        list would hold the matches of all clauses at once, and each may have every document.
        """
        groups = {"must": must, "filter": filters, "should": should, "mustNot": must_not}
        tally = _Tally(len(self.live))
        parts = []
        for occurrence, clauses in groups.items():
            for matches in clauses:
                tally.add(occurrence, matches)
                if self.explains and occurrence in ("must", "should"):
                    parts.append(matches)
                pace_elements(len(matches.docs))
        docs, sums = tally.result(minimum_should)
        pace_elements(len(docs))
        return _summed(docs, sums, parts) if len(docs) else NO_MATCHES


def _unless_single(
    clauses: Iterable[Matches], combine: Callable[[Iterable[Matches]], Matches]
) -> Matches:
    """Combine clauses, but return a single one as it is, so that its score details have no sum."""
    rest = iter(clauses)
    first = list(islice(rest, 2))
    return first[0] if len(first) == 1 else combine(chain(first, rest))


class _Tally:
    """The summed scores and the number of matching clauses of each document.

    A few matches are collected and merged at the end. Many are added at once to arrays with an
    element per document, so that the memory does not grow with the number of clauses.
    """

    def __init__(self, document_count: int) -> None:
        self._document_count = document_count
        self._required_count = self._match_count = 0
        self._collected: list[tuple[str, Matches]] = []
        self._totals: Array | None = None

    def add(self, occurrence: str, matches: Matches) -> None:
        self._required_count += occurrence in ("must", "filter")
        self._match_count += len(matches.docs)
        self._collected.append((occurrence, matches))
        if self._match_count > self._document_count // _SPARSE_RATIO:
            if self._totals is None:
                self._totals = np.zeros((3, self._document_count))
            self._flush(self._totals, lambda docs: docs)

    def _flush(self, totals: Array, locate: Callable[[Array], Array]) -> None:
        scores, required, optional = totals
        for occurrence, matches in self._collected:
            at = locate(matches.docs)
            counts = optional if occurrence == "should" else required
            counts[at] += -1 if occurrence == "mustNot" else 1
            if occurrence in ("must", "should"):
                scores[at] += matches.scores
        self._collected.clear()

    def result(self, minimum_should: int) -> tuple[Array, Array]:
        """Return the matching documents and their scores."""
        totals, candidates = self._totals, None
        if totals is None:
            listed = [NO_MATCHES.docs, *(matches.docs for _, matches in self._collected)]
            candidates = distinct(np.sort(np.concatenate(listed)))
            totals = np.zeros((3, len(candidates)))
            self._flush(totals, candidates.searchsorted)
        scores, required, optional = totals
        minimum_should = max(minimum_should, self._required_count == 0)
        at = np.flatnonzero((required == self._required_count) & (optional >= minimum_should))
        return at if candidates is None else candidates[at], scores[at]


def _summed(docs: Array, sums: Array, parts: list[Matches]) -> Matches:
    scores = single_precision(sums)

    def explain(at: int) -> Document:
        indexes = [(part, part.index_of(docs[at])) for part in parts]
        details = [part.explain(index) for part, index in indexes if index is not None]
        return detail(scores[at], "sum of:", details)

    return Matches(docs, scores, explain)


def each_path(paths: list[str], match: Callable[[Searcher, str], Matches]) -> Operator:
    """Return an operator that sums the matches in several fields."""

    def run(searcher: Searcher) -> Matches:
        searcher.clauses.add(len(paths))
        return searcher.any_of(match(searcher, path) for path in paths)

    return run
