"""The indexed documents of one nesting level: the root, or an `embeddedDocuments` field."""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from typing import Any, TypeVar

from psdb_base.numpy_import import np
from psdb_query.search.fulltext.columns import Array, Column, stored, view
from psdb_query.search.fulltext.mappings import DocumentType, FieldTypes
from psdb_query.search.fulltext.slices import Meter
from psdb_query.search.model import Steps

C = TypeVar("C", bound=Column)


class Level:
    """A numbering of documents, and their columns.

    Attributes:
        path: The dotted path of the embedded documents, or "" at the root.
        columns: The columns by full path and then by kind, which is usually the name of a type.
        parents: For each document, the number of its parent in the enclosing level.
        roots: For each document, the number of the root document that contains it.
    """

    def __init__(self, mapping: DocumentType, path: str = "", parent: Level | None = None) -> None:
        self.mapping = mapping
        self.path = path
        self.prefix = f"{path}." if parent else ""
        self.parent = parent
        self.children = {
            inner_path: Level(inner, inner_path, self)
            for inner_path, inner in mapping.embedded(self.prefix)
        }
        self.columns: dict[str, dict[str, Any]] = {}
        self.parents = array("q")
        self.roots = array("q")

    def types_at(self, path: str) -> FieldTypes:
        """Return the mapped types of a full path."""
        if not path.startswith(self.prefix):
            return {}
        return self.mapping.types_at(path[len(self.prefix) :])

    def column(self, path: str, kind: str) -> Any:
        """Return a column, or None if no document has had such a value."""
        kinds = self.columns.get(path)
        return None if kinds is None else kinds.get(kind)

    def writable(self, path: str, kind: str, create: type[C]) -> C:
        column: C | None = self.column(path, kind)
        if column is None:
            column = self.columns.setdefault(path, {})[kind] = create()
        return column

    def descendants(self) -> Iterator[Level]:
        for child in self.children.values():
            yield child
            yield from child.descendants()

    def ancestors(self, docs: Array, ancestor: Level) -> Array:
        """Return the documents of an enclosing level that contain the given ones."""
        if self is ancestor or self.parent is None:
            return docs
        return self.parent.ancestors(view(self.parents)[docs], ancestor)

    def ordinals(self, docs: Array) -> Array:
        """Return the index of each document among those of this level in its root document."""
        if self.parent is None:
            return np.zeros(len(docs), np.int64)
        return np.asarray(docs - np.searchsorted(view(self.roots), view(self.roots)[docs]))

    def copy_into(self, copy: Level, roots: Array, parents: Array, meter: Meter) -> Steps[None]:
        """Fill an empty level, given the new numbers of the root and parent documents, or -1."""
        new_roots = roots[view(self.roots)]
        kept = new_roots >= 0
        numbers = renumbered(kept)
        copy.roots = stored(new_roots[kept])
        copy.parents = stored(parents[view(self.parents)][kept])
        for path, kinds in self.columns.items():
            for kind, column in kinds.items():
                compacted = yield from column.compacted(numbers, meter)
                if compacted.docs:
                    copy.columns.setdefault(path, {})[kind] = compacted
        for path, child in self.children.items():
            yield from child.copy_into(copy.children[path], roots, numbers, meter)


def renumbered(kept: Array) -> Array:
    """Return consecutive numbers for the true elements of a mask, and -1 for the others."""
    return np.where(kept, np.cumsum(kept) - 1, -1)
