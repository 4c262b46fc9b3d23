"""The state of one search, and the Boolean combination of its clauses."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final, TypeAlias

from msgspec import Struct, field
from msgspec.structs import replace

from psdb_base.numpy_import import np
from psdb_base.values import Document
from psdb_query.search.fulltext.analysis.tokens import Analyzer, Token
from psdb_query.search.fulltext.columns import Array, Column, view
from psdb_query.search.fulltext.contents import FullTextContents
from psdb_query.search.fulltext.levels import Level
from psdb_query.search.fulltext.matches import (
    NO_MATCHES,
    Matches,
    constant,
    detail,
    single_precision,
)
from psdb_query.search.fulltext.slices import Meter
from psdb_query.search.fulltext.snapshot import Snapshot
from psdb_query.search.model import Steps, search_error

CLAUSES_MAX: Final = 1024

Clause: TypeAlias = Steps[Matches]
Operator: TypeAlias = "Callable[[Searcher], Clause]"


class Phrase(Struct, frozen=True):
    """Terms at relative positions.

    Attributes:
        slots: Each position, and the terms of which one must occur there.
        slop: The number of moves by which an occurrence may deviate.
    """

    slots: tuple[tuple[int, tuple[str, ...]], ...]
    slop: int = 0


class Sought(Struct):
    """What the positive clauses of a search looked for, for highlighting."""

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
        facet: The facet for which this search ignores the clauses that do not affect it.
        excludes: Whether the current clause removes its matches from the result.
    """

    contents: FullTextContents
    snapshot: Snapshot
    level: Level
    explains: bool = False
    facet: str | None = None
    excludes: bool = False
    meter: Meter = field(default_factory=Meter)
    clauses: ClauseCounter = field(default_factory=ClauseCounter)
    sought: Sought = field(default_factory=Sought)

    def at(self, level: Level) -> Searcher:
        return replace(self, level=level)

    def negated(self) -> Searcher:
        """Return a searcher for excluded clauses, whose terms are not highlighted."""
        return replace(self, sought=Sought(), excludes=not self.excludes)

    @property
    def live(self) -> Array:
        return self.snapshot.live(self.level)

    def are_live(self, docs: Array) -> Array:
        return self.snapshot.are_live(self.level, docs)

    def mask(self, docs: Array | None = None) -> Array:
        """Return a mask like `live` in which only the given live documents are set."""
        mask = np.zeros(len(self.live), bool)
        if docs is not None:
            mask[docs] = True
        return mask

    def entries(self, column: Any, among: Array | None = None) -> tuple[Array, Array]:
        """Return the documents and values of a column's entries that are live, or in a mask."""
        kept = (self.live if among is None else among).take(view(column.docs), mode="clip")
        return view(column.docs)[kept], view(column.values)[kept]

    def documents(self, column: Column) -> Array:
        """Return the live document of each entry of a column."""
        return view(column.docs)[self.are_live(view(column.docs))]

    def everything(self) -> Matches:
        return constant(np.flatnonzero(self.live), "*:*")

    def for_facet(self, name: str) -> Searcher:
        return replace(self, facet=name, explains=False, clauses=ClauseCounter(), sought=Sought())

    def neutral(self) -> Matches:
        """Return the matches of a clause that must not restrict the result."""
        return NO_MATCHES if self.excludes else self.everything()

    def analyze(self, analyzer: Analyzer, text: str) -> Steps[list[Token]]:
        """Return the tokens of a query string."""
        if analyzer.shortcut and (terms := analyzer.shortcut(text)) is not None:
            check_clause_count(len(terms))
            return [Token(term, position, 0, 0) for position, term in enumerate(terms)]
        tokens: list[Token] = []
        for batch in analyzer.batches(text):
            tokens += batch
            check_clause_count(len(tokens))
            if self.meter.spent(3 * len(batch) + min(len(text), 1000)):
                yield
        return tokens

    def any_of(self, clauses: Iterable[Clause]) -> Clause:
        listed = list(clauses)
        return listed[0] if len(listed) == 1 else self.combine(should=listed)

    def all_of(self, clauses: Iterable[Clause]) -> Clause:
        listed = list(clauses)
        return listed[0] if len(listed) == 1 else self.combine(must=listed)

    def combine(
        self,
        *,
        must: Iterable[Clause] = (),
        filters: Iterable[Clause] = (),
        should: Iterable[Clause] = (),
        must_not: Iterable[Clause] = (),
        minimum_should: int = 0,
    ) -> Clause:
        """Evaluate a Boolean query. Without a required clause, one `should` clause must match."""
        groups = {"must": must, "filter": filters, "should": should, "mustNot": must_not}
        size = len(self.live)
        scores, required, optional = np.zeros(size), np.zeros(size, "i"), np.zeros(size, "i")
        required_count = 0
        parts = []
        for occurrence, clauses in groups.items():
            for clause in clauses:
                matches = yield from clause
                required_count += occurrence in ("must", "filter")
                counts = optional if occurrence == "should" else required
                counts[matches.docs] += -1 if occurrence == "mustNot" else 1
                if occurrence in ("must", "should"):
                    scores[matches.docs] += matches.scores
                    if self.explains:
                        parts.append(matches)
                if self.meter.scanned(len(matches.docs)):
                    yield
        minimum_should = max(minimum_should, required_count == 0)
        docs = np.flatnonzero((required == required_count) & (optional >= minimum_should))
        if self.meter.scanned(size // 8):
            yield
        return _summed(docs, scores[docs], parts) if len(docs) else NO_MATCHES


def _summed(docs: Array, sums: Array, parts: list[Matches]) -> Matches:
    scores = single_precision(sums)

    def explain(at: int) -> Document:
        indexes = [(part, part.index_of(docs[at])) for part in parts]
        details = [part.explain(index) for part, index in indexes if index is not None]
        return detail(scores[at], "sum of:", details)

    return Matches(docs, scores, explain)


def ready(matches: Matches) -> Clause:
    """Return a clause whose matches are already known."""
    yield from ()
    return matches


def each_path(paths: list[str], match: Callable[[Searcher, str], Clause]) -> Operator:
    """Return an operator that sums the matches in several fields."""

    def run(searcher: Searcher) -> Clause:
        searcher.clauses.add(len(paths))
        return searcher.any_of(match(searcher, path) for path in paths)

    return run
