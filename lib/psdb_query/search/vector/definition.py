"""Validation of vector index definitions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.search.options import Options
from psdb_query.search.vector.contents import VectorContents, VectorField
from psdb_query.search.vector.filters import terms_version
from psdb_query.search.vector.similarity import SIMILARITIES

if TYPE_CHECKING:
    from collections.abc import Mapping

DIMENSIONS_MAX: Final = 8192


class VectorDefinition(Struct, frozen=True):
    """A validated vector index definition.

    Attributes:
        nested_root: The array whose elements each hold a vector, or None.
        stores_source: Whether the definition has the option `storedSource`.
    """

    normalized: Document
    fields: tuple[VectorField, ...]
    filter_paths: tuple[str, ...]
    nested_root: str | None
    stores_source: bool

    @property
    def synonym_sources(self) -> Mapping[str, str]:
        return {}

    @property
    def version(self) -> str:
        return terms_version()

    def create_contents(self) -> VectorContents:
        return VectorContents(
            self.fields, self.filter_paths, self.nested_root, stores_source=self.stores_source
        )


def parse_definition(definition: Document) -> VectorDefinition:
    """Validate a definition. Raises UnknownError (8), or CommandFailed (125) for `nestedRoot`."""
    vectors: dict[str, VectorField] = {}
    filters: dict[str, None] = {}
    with Options(definition) as options:
        if options.integer("numPartitions", 1, low=1, high=4) == 3:
            raise options.error("must be 1, 2 or 4", "numPartitions")
        for field in options.children("fields", options.array("fields")):
            with field:
                if field.value("type") == "autoEmbed":
                    raise field.error("cannot be autoEmbed: PSDB has no embedding service", "type")
                path = field.string("path")
                if path in vectors or path in filters:
                    raise field.error(f"duplicates the path '{path}'", "path")
                if field.choice("type", ("vector", "filter")) == "vector":
                    vectors[path] = _vector_field(field, path)
                else:
                    filters[path] = None
        root = options.string("nestedRoot") if options.has("nestedRoot") else None
        stores_source = _stores_source(options)
    if root is not None and not any(path.startswith(f"{root}.") for path in vectors):
        raise MongoError(Code.COMMAND_FAILED, f"nestedRoot '{root}' contains no vector field")
    return VectorDefinition(
        definition, tuple(vectors.values()), tuple(filters), root, stores_source
    )


def _vector_field(field: Options, path: str) -> VectorField:
    """Validate a vector field. Its tuning options do not affect an exact search."""
    field.choice("quantization", ("none", "scalar", "binary"), "none")
    if field.choice("indexingMethod", ("hnsw", "flat"), "hnsw") == "hnsw":
        with field.child("hnswOptions", {}) as graph:
            graph.integer("maxEdges", 16, low=16, high=64)
            graph.integer("numEdgeCandidates", 100, low=100, high=3200)
    dimensions = field.integer("numDimensions", low=1, high=DIMENSIONS_MAX)
    return VectorField(path, dimensions, field.choice("similarity", SIMILARITIES))


def _stores_source(options: Options) -> bool:
    given = options.value("storedSource", default=False)
    if given is True:
        raise options.error("cannot be true for a vector index", "storedSource")
    if given is not False:
        with options.child("storedSource") as stored:
            stored.strings(stored.one_of(("include", "exclude")))
    return given is not False
