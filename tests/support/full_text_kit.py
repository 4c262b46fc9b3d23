"""A full-text index without a server."""

from __future__ import annotations

from collections.abc import Generator, Iterable
from typing import Any

from psdb_query.search.fulltext.definition import parse_definition
from psdb_query.search.fulltext.query import parse_query
from psdb_query.search.model import Scope

Doc = dict[str, Any]


def finish(steps: Generator[None, None, Any]) -> Any:
    """Run a sliced computation to its end."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value


def text(query: Any, path: Any = "t", **options: Any) -> Doc:
    return {"text": {"query": query, "path": path, **options}}


def static(**fields: Any) -> Doc:
    """Return a definition. A string stands for a type without options."""
    types = {name: {"type": one} if type(one) is str else one for name, one in fields.items()}
    return {"mappings": {"fields": types}}


class Index:
    """An index whose keys are the positions of its initial documents. A string is `{t: string}`."""

    def __init__(self, documents: Iterable[Any] = (), definition: Doc | None = None) -> None:
        parsed = parse_definition(definition or {"mappings": {"dynamic": True}})
        self.contents = parsed.create_contents()
        self.documents: dict[int, Doc] = {}
        for key, document in enumerate(documents):
            self.put(key, {"t": document} if type(document) is str else document)

    def put(self, key: int, document: Doc) -> None:
        self.documents[key] = document
        self.contents.put(key, document)

    def remove(self, key: int) -> None:
        self.documents.pop(key, None)
        self.contents.remove(key)

    def results(self, spec: Doc, **scope: Any) -> Any:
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
        query = parse_query(spec, "$searchMeta")
        return query.combine([finish(finish(query.search(self.contents, Scope())).summary())])
