"""The `storedSource` option, which selects the fields that `returnStoredSource` returns."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_query.search.options import Options

type _Tree = dict[str, _Tree | None]
"""Paths by component. None marks the end of a path."""


class StoredSource(Struct, frozen=True):
    paths: _Tree
    include: bool

    def select(self, document: Document) -> Document:
        selected: Document = self._select(document, self.paths)
        return {"_id": document["_id"], **selected} if "_id" in document else selected

    def _select(self, value: Any, paths: _Tree) -> Any:
        if type(value) is list:
            return [self._select(element, paths) for element in value if self._enters(element)]
        if type(value) is not dict:
            return value
        selected = {}
        for name, field in value.items():
            if (inner := paths.get(name)) is None:
                if (name in paths) == self.include:
                    selected[name] = field
            elif self._enters(field):
                selected[name] = self._select(field, inner)
        return selected

    def _enters(self, value: Any) -> bool:
        return not self.include or type(value) in (dict, list)


def parse_stored_source(parent: Options) -> StoredSource | None:
    value = parent.value("storedSource", False)
    if type(value) is bool:
        return StoredSource({}, include=False) if value else None
    with parent.child("storedSource") as options:
        mode = options.one_of(("include", "exclude"))
        options.array(mode)
        tree: _Tree = {}
        for path in options.strings(mode):
            *parents, leaf = path.split(".")
            node: _Tree | None = tree
            for name in parents:
                node = None if node is None else node.setdefault(name, {})
            if node is not None:
                node[leaf] = None
        return StoredSource(tree, include=mode == "include")
