"""Field mappings: which values of a document are indexed, and how."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_query.search.fulltext.analysis.token_filters import lowercase
from psdb_query.search.fulltext.analysis.tokens import Analyzer
from psdb_query.search.fulltext.index.stored_source import StoredSource

INDEX_OPTIONS: Final = ("docs", "freqs", "positions", "offsets")
"""The levels of detail of a text field. Each includes the earlier ones."""

_TOKEN_LENGTH_MAX: Final = 8181


class TextType(Struct, frozen=True):
    """The types `string` and `autocomplete`.

    Attributes:
        norms: Whether the length of the field affects scores.
        boolean_similarity: Whether every matching term scores 1 instead of its BM25 score.
        multi: Alternative analyses of the same value, by name.
        longest_gram: For `autocomplete`, the length to which query terms are truncated.
        stored_analyzer: Produces the stored terms, if these are not the tokens of `analyzer`.
        prefix_lengths: Each of those terms stands for its prefixes of these lengths.
    """

    analyzer: Analyzer
    search_analyzer: Analyzer
    index_options: str = "offsets"
    store: bool = True
    norms: bool = True
    boolean_similarity: bool = False
    ignore_above: int | None = None
    multi: Mapping[str, TextType] = {}
    longest_gram: int = 0
    stored_analyzer: Analyzer | None = None
    prefix_lengths: range | None = None

    def records(self, detail: str) -> bool:
        return INDEX_OPTIONS.index(self.index_options) >= INDEX_OPTIONS.index(detail)


class TokenType(Struct, frozen=True):
    """The types `token` and `stringFacet`."""

    lowercase: bool = False

    def normalize(self, text: str) -> str:
        text = text[:_TOKEN_LENGTH_MAX]
        return lowercase(text) if self.lowercase else text


class NumberType(Struct, frozen=True):
    """The types `number` and `numberFacet`."""

    as_integer: bool = False
    index_integers: bool = True
    index_doubles: bool = True


class GeoType(Struct, frozen=True):
    index_shapes: bool


class PlainType(Struct, frozen=True):
    """A type without options, such as `date`."""


class DocumentType(Struct, frozen=True):
    """The root of the mappings, and the types `document` and `embeddedDocuments`.

    Attributes:
        dynamic: The types of the fields that are not listed. It is empty for a static mapping.
    """

    fields: Mapping[str, FieldTypes]
    dynamic: FieldTypes
    stored_source: StoredSource | None = None

    def types_of(self, name: str) -> FieldTypes:
        return self.fields.get(name, self.dynamic)

    def types_at(self, path: str) -> FieldTypes:
        """Return the types of a relative dotted path, without entering embedded documents."""
        name, dot, rest = path.partition(".")
        if name not in self.fields:
            return self.fields.get(path, self.dynamic)
        inner = self.fields[name].get("document")
        if not dot:
            return self.fields[name]
        return inner.types_at(rest) if isinstance(inner, DocumentType) else {}

    def embedded(self, prefix: str = "") -> Iterator[tuple[str, DocumentType]]:
        """Yield the outermost `embeddedDocuments` fields with their paths."""
        for name, types in self.fields.items():
            if "embeddedDocuments" in types:
                yield prefix + name, types["embeddedDocuments"]
            if "document" in types:
                yield from types["document"].embedded(f"{prefix}{name}.")


type FieldTypes = Mapping[str, Any]
"""The types of one field by name. The name determines the class of the value."""


def dynamic_types(types: FieldTypes) -> FieldTypes:
    """Return the types with a `document` type that applies them recursively."""
    recursive = dict(types)
    recursive["document"] = DocumentType({}, recursive)
    return recursive


def flattened(value: Any) -> Iterator[Any]:
    """Yield a value, or the elements of an array and of its nested arrays."""
    if type(value) is not list:
        yield value
        return
    for element in value:
        if type(element) is list:
            yield from flattened(element)
        else:
            yield element


def values_at(document: Document, path: str) -> Iterator[Any]:
    """Yield the values at a dotted path in the order in which they are indexed."""
    name, dot, rest = path.partition(".")
    if name in document:
        for value in flattened(document[name]):
            if not dot:
                yield value
            elif type(value) is dict:
                yield from values_at(value, rest)
