"""The contents of a vector index: a matrix for each vector path and element type."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents import paths
from psdb_base.documents.values import MISSING, Document
from psdb_query.search.model import Steps
from psdb_query.search.vector.filters import Cell, cell_of
from psdb_query.search.vector.matrix import Matrix
from psdb_query.search.vector.similarity import unsuitable
from psdb_query.search.vector.values import Array, InvalidVectorError, dimensions_of, read_vector

NESTED_VECTORS_MAX: Final = 10_000
"""A document is indexed in one step, so later elements of its `nestedRoot` are left out."""


class VectorField(Struct, frozen=True):
    path: str
    dimensions: int
    similarity: str


class VectorContents:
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
        self._matrices: dict[str, dict[Any, Matrix]] = {field.path: {} for field in fields}

    @property
    def size_bytes(self) -> int:
        return sum(
            matrix.size_bytes for by_type in self._matrices.values() for matrix in by_type.values()
        )

    def is_nested(self, path: str) -> bool:
        """Return whether a path lies within the elements of the `nestedRoot`."""
        return self._nested_root is not None and path.startswith(f"{self._nested_root}.")

    def matrix(self, path: str, like: Array) -> Matrix | None:
        """Return the vectors of a path that have the same element type as `like`, if any."""
        return self._matrices[path].get(like.dtype)

    def put(self, key: int, document: Document) -> None:
        for field in self.fields.values():
            matrices = self._matrices[field.path]
            entries = list(self._entries(field, document))
            for vector, _ in entries:
                if vector.dtype not in matrices:
                    matrices[vector.dtype] = Matrix(vector, self.filter_paths)
            for dtype, matrix in matrices.items():
                matrix.put(key, [entry for entry in entries if entry[0].dtype == dtype])

    def remove(self, key: int) -> None:
        for matrices in self._matrices.values():
            for matrix in matrices.values():
                matrix.put(key, ())

    def settle(self) -> Steps[None]:
        yield from ()

    def load_synonyms(self, name: str, documents: list[Document]) -> None:  # noqa: ARG002
        raise AssertionError("a vector index has no synonym mappings")

    def _entries(
        self, field: VectorField, document: Document
    ) -> Iterator[tuple[Array, list[Cell]]]:
        """Yield each vector of a field with its cells."""
        is_nested = self.is_nested(field.path)
        for holder in self._elements(document) if is_nested else (document,):
            value = paths.get(holder, paths.split(field.path))
            if value is MISSING or (type(value) is list and len(value) != field.dimensions):
                continue
            try:
                vector = read_vector(value)
            except InvalidVectorError:
                continue
            if dimensions_of(vector) != field.dimensions or unsuitable(field.similarity, vector):
                continue
            cells = [
                _cell(holder if self.is_nested(path) else document, path)
                for path in self.filter_paths
            ]
            yield vector, cells

    def _elements(self, document: Document) -> Iterator[Document]:
        """Yield, for each element of the `nestedRoot`, a document that has only that element."""
        assert self._nested_root is not None
        parts = paths.split(self._nested_root)
        for element in paths.values_along(document, parts)[:NESTED_VECTORS_MAX]:
            if type(element) is dict:
                for part in reversed(parts):
                    element = {part: element}
                yield element


def _cell(document: Document, path: str) -> Cell:
    return cell_of(paths.values_along(document, paths.split(path)))
