"""The nesting levels of an index: the root, and each `embeddedDocuments` field."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count

from psdb_query.search.fulltext.index.mappings import DocumentType, FieldTypes
from psdb_query.search.segments.segment import ROOT


class Level:
    """The mapping of the documents that share one numbering.

    Attributes:
        number: Identifies the level in segments.
        path: The dotted path of the embedded documents, or "" at the root.
    """

    def __init__(self, mapping: DocumentType, path: str = "", parent: Level | None = None) -> None:
        self.mapping = mapping
        self.path = path
        self.prefix = f"{path}." if parent else ""
        self.parent = parent
        self._numbers: Iterator[int] = count(ROOT) if parent is None else parent._numbers  # noqa: SLF001
        self.number = next(self._numbers)
        self.children = {
            inner_path: Level(inner, inner_path, self)
            for inner_path, inner in mapping.embedded(self.prefix)
        }

    def types_at(self, path: str) -> FieldTypes:
        """Return the mapped types of a full path."""
        if not path.startswith(self.prefix):
            return {}
        return self.mapping.types_at(path[len(self.prefix) :])

    def descendants(self) -> Iterator[Level]:
        for child in self.children.values():
            yield child
            yield from child.descendants()
