"""The `moreLikeThis` operator, which searches for the most distinctive terms of examples."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterator
from typing import Any, Final

from psdb_base.scheduling.pausing import pace
from psdb_query.search.fulltext.index.mappings import flattened
from psdb_query.search.fulltext.matching.matches import Matches
from psdb_query.search.fulltext.matching.paths import Path, text_field
from psdb_query.search.fulltext.matching.searcher import Operator, Searcher
from psdb_query.search.fulltext.matching.text_fields import TextField
from psdb_query.search.options import Options

_TERMS_MAX: Final = 25
_TOKENS_EXAMINED_MAX: Final = 5000
"""The limit for each field."""


def _values(document: dict[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, field in document.items():
        for value in flattened(field):
            if type(value) is dict:
                yield from _values(value, f"{prefix}{name}.")
            else:
                yield prefix + name, value


def _term_counts(field: TextField, texts: list[str]) -> Counter[str]:
    terms: list[str] = []
    for text in texts:
        for batch in field.type.search_analyzer.batches(text):
            terms += [token.term for token in batch]
            if len(terms) >= _TOKENS_EXAMINED_MAX:
                return Counter(terms[:_TOKENS_EXAMINED_MAX])
            pace(3 * len(batch) + min(len(text), 1000))
    return Counter(terms)


def parse_more_like_this(options: Options) -> Operator:
    examples = [like.raw for like in options.children("like", options.one_or_more("like"))]

    def run(searcher: Searcher) -> Matches:
        texts: dict[str, list[str]] = {}
        for example in examples:
            for path, value in _values(example):
                if type(value) is str and searcher.columns(path, "string"):
                    texts.setdefault(path, []).append(value)
                pace(1)
        fields = {}
        ranked = []
        for path, values in texts.items():
            field = fields[path] = text_field(searcher, Path(path))
            for term, count in _term_counts(field, values).items():
                if frequency := field.document_frequency(term):
                    ranked.append((-count * field.idf(frequency), path, term))
                pace(1)
        best = heapq.nsmallest(_TERMS_MAX, ranked)
        searcher.clauses.add(max(len(best), 1))
        return searcher.any_of(fields[path].term(term) for _, path, term in best)

    return run
