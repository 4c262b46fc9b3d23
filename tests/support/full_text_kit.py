"""A full-text index without a server."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator
from itertools import islice
from typing import Any

from psdb_base.encoding import bson_codec
from psdb_query.search.fulltext.definition import parse_definition
from psdb_query.search.fulltext.query import parse_query
from psdb_query.search.model import Scope
from psdb_query.search.slices import finished

Doc = dict[str, Any]

SMALL_THRESHOLDS = {
    "psdb_base.scheduling.pausing.PAUSE_STEPS": 100,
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
    "psdb_query.search.segments.contents._MEASURE_STEPS": 40,
    "psdb_query.search.slices.BATCH": 7,
    "psdb_query.search.vector.scan._EXACT_ELEMENTS": 1,
    "psdb_query.search.vector.scan._BLOCK_ROWS": 20,
}
"""With these, a few documents fill several pages, runs and segments, and every search pauses."""


finish = finished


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


def settle(contents: Any, changes: dict[int, Doc | None]) -> Generator[None, None, None]:
    """Apply changes, publish them and merge segments, as the server's tasks do."""
    yield from contents.apply(
        {key: None if document is None else Stored(document) for key, document in changes.items()}
    )
    yield from contents.publish()
    while (yield from contents.merge()):
        yield


class Index:
    """An index whose keys are the positions of its initial documents. A string is `{t: string}`."""

    def __init__(self, documents: Iterable[Any] = (), definition: Doc | None = None) -> None:
        parsed = parse_definition(definition or {"mappings": {"dynamic": True}})
        self.contents = parsed.create_contents()
        self.documents: dict[int, Doc] = {}
        self._changes: dict[int, Doc | None] = {}
        self._work: Iterator[None] = iter(())
        for key, document in enumerate(documents):
            self.put(key, {"t": document} if type(document) is str else document)

    def put(self, key: int, document: Doc) -> None:
        self.documents[key] = document
        self._changes[key] = document

    def remove(self, key: int) -> None:
        self.documents.pop(key, None)
        self._changes[key] = None

    def advance(self, steps: int | None = None) -> int:
        """Take some steps toward indexing all changes, by default all; return their number."""
        taken = sum(1 for _ in islice(self._work, steps))
        if taken != steps:
            self._work, self._changes = settle(self.contents, self._changes), {}
            taken += sum(1 for _ in islice(self._work, steps and steps - taken))
        return taken

    def results(self, spec: Doc, **scope: Any) -> Any:
        self.advance()
        return finish(parse_query(spec, "$search").search(self.contents, Scope(**scope)))

    def scores(self, spec: Doc) -> dict[int, float]:
        return {hit.key: hit.score for hit in self.results(spec).hits()}

    def ranked(self, spec: Doc) -> list[int]:
        return [hit.key for hit in self.results(spec).hits()]

    def found(self, spec: Doc) -> list[int]:
        return sorted(self.ranked(spec))

    def rows(self, spec: Doc) -> list[tuple[Doc, Doc]]:
        """Return each output document with its metadata."""
        results = self.results(spec)
        return [finish(results.present(hit, self.documents[hit.key])) for hit in results.hits()]

    def meta(self, spec: Doc) -> Doc:
        self.advance()
        query = parse_query(spec, "$searchMeta")
        return query.combine([finish(finish(query.search(self.contents, Scope())).summary())])
