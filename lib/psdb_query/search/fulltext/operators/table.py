"""The table of operators, and the options that all of them share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec import Struct

from psdb_query.search.fulltext.matching.matches import Matches
from psdb_query.search.fulltext.matching.scores import parse_score
from psdb_query.search.fulltext.matching.searcher import Operator, Searcher, check_clause_count
from psdb_query.search.fulltext.operators import geo, nested, text, values
from psdb_query.search.fulltext.operators.more_like_this import parse_more_like_this
from psdb_query.search.fulltext.operators.query_string import parse_query_string
from psdb_query.search.fulltext.operators.span import parse_span
from psdb_query.search.options import Options


class OperatorKind(Struct, frozen=True):
    """A row of the table.

    Attributes:
        nests: Whether `parse` takes a second argument, the parser of inner operators.
        filters_facets: Whether it accepts `doesNotAffect`.
        reads_score: Whether `parse` handles `score` itself.
    """

    parse: Callable[..., Operator]
    nests: bool = False
    filters_facets: bool = False
    reads_score: bool = False


OPERATORS: Final[dict[str, OperatorKind]] = {
    "autocomplete": OperatorKind(text.parse_autocomplete),
    "compound": OperatorKind(nested.parse_compound, nests=True, filters_facets=True),
    "embeddedDocument": OperatorKind(nested.parse_embedded_document, nests=True, reads_score=True),
    "equals": OperatorKind(values.parse_equals, filters_facets=True),
    "exists": OperatorKind(values.parse_exists),
    "geoShape": OperatorKind(geo.parse_geo_shape),
    "geoWithin": OperatorKind(geo.parse_geo_within),
    "hasAncestor": OperatorKind(nested.parse_has_ancestor, nests=True),
    "hasRoot": OperatorKind(nested.parse_has_root, nests=True),
    "in": OperatorKind(values.parse_in, filters_facets=True),
    "moreLikeThis": OperatorKind(parse_more_like_this),
    "near": OperatorKind(values.parse_near),
    "phrase": OperatorKind(text.parse_phrase),
    "queryString": OperatorKind(parse_query_string),
    "range": OperatorKind(values.parse_range, filters_facets=True),
    "regex": OperatorKind(text.parse_regex),
    "span": OperatorKind(parse_span, reads_score=True),
    "term": OperatorKind(text.parse_term),
    "text": OperatorKind(text.parse_text),
    "wildcard": OperatorKind(text.parse_wildcard),
}


class OperatorParser:
    """Parses the operators of one stage.

    Attributes:
        unaffected_facets: The names that appear in any `doesNotAffect`.
    """

    def __init__(self) -> None:
        self.unaffected_facets: set[str] = set()
        self._leaves = 0

    def parse(self, holder: Options) -> Operator:
        """Parse a document that holds one operator and nothing else."""
        with holder:
            return self.parse_named(holder, holder.one_of(OPERATORS))

    def parse_named(self, holder: Options, name: str) -> Operator:
        kind = OPERATORS[name]
        self._leaves += not kind.nests
        check_clause_count(self._leaves)
        with holder.child(name) as options:
            inner = kind.parse(options, self.parse) if kind.nests else kind.parse(options)
            if kind.reads_score:
                return inner
            rescore = parse_score(options)
            exempt = kind.filters_facets and options.has("doesNotAffect")
            unaffected = frozenset(options.strings("doesNotAffect") if exempt else ())
        self.unaffected_facets |= unaffected

        def run(searcher: Searcher) -> Matches:
            if searcher.facet in unaffected:
                return searcher.neutral()
            matches = inner(searcher)
            return rescore(searcher, matches)

        return run
