"""The operators that contain other operators: `compound` and the joins between nesting levels."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.numpy_import import np
from psdb_query.search.arrays import runs
from psdb_query.search.fulltext.index.levels import Level
from psdb_query.search.fulltext.matching.matches import Matches, detail, single_precision
from psdb_query.search.fulltext.matching.scores import Rescore, parse_score
from psdb_query.search.fulltext.matching.searcher import Operator, Searcher
from psdb_query.search.model import search_error
from psdb_query.search.options import Options

type ParseOperator = Callable[[Options], Operator]
"""Parses a document that holds exactly one operator."""

_OCCURRENCES: Final = ("must", "filter", "should", "mustNot")
_AGGREGATES: Final[dict[str, Any]] = {
    "maximum": np.maximum,
    "mean": np.add,
    "minimum": np.minimum,
    "sum": np.add,
}


def parse_compound(options: Options, parse: ParseOperator) -> Operator:
    must, filters, should, must_not = (
        [*map(parse, options.children(name, options.one_or_more(name)))]
        if options.has(name)
        else []
        for name in _OCCURRENCES
    )
    if not (must or filters or should or must_not):
        raise options.error(f"must contain at least one of [{', '.join(_OCCURRENCES)}]")
    minimum = options.integer("minimumShouldMatch", 0, high=len(should))

    def run(searcher: Searcher) -> Matches:
        only_excludes = not (must or filters or should)
        return searcher.combine(
            must=(clause(searcher) for clause in must),
            filters=[searcher.everything()]
            if only_excludes
            else (clause(searcher) for clause in filters),
            should=(clause(searcher) for clause in should),
            must_not=(clause(searcher.negated()) for clause in must_not),
            minimum_should=minimum,
        )

    return run


def embedded_level(outer: Level, path: str) -> Level:
    for level in outer.descendants():
        if level.path == path:
            return level
    inside = f" inside '{outer.path}'" if outer.parent else ""
    raise search_error(f"Path '{path}' needs to be indexed as embeddedDocuments{inside}")


def _parse_embedded_score(options: Options) -> tuple[str, Rescore]:
    if not options.has("score") or not options.child("score").has("embedded"):
        return "sum", parse_score(options)
    with options.child("score") as score, score.child("embedded") as embedded:
        return embedded.choice("aggregate", _AGGREGATES, "sum"), parse_score(embedded, "outerScore")


def parse_embedded_document(options: Options, parse: ParseOperator) -> Operator:
    path, inner = options.string("path"), parse(options.child("operator"))
    aggregate, rescore = _parse_embedded_score(options)

    def run(searcher: Searcher) -> Matches:
        level = embedded_level(searcher.level, path)
        children = inner(searcher.at(level))
        parents = searcher.at(level).ancestors(children.docs, searcher.level)
        starts = runs(parents)
        counts = np.diff(starts, append=len(parents))
        totals = _AGGREGATES[aggregate].reduceat(children.scores.astype(float), starts)
        scores = single_precision(totals / counts if aggregate == "mean" else totals)

        def explain(at: int) -> Document:
            own = range(starts[at], starts[at] + counts[at])
            best = max(own, key=children.scores.__getitem__)
            description = f"{aggregate} of {counts[at]} embedded documents, of which the best is:"
            return detail(scores[at], description, [children.explain(best)])

        return rescore(searcher, Matches(parents[starts], scores, explain))

    return run


def _within_ancestor(inner: Operator, is_wanted: Callable[[Level], bool], what: str) -> Operator:
    """Match the embedded documents whose ancestor matches, with the ancestor's score."""

    def run(searcher: Searcher) -> Matches:
        ancestor = searcher.level.parent
        while ancestor is not None and not is_wanted(ancestor):
            ancestor = ancestor.parent
        if ancestor is None:
            raise search_error(f"{what} requires a returnScope or an embeddedDocument below it")
        found = inner(searcher.at(ancestor))
        docs = searcher.everything().docs
        owners = searcher.ancestors(docs, ancestor)
        kept = searcher.at(ancestor).mask(found.docs)[owners]
        indexes = np.searchsorted(found.docs, owners[kept])
        return Matches(docs[kept], found.scores[indexes], lambda at: found.explain(indexes[at]))

    return run


def parse_has_ancestor(options: Options, parse: ParseOperator) -> Operator:
    path, inner = options.string("ancestorPath"), parse(options.child("operator"))
    return _within_ancestor(inner, lambda level: level.path == path, f"hasAncestor of '{path}'")


def parse_has_root(options: Options, parse: ParseOperator) -> Operator:
    inner = parse(options.child("operator"))
    return _within_ancestor(inner, lambda level: level.parent is None, "hasRoot")
