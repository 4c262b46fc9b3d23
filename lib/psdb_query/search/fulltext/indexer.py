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
from psdb_query.search.fulltext.analysis.tokenizers import TERM_LENGTH_MAX
from psdb_query.search.fulltext.columns import (
    IntegerColumn,
    KeywordColumn,
    NumberColumn,
    TextColumn,
)
from psdb_query.search.fulltext.geometry import InvalidShapeError, parse_shape
from psdb_query.search.fulltext.levels import Level
from psdb_query.search.fulltext.mappings import (
    DocumentType,
    FieldTypes,
    GeoType,
    NumberType,
    TextType,
    flattened,
)
from psdb_query.search.fulltext.slices import Meter
from psdb_query.search.model import Steps

TOKENS_PER_DOCUMENT_MAX: Final = 5_000_000
"""Later tokens are not indexed. N-grams can multiply the size of a document without limit."""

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
    """Indexes one root document.

    Attributes:
        weight: The number of values and tokens added so far.
    """

    def __init__(self, root: int, meter: Meter) -> None:
        self._root = root
        self._meter = meter
        self.weight = 1

    def add(self, level: Level, document: Document, parent: int) -> Steps[None]:
        doc = len(level.roots)
        level.roots.append(self._root)
        level.parents.append(parent)
        return self._fields(level, doc, level.mapping, level.prefix, document)

    def _fields(
        self, level: Level, doc: int, mapping: DocumentType, prefix: str, document: Document
    ) -> Steps[None]:
        for name, field in document.items():
            types = mapping.types_of(name)
            if self._meter.spent(1):
                yield
            if not types:
                continue
            path = prefix + name
            for value in flattened(field) if type(field) is list else (field,):
                self.weight += 1
                if type(value) is str:
                    yield from self._string(level, doc, path, types, value)
                elif type(value) is dict:
                    yield from self._document(level, doc, path, types, value)
                else:
                    _add_scalar(level, doc, path, types, value)
                if self._meter.spent(3):
                    yield

    def _document(
        self, level: Level, doc: int, path: str, types: FieldTypes, value: Document
    ) -> Steps[None]:
        if "geo" in types:
            edge_count = _add_geometry(level, doc, path, types["geo"], value)
            self.weight += edge_count
            self._meter.add(20 + 2 * edge_count)
        if "document" in types:
            level.writable(path, "document", KeywordColumn).add(doc, None)
            yield from self._fields(level, doc, types["document"], f"{path}.", value)
        if "embeddedDocuments" in types:
            yield from self.add(level.children[path], value, doc)

    def _string(
        self, level: Level, doc: int, path: str, types: FieldTypes, text: str
    ) -> Steps[None]:
        for kind in ("token", "stringFacet"):
            if kind in types:
                level.writable(path, kind, KeywordColumn).add(doc, types[kind].normalize(text))
        for kind, text_type in _text_types(types):
            if text_type.ignore_above is not None and len(text) > text_type.ignore_above:
                continue
            column = level.writable(path, kind, TextColumn)
            column.begin_value(doc)
            analyzer = text_type.analyzer
            if analyzer.shortcut and (terms := analyzer.shortcut(text)) is not None:
                self.weight += column.add(enumerate(terms))
                self._meter.add(len(terms))
                continue
            try:
                for batch in analyzer.batches(text):
                    if self.weight > TOKENS_PER_DOCUMENT_MAX:
                        break
                    self.weight += column.add(
                        (token.position, token.term)
                        for token in batch
                        if len(token.term) <= TERM_LENGTH_MAX
                    )
                    if self._meter.spent(3 * len(batch) + min(len(text), 1000)):
                        yield
            except MongoError:
                # A custom analyzer exceeded a limit. A write cannot fail because of an index.
                yield


def _add_scalar(level: Level, doc: int, path: str, types: FieldTypes, value: Any) -> None:
    name = type_name(value)
    if name == "number":
        for kind in ("number", "numberFacet"):
            if kind in types:
                _add_number(level, doc, path, kind, types[kind], value)
    elif name == "date":
        for kind in ("date", "dateFacet"):
            if kind in types:
                level.writable(path, kind, IntegerColumn).add(doc, int(value))
    elif name is not None and (name == "null" or name in types):
        level.writable(path, name, KeywordColumn).add(doc, value)


def _add_number(
    level: Level, doc: int, path: str, kind: str, number_type: NumberType, value: float
) -> None:
    if not (number_type.index_doubles if type(value) is float else number_type.index_integers):
        return
    column = level.writable(path, kind, IntegerColumn if number_type.as_integer else NumberColumn)
    # A field name with a dot can share the column of a nested field with another representation.
    if not isinstance(column, IntegerColumn):
        column.add(doc, float(value))
    elif -(2**63) <= value < 2**63:
        column.add(doc, int(value))


def _add_geometry(level: Level, doc: int, path: str, geo_type: GeoType, value: Document) -> int:
    """Index a GeoJSON object if it is valid, and return the number of its edges."""
    if value.get("type") != "Point" and not geo_type.index_shapes:
        return 0
    try:
        shape = parse_shape(value)
    except InvalidShapeError:
        return 0
    if value["type"] == "Point":
        longitude, latitude = shape.edges[0, :2].tolist()
        level.writable(path, "longitude", NumberColumn).add(doc, longitude)
        level.writable(path, "latitude", NumberColumn).add(doc, latitude)
    else:
        level.writable(path, "shape", KeywordColumn).add(doc, shape)
    return len(shape.edges)
