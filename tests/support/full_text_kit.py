"""A full-text index without a server."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

from psdb_base.encoding import bson_codec
from psdb_base.scheduling.pausing import pace
from psdb_query.search.fulltext.definition import parse_definition
from psdb_query.search.fulltext.query import parse_query
from psdb_query.search.model import SearchScope

Doc = dict[str, Any]

SMALL_THRESHOLDS = {
    "psdb_query.search.fulltext.matching.phrases._FEW_DOCUMENTS": 1,
    "psdb_query.search.fulltext.results.sorting._BLOCK_MIN": 2,
    "psdb_query.search.segments.builders._RUN_BYTES": 600,
    "psdb_query.search.segments.builders._SPARSE_BYTES": 400,
    "psdb_query.search.segments.columns.VECTOR_PAGE_BYTES": 512,
    "psdb_query.search.segments.columns._PLACED_TERMS": 3,
    "psdb_query.search.segments.contents.SEGMENT_BYTES": 100_000,
    "psdb_query.search.segments.paged.PAGE_BYTES": 16,
    "psdb_query.search.segments.terms._COMPARED_TERMS": 5,
    "psdb_query.search.segments.terms._MERGED_TERMS": 4,
    "psdb_query.search.segments.terms._SAMPLE_STRIDE": 3,
    "psdb_query.search.segments.contents._MEASURE_BYTES": 300,
    "psdb_query.search.slices.BATCH": 7,
    "psdb_query.search.vector.scan._EXACT_ELEMENTS": 1,
    "psdb_query.search.vector.scan._BLOCK_ROWS": 20,
}
"""With these, a few documents fill several pages, runs and segments."""


@contextmanager
def at_pause_points(action: Callable[[], object]) -> Iterator[None]:
    """Do what another task might do at every call of `pace` in the block, except in `action`."""

    def observe(frame: FrameType, event: str, _: object) -> None:
        if event == "call" and frame.f_code is pace.__code__:
            action()

    sys.setprofile(observe)
    try:
        yield
    finally:
        sys.setprofile(None)


def text(query: Any, path: Any = "t", **options: Any) -> Doc:
    return {"text": {"query": query, "path": path, **options}}


def static(**fields: Any) -> Doc:
    """Return a definition. A string stands for a type without options."""
    types = {name: {"type": one} if type(one) is str else one for name, one in fields.items()}
    return {"mappings": {"fields": types}}


class Stored:
    """A document as a collection holds it."""

    is_plain = True

    def __init__(self, document: Doc) -> None:
        self.raw = bson_codec.encode(document)


def publish(contents: Any, changes: dict[int, Doc | None]) -> None:
    remaining = {key: None if one is None else Stored(one) for key, one in changes.items()}
    while remaining:
        remaining = contents.apply(remaining)
    contents.publish()


def settle(contents: Any, changes: dict[int, Doc | None]) -> None:
    """Apply changes, publish them and merge segments, as the server's tasks do."""
    publish(contents, changes)
    while contents.merge():
        pass


class Index:
    """An index whose keys are the positions of its initial documents. A string is `{t: string}`."""

    def __init__(self, documents: Iterable[Any] = (), definition: Doc | None = None) -> None:
        parsed = parse_definition(definition or {"mappings": {"dynamic": True}})
        self.contents = parsed.create_contents()
        self.documents: dict[int, Doc] = {}
        self._changes: dict[int, Doc | None] = {}
        for key, document in enumerate(documents):
            self.put(key, {"t": document} if type(document) is str else document)

    def put(self, key: int, document: Doc) -> None:
        self.documents[key] = document
        self._changes[key] = document

    def remove(self, key: int) -> None:
        self.documents.pop(key, None)
        self._changes[key] = None

    def advance(self) -> None:
        """Index all changes."""
        changes, self._changes = self._changes, {}
        settle(self.contents, changes)

    def results(self, spec: Doc, **scope: Any) -> Any:
        self.advance()
        return parse_query(spec, "$search").search(self.contents, SearchScope(**scope))

    def scores(self, spec: Doc) -> dict[int, float]:
        return {hit.key: hit.score for hit in self.results(spec).hits()}

    def ranked(self, spec: Doc) -> list[int]:
        return [hit.key for hit in self.results(spec).hits()]

    def found(self, spec: Doc) -> list[int]:
        return sorted(self.ranked(spec))

    def rows(self, spec: Doc) -> list[tuple[Doc, Doc]]:
        """Return each output document with its metadata."""
        results = self.results(spec)
        return [results.present(hit, self.documents[hit.key]) for hit in results.hits()]

    def meta(self, spec: Doc) -> Doc:
        self.advance()
        query = parse_query(spec, "$searchMeta")
        return query.combine([query.search(self.contents, SearchScope()).summary()])
