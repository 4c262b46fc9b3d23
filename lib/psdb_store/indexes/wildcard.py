"""Key generation for wildcard indexes: one entry per path and value in a document.

The wildcard component is the key of the path (a string without array indexes) followed by the key
of the value. Scalars, empty objects and nested arrays are values; an empty array is indexed as
undefined. In a compound index the other fields' components come before and after it, and a document
with no path under the wildcard has null for both the path and the value.
"""

from __future__ import annotations

from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_base.order import Collation, descending, key
from psdb_base.values import UNDEFINED, Document
from psdb_store.indexes.keys import KeyMaker, MultikeyPaths, make_plain, sign_of
from psdb_store.indexes.wildcard_specifications import projected_paths


def make_wildcard(spec: Document, collation: Collation | None) -> KeyMaker:
    """Return the key generator of a simple or compound wildcard index."""
    names = list(spec["key"])
    at = next(i for i, name in enumerate(names) if name == "$**" or name.endswith(".$**"))
    root = names[at][: -len(".$**")] if names[at] != "$**" else ""
    down = sign_of(spec["key"][names[at]]) < 0
    shape = _Shape(root, spec.get("wildcardProjection"))
    ahead = _others(spec["key"], names[:at], collation)
    behind = _others(spec["key"], names[at + 1 :], collation)
    compound = len(names) > 1

    def keys(doc: Document) -> tuple[list[bytes], MultikeyPaths | None]:
        found: dict[bytes, None] = {}
        met = shape.collect(doc, lambda path, value: _note(found, path, value, collation, down))
        if not compound:
            return list(found), ((1,) if met else None)
        if not found:
            found[key(None) + (descending(key(None)) if down else key(None))] = None
        before, before_paths = ahead(doc)
        after, after_paths = behind(doc)
        if (before_paths or after_paths) and met:
            raise MongoError(
                Code.CANNOT_INDEX_PARALLEL_ARRAYS,
                f"cannot index parallel arrays [{names[at]}] in a compound wildcard index",
            )
        masks = (*(before_paths or (0,) * at), int(met))
        masks += after_paths or (0,) * (len(names) - at - 1)
        made = [a + w + b for a in before for w in found for b in after]
        return made, (masks if any(masks) else None)

    return keys


def _others(pattern: Document, names: list[str], collation: Collation | None) -> KeyMaker:
    if not names:
        return lambda _: ([b""], None)
    directions = {name: sign_of(pattern[name]) for name in names}
    return make_plain(directions, collation, sparse=False)


def _note(
    found: dict[bytes, None], path: str, value: Any, collation: Collation | None, down: bool
) -> None:
    made = key(value, collation)
    found[key(path) + (descending(made) if down else made)] = None


class _Shape:
    """The set of paths that a wildcard index covers."""

    def __init__(self, root: str, projection: Document | None) -> None:
        self._root = root
        paths = projected_paths(projection or {})
        self._id = paths.pop("_id", False)
        self._listed = list(paths)
        # `{_id: true}` on its own is an inclusion projection.
        self._include = any(paths.values()) or (self._id and not paths)

    def collect(self, doc: Document, note: Any) -> bool:
        """Call `note(path, value)` for every covered leaf; return whether an array was found."""
        met = False
        stack: list[tuple[str, Any, bool]] = [("", doc, False)]
        while stack:
            path, value, in_array = stack.pop()
            if type(value) is dict and (value or not path):
                for name, inner in value.items():
                    child = f"{path}.{name}" if path else name
                    if self._leads_to(child):
                        stack.append((child, inner, False))
            elif type(value) is list and not in_array:
                met = met or self._covers(path)
                if not value and self._covers(path):
                    note(path, UNDEFINED)
                stack.extend((path, inner, True) for inner in value)
            elif self._covers(path):
                note(path, value)
        return met

    def _leads_to(self, path: str) -> bool:
        """Return whether the path, or possibly a path below it, is covered."""
        if self._covers(path):
            return True
        below = f"{path}."
        if self._root and self._root.startswith(below):
            return True
        return self._include and any(name.startswith(below) for name in self._listed)

    def _covers(self, path: str) -> bool:
        if self._root:
            return path == self._root or path.startswith(f"{self._root}.")
        if path == "_id" or path.startswith("_id."):
            return self._id
        if not self._listed:
            return not self._include
        listed = any(path == name or path.startswith(f"{name}.") for name in self._listed)
        return listed == self._include
