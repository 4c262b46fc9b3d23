"""Facets, which count the matching documents by value or by range."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Any, Final

from bson.int64 import Int64
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace, paced
from psdb_query.search.arrays import Array, distinct
from psdb_query.search.fulltext.index.indexer import type_name
from psdb_query.search.fulltext.matching.searcher import Searcher
from psdb_query.search.model import search_error
from psdb_query.search.options import Options
from psdb_query.search.slices import batched, pace_elements

_BUCKETS_MAX: Final = 1000
_FACETS_MAX: Final = 1024
_KINDS: Final = {
    "date": ("dateFacet", "date"),
    "number": ("numberFacet", "number"),
    "string": ("stringFacet", "token"),
}


def _count_documents(docs: Array, buckets: Array, bucket_count: int) -> Array:
    """Count the documents in each bucket, once even if several of their values fall into it."""
    if (docs[1:] == docs[:-1]).any():
        buckets = distinct(np.sort(docs * bucket_count + buckets)) % bucket_count
    return np.bincount(buckets, minlength=bucket_count)


class _Facet(Struct, frozen=True):
    path: str
    kinds: tuple[str, str]

    def locate(self, searcher: Searcher) -> tuple[Searcher, str]:
        """Return the column's level and kind. Raises UnknownError (8) if none is mapped."""
        for level in (searcher.level, *searcher.level.descendants()):
            for kind in self.kinds:
                if kind in level.types_at(self.path):
                    return searcher.at(level), kind
        raise search_error(
            f"Path '{self.path}' needs to be indexed as {self.kinds[1]} or {self.kinds[0]}"
        )

    def _entries(self, searcher: Searcher, docs: Array) -> Iterator[tuple[Any, Array, Array]]:
        """Yield each segment's column, and the matching document and the value of its entries."""
        inner, kind = self.locate(searcher)
        matching = searcher.mask(docs)
        for placed in inner.columns(self.path, kind):
            owners, values = placed.entries()
            owners = inner.ancestors(owners, searcher.level)
            kept = matching[owners]
            yield placed.column, owners[kept], values[kept]


class StringFacet(_Facet, frozen=True):
    bucket_count: int

    def count(self, searcher: Searcher, docs: Array) -> list[Any]:
        """Return values with their counts: all of them if they may be common on other shards."""
        totals: dict[bytes, int] = {}
        for column, owners, ordinals in self._entries(searcher, docs):
            terms = column.dictionary.load()
            counts = _count_documents(owners, ordinals, len(terms))
            pace_elements(4 * len(column.docs))
            for batch in batched(np.flatnonzero(counts).tolist()):
                for term, count in zip(
                    map(terms.__getitem__, batch), counts[batch].tolist(), strict=True
                ):
                    totals[term] = totals.get(term, 0) + count
                pace(len(batch) // 2)
        pairs = []
        for some in batched(totals.items()):
            pairs += [[term.decode(), count] for term, count in some]
            if not searcher.is_partial:
                pairs = self._most_frequent(pairs)
            pace(len(some))
        return pairs

    def buckets(self, shards: list[list[Any]]) -> list[Document]:
        counts: Counter[str] = Counter()
        for pairs in shards:
            for value, count in paced(pairs):
                counts[value] += count
        top = self._most_frequent(paced(counts.items()))
        return [{"_id": value, "count": Int64(count)} for value, count in top]

    def _most_frequent(self, pairs: Iterable[Any]) -> list[Any]:
        return heapq.nsmallest(self.bucket_count, pairs, lambda pair: (-pair[1], pair[0]))


class RangeFacet(_Facet, frozen=True):
    boundaries: list[Any]
    default: str | None

    def count(self, searcher: Searcher, docs: Array) -> list[Any]:
        """Return the count of each range, and last that of the other values."""
        edges = np.array([edge if type(edge) is float else int(edge) for edge in self.boundaries])
        counts = np.zeros(len(edges), np.int64)
        for column, owners, values in self._entries(searcher, docs):
            # Values below the first boundary wrap around to the last bucket.
            buckets = (np.searchsorted(edges, values, side="right") - 1) % len(edges)
            counts += _count_documents(owners, buckets, len(edges))
            pace_elements(4 * len(column.docs))
        return list(counts.tolist())

    def buckets(self, shards: list[list[Any]]) -> list[Document]:
        names = [*self.boundaries[:-1], self.default]
        return [
            {"_id": name, "count": Int64(sum(counts))}
            for name, *counts in zip(names, *shards, strict=True)
            if name is not None
        ]


type Facet = StringFacet | RangeFacet


def parse_facets(options: Options) -> dict[str, Facet]:
    if not 0 < len(options.raw) <= _FACETS_MAX:
        raise options.error(f"must have between 1 and {_FACETS_MAX} facets")
    return {name: _parse_facet(options.child(name)) for name in options.raw}


def _parse_facet(options: Options) -> Facet:
    with options:
        kind, path = options.choice("type", _KINDS), options.string("path", empty=True)
        if kind == "string":
            count = options.integer("numBuckets", 10, low=1, high=_BUCKETS_MAX)
            return StringFacet(path, _KINDS[kind], count)
        boundaries = options.array("boundaries", limit=_BUCKETS_MAX)
        if any(type_name(boundary) != kind for boundary in boundaries):
            raise options.error(f"must contain only values of type {kind}", "boundaries")
        if len(boundaries) < 2 or not all(low < high for low, high in pairwise(boundaries)):
            raise options.error("must contain at least 2 values in ascending order", "boundaries")
        default = options.string("default", empty=True) if options.has("default") else None
        return RangeFacet(path, _KINDS[kind], boundaries, default)
