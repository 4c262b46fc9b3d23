"""The contents of a vector index: a column for each vector path and element type."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import takewhile
from typing import Final

from msgspec import Struct

from psdb_base.documents import paths
from psdb_base.documents.values import MISSING, Document
from psdb_base.limits import NESTING_STORED_MAX
from psdb_base.scheduling.pausing import pace
from psdb_query.search.arrays import Array
from psdb_query.search.projection import OBJECT, Projection, Rule, keep
from psdb_query.search.segments.builders import KeywordBuilder, SegmentBuilder, VectorBuilder
from psdb_query.search.segments.contents import SegmentedContents
from psdb_query.search.segments.segment import ROOT
from psdb_query.search.slices import pace_elements
from psdb_query.search.vector.filters import FILTER, term_of
from psdb_query.search.vector.values import (
    ArrayPacker,
    InvalidVectorError,
    dimensions_of,
    is_bits,
    read_vector,
)

NESTED_VECTORS_MAX: Final = 10_000
"""Later elements of a document's `nestedRoot` are left out."""
NESTED: Final = ROOT + 1
"""The level of those elements."""


class VectorField(Struct, frozen=True):
    path: str
    dimensions: int
    similarity: str


class VectorContents(SegmentedContents):
    """The indexed vectors. A value that does not suit its field is left out.

    Attributes:
        fields: The vector fields, by path.
        filter_paths: The paths that pre-filters may read.
    """

    def __init__(
        self,
        fields: tuple[VectorField, ...],
        filter_paths: tuple[str, ...],
        nested_root: str | None,
        *,
        stores_source: bool,
    ) -> None:
        self.fields = {field.path: field for field in fields}
        self.filter_paths = filter_paths
        self.stores_source = stores_source
        self._nested_root = nested_root
        self._paths: dict[int, list[tuple[str, tuple[str, ...]]]] = {ROOT: [], NESTED: []}
        rules: list[tuple[tuple[str, ...], Rule]] = []
        for path in (*self.fields, *filter_paths):
            parts = paths.split(path)
            self._paths[self.level_of(path)].append((path, parts))
            # A number may be a position in an array, which a projection does not address.
            named = (parts[0], *takewhile(lambda part: not part.isdigit(), parts[1:]))
            is_vector = path in self.fields and named == parts
            rules.append((named, ArrayPacker(self.fields[path].dimensions) if is_vector else keep))
        super().__init__(_projection([(parts, keep) for parts, _ in rules]))
        self._packing = _projection(rules)

    def level_of(self, path: str) -> int:
        """Return NESTED if a path lies within the elements of the `nestedRoot`, or else ROOT."""
        is_nested = self._nested_root is not None and path.startswith(f"{self._nested_root}.")
        return NESTED if is_nested else ROOT

    def load_synonyms(self, name: str, documents: list[Document]) -> None:  # noqa: ARG002
        raise AssertionError("a vector index has no synonym mappings")

    def _decode(self, part: bytes, *, is_plain: bool) -> Document:
        return super()._decode(self._packing(OBJECT, part)[1], is_plain=is_plain)

    def _add(self, builder: SegmentBuilder, doc: int, document: Document) -> int:
        self._add_values(builder, ROOT, doc, document)
        for element in self._elements(document):
            child = builder.add_child(NESTED, ROOT, doc)
            self._add_values(builder, NESTED, child, element)
        return 0

    def _add_values(self, builder: SegmentBuilder, level: int, doc: int, holder: Document) -> None:
        for path, parts in self._paths[level]:
            if path not in self.fields:
                for value in paths.values_along(holder, parts):
                    if (term := term_of(value)) is not None:
                        builder.column(level, path, FILTER, KeywordBuilder).add(doc, term)
                    pace(3)
            elif (vector := _vector(self.fields[path], paths.get(holder, parts))) is not None:
                column = builder.column(level, path, vector.dtype.char, VectorBuilder)
                column.add(doc, vector, may_be_zero=self.fields[path].similarity != "cosine")
                pace_elements(len(vector))
            pace(2)

    def _elements(self, document: Document) -> Iterator[Document]:
        """Yield, for each element of the `nestedRoot`, a document that has only that element."""
        if self._nested_root is None:
            return
        parts = paths.split(self._nested_root)
        for element in paths.values_along(document, parts)[:NESTED_VECTORS_MAX]:
            if type(element) is dict:
                for part in reversed(parts):
                    element = {part: element}
                yield element


def _vector(field: VectorField, value: object) -> Array | None:
    if value is MISSING or (type(value) is list and len(value) != field.dimensions):
        return None
    try:
        vector = read_vector(value)
    except InvalidVectorError:
        return None
    is_comparable = field.similarity == "euclidean" or not is_bits(vector)
    return vector if is_comparable and dimensions_of(vector) == field.dimensions else None


def _projection(rules: list[tuple[tuple[str, ...], Rule]], depth: int = 0) -> Projection:
    """Return the projection that applies each rule at its path."""
    by_name: dict[str, list[tuple[tuple[str, ...], Rule]]] = {}
    for parts, rule in rules:
        by_name.setdefault(parts[depth], []).append((parts, rule))
    fields: dict[str, Rule] = {}
    for name, group in by_name.items():
        if all(len(parts) > depth + 1 for parts, _ in group) and depth < NESTING_STORED_MAX:
            fields[name] = _projection(group, depth + 1)
        else:
            fields[name] = group[0][1] if len(group) == 1 else keep
    return Projection(fields)
