"""The specification of a `$search` or `$searchMeta` stage, and its results."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from bson.int64 import Int64
from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.numpy_import import np
from psdb_query.search.fulltext.index.contents import FullTextContents
from psdb_query.search.fulltext.index.mappings import values_at
from psdb_query.search.fulltext.matching.matches import Matches
from psdb_query.search.fulltext.matching.searcher import Operator, Searcher
from psdb_query.search.fulltext.operators.nested import embedded_level
from psdb_query.search.fulltext.operators.table import OPERATORS, OperatorParser
from psdb_query.search.fulltext.results.facets import Facet, parse_facets
from psdb_query.search.fulltext.results.highlights import (
    Highlighter,
    HighlightOptions,
    parse_highlight,
    prepare_highlighter,
)
from psdb_query.search.fulltext.results.sorting import (
    BY_SCORE,
    Ordering,
    Position,
    SortKey,
    order_matches,
    parse_sort,
    parse_token,
)
from psdb_query.search.model import Hit, SearchScope, search_error
from psdb_query.search.options import Options

_NOT_A_BOOLEAN: Final = 13111


class FullTextQuery(Struct, frozen=True, kw_only=True):
    """Implements `psdb_query.search.model.Query`.

    Attributes:
        returns_hits: False for `$searchMeta`.
        unaffected_facets: The facets for which some clauses of the operator are ignored.
        start: The position that the results follow, or precede if `backward` is set.
        return_scope: The path of the embedded documents that are searched and returned.
    """

    index: str
    operator: Operator
    returns_hits: bool
    count_type: str
    facets: dict[str, Facet]
    unaffected_facets: set[str]
    sort: tuple[SortKey, ...]
    start: Position | None
    backward: bool
    highlight: HighlightOptions | None
    score_details: bool
    return_stored_source: bool
    return_scope: str | None

    def search(self, contents: FullTextContents, scope: SearchScope) -> FullTextResults:
        snapshot = contents.snapshot()
        level = contents.root
        if self.return_scope is not None:
            level = embedded_level(level, self.return_scope)
        if self.return_stored_source and level.mapping.stored_source is None:
            where = f"path '{level.path}'" if level.parent else "this index"
            raise search_error(f"returnStoredSource is set, but {where} has no storedSource")
        searcher = Searcher(
            contents, snapshot, level, explains=self.score_details, is_partial=bool(scope.shard)
        )
        for facet in self.facets.values():
            facet.locate(searcher)
        matches = self.matches(searcher, scope)
        ordering = highlighter = None
        if self.returns_hits:
            ordering = order_matches(searcher, matches, self.sort, scope.shard)
            if self.highlight is not None:
                highlighter = prepare_highlighter(searcher, self.highlight)
        return FullTextResults(self, searcher, scope, matches, ordering, highlighter)

    def matches(self, searcher: Searcher, scope: SearchScope) -> Matches:
        matches = self.operator(searcher)
        if not len(scope.excluded):
            return matches
        keys = searcher.keys(matches.docs)
        return matches.select(~np.isin(keys, np.asarray(scope.excluded)))

    def combine(self, summaries: list[Document]) -> Document:
        if not summaries:
            return {"count": {"total": Int64(0)}}
        result: Document = {"count": {self.count_type: Int64(sum(s["count"] for s in summaries))}}
        if self.facets:
            result["facet"] = {
                name: {"buckets": facet.buckets([summary["facets"][at] for summary in summaries])}
                for at, (name, facet) in enumerate(self.facets.items())
            }
        return result


class FullTextResults(Struct, frozen=True):
    """Implements `psdb_query.search.model.Results`. A hit's `part` is its index in `matches`."""

    query: FullTextQuery
    searcher: Searcher
    scope: SearchScope
    matches: Matches
    ordering: Ordering | None
    highlighter: Highlighter | None

    def hits(self) -> Iterator[Hit]:
        if self.ordering is None:
            return
        query, keys, scores = self.query, self.ordering.record_keys, self.matches.scores
        hint = self.scope.limit or 0
        for index in self.ordering.indexes(query.start, backward=query.backward, hint=hint):
            yield Hit(keys.item(index), scores.item(index), index)

    def _position(self, hit: Hit) -> Position:
        assert self.ordering is not None
        return self.ordering.position(hit.part)

    def present(self, hit: Hit, document: Document) -> tuple[Document, dict[str, Any]] | None:
        level, position = self.searcher.level, self._position(hit)
        if level.parent is not None:
            elements = (value for value in values_at(document, level.path) if type(value) is dict)
            element = next(islice(elements, position.element, None), None)
            if element is None:
                return None
            document = element
        meta = {"searchScore": hit.score, "searchSequenceToken": position.to_token()}
        if self.highlighter is not None:
            meta["searchHighlights"] = self.highlighter.highlights(document)
        if self.query.score_details:
            meta["searchScoreDetails"] = self.matches.explain(hit.part)
        if self.query.return_stored_source and level.mapping.stored_source is not None:
            document = level.mapping.stored_source.select(document)
        return document, meta

    def merge_key(self, hit: Hit) -> bytes:
        key = self._position(hit).to_bytes(self.query.sort)
        return order.descending(key) if self.query.backward else key

    def summary(self) -> Document:
        facets = []
        for name, facet in self.query.facets.items():
            matches = self.matches
            if name in self.query.unaffected_facets:
                matches = self.query.matches(self.searcher.for_facet(name), self.scope)
            facets.append(facet.count(self.searcher, matches.docs))
        return {"count": len(self.matches.docs), "facets": facets}


def parse_query(spec: Document, stage: str) -> FullTextQuery:
    """Validate a stage. Raises UnknownError (8) for nearly every mistake."""
    returns_hits = stage == "$search"
    for name in ("returnStoredSource", "scoreDetails"):
        if returns_hits and type(spec.get(name, False)) is not bool:
            raise MongoError(_NOT_A_BOOLEAN, f"wrong type for field ({name}): expected a bool")
    with Options(spec) as options:
        index = options.string("index", "default")
        _check_execution_options(options)
        sort = parse_sort(options.child("sort")) if options.has("sort") else BY_SCORE
        paging = [name for name in ("searchAfter", "searchBefore") if options.has(name)]
        if len(paging) > 1:
            raise options.error("searchAfter and searchBefore cannot be used together")
        stored_source = options.boolean("returnStoredSource", False)
        return_scope = _parse_return_scope(options)
        if return_scope is not None and returns_hits and not stored_source:
            raise options.error("requires returnStoredSource: true", "returnScope")
        count_type = _parse_count(options)
        score_details = options.boolean("scoreDetails", False)
        highlight = (
            parse_highlight(options.child("highlight")) if options.has("highlight") else None
        )
        parser = OperatorParser()
        operator, facets = _parse_operator_or_facet(options, parser)
        return FullTextQuery(
            index=index,
            operator=operator,
            returns_hits=returns_hits,
            count_type=count_type,
            facets=facets,
            unaffected_facets=parser.unaffected_facets,
            sort=sort,
            start=parse_token(options, paging[0], sort) if paging else None,
            backward=paging == ["searchBefore"],
            highlight=highlight,
            score_details=score_details,
            return_stored_source=stored_source,
            return_scope=return_scope,
        )


def _check_execution_options(options: Options) -> None:
    """Validate the options that concern only the servers and the analytics of MongoDB Atlas."""
    options.boolean("concurrent", False)
    for name, field in (("searchNodePreference", "key"), ("tracking", "searchTerms")):
        if options.has(name):
            with options.child(name) as inner:
                inner.string(field)


def _parse_count(parent: Options) -> str:
    with parent.child("count", {}) as options:
        # Counts are always exact, which satisfies any threshold.
        options.integer("threshold", 1000)
        return options.choice("type", ("lowerBound", "total"), "lowerBound")


def _parse_return_scope(parent: Options) -> str | None:
    if not parent.has("returnScope"):
        return None
    with parent.child("returnScope") as options:
        return options.string("path")


def _parse_operator_or_facet(
    options: Options, parser: OperatorParser
) -> tuple[Operator, dict[str, Facet]]:
    name = options.one_of([*OPERATORS, "facet"])
    if name != "facet":
        return parser.parse_named(options, name), {}
    with options.child("facet") as collector:
        facets = parse_facets(collector.child("facets"))
        if not collector.has("operator"):
            return lambda searcher: searcher.everything(), facets
        return parser.parse(collector.child("operator")), facets
