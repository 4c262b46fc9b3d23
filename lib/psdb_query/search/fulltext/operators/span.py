"""The deprecated `span` operator, which constrains the positions of terms."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from typing import Final

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace
from psdb_query.search.fulltext.matching.matches import Matches
from psdb_query.search.fulltext.matching.paths import Path, parse_paths, text_field
from psdb_query.search.fulltext.matching.scores import Rescore, parse_score
from psdb_query.search.fulltext.matching.searcher import Operator, Searcher, check_clause_count
from psdb_query.search.model import search_error
from psdb_query.search.options import Options

type _Span = tuple[int, int, int]
"""The first position, the position after the last, and the number of unmatched positions."""

type _Positions = dict[str, list[int]]
type _Find = Callable[[_Positions, Callable[[int], None]], list[_Span]]
"""Returns the sorted spans in one document, and reports its steps to a callback."""

_STEPS_PER_DOCUMENT_MAX: Final = 1_000_000


def parse_span(options: Options) -> Operator:
    parser = _Parser()
    find = parser.parse(options, outermost=True)
    if len(parser.paths) > 1:
        raise options.error("must have the same path in all clauses")
    (path,) = parser.paths

    def run(searcher: Searcher) -> Matches:
        searcher.clauses.add(len(parser.terms))
        searcher.sought.terms.update(parser.terms)
        field = text_field(searcher, path)
        field.require_positions()
        by_doc: dict[int, _Positions] = {}
        frequencies = []
        for term in dict.fromkeys(parser.terms):
            found = field.positions(term)
            frequencies += [len(found)] * bool(found)
            for doc, positions in found.items():
                by_doc.setdefault(doc, {})[term] = positions
                pace(1)
        docs = np.sort(np.fromiter(by_doc, np.int64))
        counts = np.zeros(len(docs))
        for index, doc in enumerate(docs.tolist()):
            counts[index] = _count(find, by_doc[doc])
        matches = field.score(docs[counts > 0], counts[counts > 0], frequencies, "span")
        return parser.rescore(searcher, matches)

    return run


def _count(find: _Find, positions: _Positions) -> float:
    steps = 10

    def spend(more: int) -> None:
        nonlocal steps
        steps += more
        pace(more)
        if steps > _STEPS_PER_DOCUMENT_MAX:
            raise search_error("The span query has too many candidates in one document")

    count = sum(1 / (1 + width) for _, _, width in find(positions, spend))
    pace(10)
    return count


class _Parser:
    """Parses nested span operators, and collects their paths and terms."""

    def __init__(self) -> None:
        self.paths: set[Path] = set()
        self.terms: list[str] = []
        self.rescore: Rescore = lambda _, matches: matches

    def parse(self, parent: Options, *, outermost: bool = False) -> _Find:
        parsers = {
            "contains": self._contains,
            "first": self._first,
            "near": self._near,
            "or": self._or,
            "subtract": self._subtract,
            "term": self._term,
        }
        kind = parent.one_of(parsers)
        with parent.child(kind) as options:
            if outermost:
                self.rescore = parse_score(options)
            return parsers[kind](options)

    def _operand(self, options: Options) -> _Find:
        with options:
            return self.parse(options)

    def _clauses(self, options: Options) -> list[_Find]:
        return [*map(self._operand, options.children("clauses", options.array("clauses")))]

    def _term(self, options: Options) -> _Find:
        self.paths.update(parse_paths(options))
        if any(path.is_wildcard for path in self.paths):
            raise options.error("cannot be a wildcard", "path")
        terms = options.strings("query")
        self.terms += terms
        check_clause_count(len(self.terms))

        def find(positions: _Positions, spend: Callable[[int], None]) -> list[_Span]:
            spend(sum(len(positions.get(term, ())) + 1 for term in terms))
            return sorted((at, at + 1, 0) for term in terms for at in positions.get(term, ()))

        return find

    def _first(self, options: Options) -> _Find:
        inner, last = self._operand(options.child("operator")), options.integer("endPositionLte", 3)
        return lambda *document: [span for span in inner(*document) if span[1] <= last]

    def _or(self, options: Options) -> _Find:
        clauses = self._clauses(options)
        return lambda *document: sorted(span for clause in clauses for span in clause(*document))

    def _near(self, options: Options) -> _Find:
        clauses, slop = self._clauses(options), options.integer("slop", 0)
        arrange = _ordered if options.boolean("inOrder", False) else _unordered

        def find(positions: _Positions, spend: Callable[[int], None]) -> list[_Span]:
            operands = [clause(positions, spend) for clause in clauses]
            if not all(operands):
                return []
            spend(len(operands) * sum(map(len, operands)))
            return sorted(span for gap, span in arrange(operands) if gap <= slop)

        return find

    def _subtract(self, options: Options) -> _Find:
        include = self._operand(options.child("include"))
        exclude = self._operand(options.child("exclude"))
        return _related(include, exclude, lambda a, b: a[0] < b[1] and b[0] < a[1], keep=False)

    def _contains(self, options: Options) -> _Find:
        big, little = self._operand(options.child("big")), self._operand(options.child("little"))
        if options.choice("spanToReturn", ("inner", "outer")) == "inner":
            return _related(little, big, lambda a, b: b[0] <= a[0] and a[1] <= b[1], keep=True)
        return _related(big, little, lambda a, b: a[0] <= b[0] and b[1] <= a[1], keep=True)


def _related(
    first: _Find, second: _Find, relation: Callable[[_Span, _Span], bool], *, keep: bool
) -> _Find:
    """Keep, or drop, the spans of `first` that are in a relation to any span of `second`."""

    def find(positions: _Positions, spend: Callable[[int], None]) -> list[_Span]:
        spans, others = first(positions, spend), second(positions, spend)
        spend(len(spans) * len(others) // 4)
        return [span for span in spans if any(relation(span, other) for other in others) == keep]

    return find


def _ordered(operands: list[list[_Span]]) -> Iterator[tuple[int, _Span]]:
    """Extend each span of the first operand with the nearest following span of each other one."""
    for start, end, _ in operands[0]:
        gap = 0
        for spans in operands[1:]:
            index = bisect_left(spans, (end, 0, 0))
            if index == len(spans):
                return
            gap += spans[index][0] - end
            end = spans[index][1]
        yield gap, (start, end, gap)


def _unordered(operands: list[list[_Span]]) -> Iterator[tuple[int, _Span]]:
    """Slide a window that holds one span of each operand."""
    cursors = [0] * len(operands)
    while True:
        window = [spans[cursor] for spans, cursor in zip(operands, cursors, strict=True)]
        first = window.index(min(window))
        start, end = window[first][0], max(span[1] for span in window)
        yield end - start - sum(span[1] - span[0] for span in window), (start, end, end - start)
        cursors[first] += 1
        if cursors[first] == len(operands[first]):
            return
