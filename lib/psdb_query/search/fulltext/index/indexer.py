"""The walk that adds the values of one document to the columns of an index."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from bson.binary import UUID_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import pace
from psdb_query.search.fulltext.analysis.tokenizers import TERM_LENGTH_MAX
from psdb_query.search.fulltext.index.geometry import InvalidShapeError, parse_shape
from psdb_query.search.fulltext.index.keywords import ENCODERS
from psdb_query.search.fulltext.index.levels import Level
from psdb_query.search.fulltext.index.mappings import (
    INDEX_OPTIONS,
    DocumentType,
    FieldTypes,
    GeoType,
    NumberType,
    TextType,
    flattened,
)
from psdb_query.search.segments.builders import (
    ColumnBuilder,
    IntegerBuilder,
    KeywordBuilder,
    NumberBuilder,
    SegmentBuilder,
    TextBuilder,
)
from psdb_query.search.segments.contents import ExpansionError

TOKENS_PER_DOCUMENT_MAX: Final = 5_000_000
"""Later tokens are not indexed. N-grams can multiply the size of a document without limit."""
CHARACTERS_PER_DOCUMENT_MAX: Final = 64 * 1024 * 1024
"""The limit on the total length of a document's tokens, which bounds the memory to index it."""

_SHORT_PATH: Final = 256
"""A longer path counts as a token, because every field below a long name repeats that name."""
_WITH_POSITIONS: Final = INDEX_OPTIONS[INDEX_OPTIONS.index("positions") :]
_VALUE_TYPES: Final[dict[type, str]] = {
    bool: "boolean",
    DatetimeMS: "date",
    float: "number",
    int: "number",
    Int64: "number",
    ObjectId: "objectId",
    str: "token",
    type(None): "null",
}


def type_name(value: Any) -> str | None:
    """Return the field type that indexes a value as a whole, or None if there is none."""
    if type(value) is Binary and value.subtype == UUID_SUBTYPE:
        return "uuid"
    return _VALUE_TYPES.get(type(value))


def multi_kind(name: str) -> str:
    """Return the kind of the column that holds an alternative analysis of a string."""
    return f"multi:{name}"


def _text_types(types: FieldTypes) -> Iterator[tuple[str, TextType]]:
    if "string" in types:
        yield "string", types["string"]
        for name, text_type in types["string"].multi.items():
            yield multi_kind(name), text_type
    if "autocomplete" in types:
        yield "autocomplete", types["autocomplete"]


class Indexer:
    """Indexes one root document."""

    def __init__(self, builder: SegmentBuilder) -> None:
        self._builder = builder
        self._tokens = self._characters = 0
        self._long_paths: set[str] = set()

    @property
    def token_bytes(self) -> int:
        """The approximate size of the tokens so far."""
        return self._tokens + self._characters

    def add(self, level: Level, doc: int, document: Document) -> None:
        """Raises ExpansionError."""
        self._fields(level, doc, level.mapping, level.prefix, document)

    def _column[B: ColumnBuilder](self, level: Level, path: str, kind: str, create: type[B]) -> B:
        return self._builder.column(level.number, path, kind, create)

    def _fields(
        self, level: Level, doc: int, mapping: DocumentType, prefix: str, document: Document
    ) -> None:
        for name, field in document.items():
            types = mapping.types_of(name)
            if not types or (type(field) is list and not field):
                pace(1)
                continue
            path = prefix + name
            if len(path) > _SHORT_PATH and path not in self._long_paths:
                self._long_paths.add(path)
                self._count_characters(len(path), path)
            for value in flattened(field) if type(field) is list else (field,):
                if type(value) is str:
                    self._string(level, doc, path, types, value)
                elif type(value) is dict:
                    self._document(level, doc, path, types, value)
                else:
                    self._scalar(level, doc, path, types, value)
                pace(3)

    def _document(
        self, level: Level, doc: int, path: str, types: FieldTypes, value: Document
    ) -> None:
        if "geo" in types:
            self._geometry(level, doc, path, types["geo"], value)
        if "document" in types:
            self._column(level, path, "document", KeywordBuilder).add(doc, b"")
            self._fields(level, doc, types["document"], f"{path}.", value)
        if "embeddedDocuments" in types:
            inner = level.children[path]
            child = self._builder.add_child(inner.number, level.number, doc)
            self.add(inner, child, value)

    def _string(self, level: Level, doc: int, path: str, types: FieldTypes, text: str) -> None:
        for kind in ("token", "stringFacet"):
            if kind in types:
                term = types[kind].normalize(text).encode()
                self._column(level, path, kind, KeywordBuilder).add(doc, term)
        for kind, text_type in _text_types(types):
            if text_type.ignore_above is not None and len(text) > text_type.ignore_above:
                continue
            column = self._column(level, path, kind, TextBuilder)
            column.begin_value(doc, has_positions=text_type.index_options in _WITH_POSITIONS)
            analyzer = text_type.stored_analyzer or text_type.analyzer
            if analyzer.shortcut and (terms := analyzer.shortcut(text)) is not None:
                self._terms(column, path, text_type, terms, None)
                continue
            try:
                for batch in analyzer.batches(text):
                    if self._tokens > TOKENS_PER_DOCUMENT_MAX:
                        break
                    tokens = [token for token in batch if len(token.term) <= TERM_LENGTH_MAX]
                    terms = [token.term for token in tokens]
                    self._terms(column, path, text_type, terms, [one.position for one in tokens])
                    pace(2 * len(batch) + min(len(text), 1000))
            except MongoError:
                # A custom analyzer exceeded a limit. A write cannot fail because of an index.
                pace(len(text))

    def _count_characters(self, count: int, path: str) -> None:
        self._characters += count
        if self._characters > CHARACTERS_PER_DOCUMENT_MAX:
            limit = CHARACTERS_PER_DOCUMENT_MAX
            raise ExpansionError(f"its tokens exceed {limit} characters at the path '{path:.200}'")

    def _terms(
        self,
        column: TextBuilder,
        path: str,
        text_type: TextType,
        terms: list[str],
        positions: list[int] | None,
    ) -> None:
        characters, total = sum(map(len, terms)), len(terms)
        self._tokens += total
        self._count_characters(characters, path)
        if text_type.prefix_lengths is not None:
            total = characters - total * (text_type.prefix_lengths.start - 1)
        column.add(terms, positions, total)
        pace(10 + len(terms) + characters // 256)

    def _scalar(self, level: Level, doc: int, path: str, types: FieldTypes, value: Any) -> None:
        name = type_name(value)
        if name == "number":
            for kind in ("number", "numberFacet"):
                if kind in types:
                    self._number(level, doc, path, kind, types[kind], value)
        elif name == "date":
            for kind in ("date", "dateFacet"):
                if kind in types:
                    self._column(level, path, kind, IntegerBuilder).add(doc, int(value))
        elif name is not None and (name == "null" or name in types):
            self._column(level, path, name, KeywordBuilder).add(doc, ENCODERS[name](value))

    def _number(
        self, level: Level, doc: int, path: str, kind: str, number_type: NumberType, value: float
    ) -> None:
        if not (number_type.index_doubles if type(value) is float else number_type.index_integers):
            return
        create = IntegerBuilder if number_type.as_integer else NumberBuilder
        column = self._column(level, path, kind, create)
        # A name with a dot can share the column of a nested field with another representation.
        if not isinstance(column, IntegerBuilder):
            column.add(doc, float(value))
        elif -(2**63) <= value < 2**63:
            column.add(doc, int(value))

    def _geometry(
        self, level: Level, doc: int, path: str, geo_type: GeoType, value: Document
    ) -> None:
        """Index a GeoJSON object if it is valid."""
        if value.get("type") != "Point" and not geo_type.index_shapes:
            return
        try:
            shape = parse_shape(value)
        except InvalidShapeError:
            return
        if value["type"] == "Point":
            longitude, latitude = shape.edges[0, :2].tolist()
            self._column(level, path, "longitude", NumberBuilder).add(doc, longitude)
            self._column(level, path, "latitude", NumberBuilder).add(doc, latitude)
        else:
            self._column(level, path, "shape", KeywordBuilder).add(doc, shape.encode())
        pace(20 + 2 * len(shape.edges))
