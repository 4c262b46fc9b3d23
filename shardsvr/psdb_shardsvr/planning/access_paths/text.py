"""Plans for `$text` queries.

Each search term is a range of the text index. If scores are not needed, a document is fetched as
soon as one of its terms is found. Otherwise all entries for all terms are read first and their
scores are summed. Conditions that the index cannot decide (phrases, negations, case and diacritics)
are checked on the document.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.bounds import intervals
from psdb_query.bounds.index import IndexField, Predicates, index_bounds
from psdb_query.bounds.intervals import FieldBounds, Interval, Intervals
from psdb_query.bounds.ranges import key_ranges
from psdb_query.filters import tree
from psdb_query.filters.build import compile_match
from psdb_query.filters.filter import walk
from psdb_query.text.languages import find_language
from psdb_query.text.scoring import TextFields
from psdb_query.text.search import Search, parse_search
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.access_paths import enumeration
from psdb_shardsvr.planning.access_paths.enumeration import Candidate
from psdb_shardsvr.planning.indexes import (
    PLANNER_ERROR_PREFIX,
    access_of,
    layout_of,
    satisfies_partial_filter,
    usable_indexes,
)
from psdb_shardsvr.planning.nodes import Node
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages import scanning
from psdb_shardsvr.planning.stages.scanning import Selector, Stage
from psdb_shardsvr.planning.stages.text_scores import ScoringFetch, TermScan, TextOr
from psdb_store.indexes.index import Index
from psdb_store.indexes.text import TERM, fields_of_text

SCAN_TERMS: Final = 1000
"""A search with more terms puts up to this many in one scan, to keep its plan small."""


class TextMatch(Node, Struct, frozen=True):
    """The root of a text search. It has no stage of its own."""

    child: Node
    index: Index
    prefix: Document
    search: Search
    stage = "TEXT_MATCH"
    shares_stage = True

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return (self.child,)

    def describe(self) -> Document:
        search = self.search
        return {
            "indexPrefix": self.prefix,
            "indexName": self.index.name,
            "parsedTextQuery": {
                "terms": sorted(search.bounds),
                "negatedTerms": sorted(search.negated),
                "phrases": list(search.phrases),
                "negatedPhrases": list(search.negated_phrases),
            },
            "textIndexVersion": self.index.spec["textIndexVersion"],
        }

    def open(self, query: Query) -> Stage:
        return self.child.open(query)


class FetchText(Node, Struct, frozen=True):
    """Fetches the records of text index entries."""

    child: Node
    filter: tree.Node | None
    is_plain: bool
    stage = "FETCH"

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return (self.child,)

    def describe(self) -> Document:
        return nodes.filter_field(self.filter)

    def open(self, query: Query) -> Stage:
        selector = selector_of(query, is_plain=self.is_plain)
        if query.needs_meta:
            return ScoringFetch(self.child.open(query), query.state, selector, _scorer(query))
        return scanning.Fetch(self.child.open(query), query.state, selector)


class ScoredText(Node, Struct, frozen=True):
    """Fetches the records of text index entries and computes their scores."""

    scans: tuple[nodes.IndexScan, ...]
    filter: tree.Node | None
    is_plain: bool
    stage = "TEXT_OR"

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return self.scans

    def describe(self) -> Document:
        return nodes.filter_field(self.filter)

    def open(self, query: Query) -> Stage:
        scans: list[Stage] = [TermScan(query.state, scan.index, scan.ranges) for scan in self.scans]
        prefixes = [scan.ranges.ranges[0][0] for scan in self.scans]
        selector = selector_of(query, is_plain=self.is_plain)
        return TextOr(query.state, scans, prefixes, selector)


def selector_of(query: Query, *, is_plain: bool) -> Selector | None:
    """Return the filter for fetched documents. A plain search needs no `$text` recheck."""
    filter_ = query.filter.answered_by_index() if is_plain else query.filter
    return None if filter_.is_trivial else Selector(query, filter_)


@pausable
def candidate(query: Query, predicates: Predicates) -> Candidate:
    """Return the plan for a `$text` query, and rewrite `query.filter` to evaluate `$text`.

    Raises:
        MongoError: IndexNotFound (27) if there is no text index. BadValue (2) for a hint or an
            unknown language. NoQueryExecutionPlans (291) if a prefix field of the index has no
            equality predicate, or if `$text` is in an `$or` that has an unindexed branch.
    """
    node = query.filter.text
    assert node is not None
    if query.hint:
        raise MongoError(Code.BAD_VALUE, "text and hint not allowed in same query")
    _reject_negated(query.filter.tree)
    index = _text_index(query)
    if not satisfies_partial_filter(query, index, predicates):
        raise MongoError(
            Code.NO_QUERY_EXECUTION_PLANS,
            PLANNER_ERROR_PREFIX + "the query does not imply the filter of the partial text index",
        )
    fields = fields_of_text(index.spec)
    search = retain(_search(node, fields))
    query.original_tree = query.filter.after_guard.tree
    query.filter = query.filter.with_text(lambda doc: fields.matches(doc, search), fields.names)
    if any(conjunct is node for conjunct in predicates.conjuncts):
        return Candidate(_text_node(query, index, search, predicates, node))
    return Candidate(_union(query, index, search, predicates))


@pausable
def score_of(query: Query, document: Document) -> float:
    """Return the score that the plan of a `$text` query gives a matching document."""
    assert query.filter.text is not None
    fields = fields_of_text(_text_index(query).spec)
    return _score(fields, _search(query.filter.text, fields), document)


@pausable
def _scorer(query: Query) -> Callable[[Document], float | None]:
    """Return the function that scores a match of an `$or`, unless only other branches match it."""
    assert query.filter.text is not None
    fields = fields_of_text(_text_index(query).spec)
    search = _search(query.filter.text, fields)
    matches = compile_match(_text_branch(query.filter.tree), query.filter.context)
    return lambda doc: _score(fields, search, doc) if matches(doc, query.env) else None


def _text_branch(node: tree.Node) -> tree.Node:
    """Return the innermost `$or` branch that contains `$text`, or the whole filter if none does."""
    for union in walk(node):
        for branch in union.children if isinstance(union, tree.Or) else ():
            if tree.Text in map(type, walk(branch)):
                return _text_branch(branch)
    return node


@pausable
def _score(fields: TextFields, search: Search, document: Document) -> float:
    scores = fields.scores(document)
    total = 0.0
    for term in paced(search.bounds):
        total += scores.get(term, 0.0)  # `sum` compensates for rounding, unlike `TextOr`
    return total


def _reject_negated(node: tree.Node) -> None:
    """Raise BadValue (2) if `$text` appears inside `$nor`."""
    if isinstance(node, tree.Nor) and any(
        isinstance(descendant, tree.Text) for descendant in walk(node)
    ):
        raise MongoError(Code.BAD_VALUE, "text expression not allowed in nor")
    if isinstance(node, (tree.And, tree.Or)):
        for child in node.children:
            _reject_negated(child)


def _text_index(query: Query) -> Index:
    for index in usable_indexes(query):
        if index.kind == "text":
            return index
    if any(index.kind == "text" for index in query.collection.indexes.values()):
        raise MongoError(
            Code.NO_QUERY_EXECUTION_PLANS,
            PLANNER_ERROR_PREFIX + "need exactly one text index for $text query",
        )
    raise MongoError(Code.INDEX_NOT_FOUND, "text index required for $text query")


@pausable
def _search(node: tree.Text, fields: TextFields) -> Search:
    version = fields.language.version
    language = fields.language if node.language is None else find_language(node.language, version)
    if language is None:
        raise MongoError(
            Code.BAD_VALUE,
            f'unsupported language: "{node.language}" for text index version {version}',
        )
    return parse_search(
        node.search,
        language,
        case_sensitive=node.case_sensitive,
        diacritic_sensitive=node.diacritic_sensitive,
    )


@pausable
def _text_node(
    query: Query, index: Index, search: Search, predicates: Predicates, text: tree.Text
) -> Node:
    scans, prefix = _scans(index, search, predicates)
    rest = [node for node in predicates.conjuncts if node is not text]
    residual = enumeration.conjunction(rest)
    child: Node
    if query.needs_meta:
        child = ScoredText(scans, residual, search.is_plain)
    elif not scans:
        child = nodes.Eof()
    else:
        found: Node = scans[0] if len(scans) == 1 else nodes.Or(scans)
        child = FetchText(found, residual, search.is_plain)
    return TextMatch(child, index, prefix, search)


@pausable
def _scans(
    index: Index, search: Search, predicates: Predicates
) -> tuple[tuple[nodes.IndexScan, ...], Document]:
    """Return the scans of the terms, and the equality values of the index's prefix fields."""
    names = list(index.key_pattern)
    prefix_fields = names[: names.index(TERM)]
    found = [_prefix_bounds(predicates, name) for name in prefix_fields]
    if any(not part.is_points or len(part.intervals) != 1 for part in found):
        raise MongoError(
            Code.NO_QUERY_EXECUTION_PLANS,
            PLANNER_ERROR_PREFIX
            + "failed to use text index to satisfy $text query (if text index is "
            "compound, are equality predicates given for all prefix fields?)",
        )
    prefix = {
        name: part.intervals[0].low_value for name, part in zip(prefix_fields, found, strict=True)
    }
    columns = layout_of(index).columns
    scans = []
    for terms in paced(_term_groups(search.bounds), 20):
        fields = [*found, FieldBounds(terms)]
        fields += [intervals.UNBOUNDED] * (len(names) - len(fields))
        # Omit the fields after the term, so that the range's lower bound ends where scores begin.
        count = len(found) + 1
        ranges = key_ranges(fields[:count], columns[:count])
        scans.append(nodes.IndexScan(index, tuple(fields), ranges, index.key_pattern))
    return retain(tuple(scans)), prefix


@pausable
def _prefix_bounds(predicates: Predicates, path: str) -> FieldBounds:
    """Return the bounds of a prefix field. It holds no arrays, so one is a value like any other."""
    for node in predicates.on_path(path) if path in predicates.by_path else ():
        if isinstance(node, tree.Compare) and node.op == "$eq" and type(node.value) is list:
            return FieldBounds((intervals.point(node.value),))
    return index_bounds(predicates, [IndexField(path)]).fields[0]


@pausable
def _term_groups(terms: list[str]) -> list[Intervals]:
    """Return the terms of each scan. Their keys are equally long, so the scores begin alike."""
    if len(terms) <= SCAN_TERMS:
        return [(intervals.point(term),) for term in terms]
    by_length: dict[int, list[Interval]] = {}
    for point in map(intervals.point, paced(terms, 4)):
        by_length.setdefault(len(point.low[0]), []).append(point)
    return [
        intervals.union(points[start : start + SCAN_TERMS])
        for points in by_length.values()
        for start in range(0, len(points), SCAN_TERMS)
    ]


def _union(query: Query, index: Index, search: Search, predicates: Predicates) -> Node:
    """Return the plan for `$text` in a branch of `$or`. Every branch must have an index."""
    for conjunct in predicates.conjuncts:
        if not isinstance(conjunct, tree.Or):
            continue
        rest = [node for node in predicates.conjuncts if node is not conjunct]
        branches: list[Any] = []
        for child in conjunct.children:
            all_predicates = Predicates(tree.And((child, *rest)), query.env)
            branches.append(_branch(query, index, search, child, all_predicates))
        if all(branch is not None for branch in branches):
            return _fetch_union(branches, predicates)
    raise MongoError(
        Code.NO_QUERY_EXECUTION_PLANS,
        PLANNER_ERROR_PREFIX + "Failed to produce a solution for TEXT under OR "
        "- other non-TEXT clauses under OR have to be indexed as well.",
    )


def _branch(
    query: Query, index: Index, search: Search, child: tree.Node, all_predicates: Predicates
) -> Node | None:
    branch_predicates = Predicates(child, query.env)
    if any(isinstance(node, tree.Text) for node in branch_predicates.conjuncts):
        scans, _prefix = _scans(index, search, all_predicates)
        return nodes.Or(scans) if scans else nodes.Eof()
    found = [
        index_access
        for other in usable_indexes(query)
        if (index_access := access_of(query, other, branch_predicates)) is not None
        and index_access.is_useful
    ]
    return min(found, key=enumeration.selectivity_rank).scan() if found else None


def _fetch_union(branches: list[Node], predicates: Predicates) -> Node:
    """Return a node that fetches the union of the branches and applies the whole filter."""
    residual = enumeration.residual_of(predicates, frozenset())
    return FetchText(nodes.Or(tuple(branches)), residual, is_plain=False)
