"""Key generation for wildcard indexes: one entry per path and value in a document.

The wildcard component is the key of the path (a string without array indexes) followed by the key
of the value. Scalars, empty objects and nested arrays are values; an empty array is indexed as
undefined. In a compound index the other fields' components come before and after it, and a document
with no path under the wildcard has null for both the path and the value. A document
that lacks the other fields as well has no entry.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.order import Collation, descending, key
from psdb_base.documents.paths import PathSet, split, values_along
from psdb_base.documents.repeated_names import RepeatedName
from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import CHUNK, declare_pure, pace, paced
from psdb_query.bounds.wildcard import projected_paths
from psdb_store.indexes.keys import KeyMaker, MultikeyPaths, WildcardPaths, make_plain, sign_of

declare_pure(__name__)

_CACHED_CHARACTERS_MAX: Final = 200_000
"""The limit on the paths that an index remembers, each of which also counts `_PATH_OVERHEAD`."""
_PATH_OVERHEAD: Final = 100


def make_wildcard(spec: Document, collation: Collation | None) -> KeyMaker:
    """Return the key generator of a simple or compound wildcard index."""
    names = list(spec["key"])
    at = next(i for i, name in enumerate(names) if name == "$**" or name.endswith(".$**"))
    root = names[at][: -len(".$**")] if names[at] != "$**" else ""
    is_reversed = sign_of(spec["key"][names[at]]) < 0
    coverage = _Coverage(root, spec.get("wildcardProjection"))
    leading = _others(spec["key"], names[:at], collation)
    trailing = _others(spec["key"], names[at + 1 :], collation)
    others = [split(name) for name in names if name != names[at]]

    def keys(doc: Document) -> tuple[list[bytes], MultikeyPaths | None]:
        every, arrays = coverage.collect(doc)
        leaves = paced(every, 2)
        if is_reversed:
            found = {path + descending(key(value, collation)): None for path, value in leaves}
        else:
            found = {path + key(value, collation): None for path, value in leaves}
        if not others:
            return list(found), (WildcardPaths.of((1,), arrays) if arrays else None)
        if not found:
            if all(value is MISSING for parts in others for value in values_along(doc, parts)):
                return [], None
            found[key(None) + (descending(key(None)) if is_reversed else key(None))] = None
        before, before_paths = leading(doc)
        after, after_paths = trailing(doc)
        if (before_paths or after_paths) and any(map(coverage.covers, arrays)):
            raise MongoError(
                Code.CANNOT_INDEX_PARALLEL_ARRAYS,
                f"cannot index parallel arrays [{names[at]}] in a compound wildcard index",
            )
        masks = (*(before_paths or (0,) * at), int(bool(arrays)))
        masks += after_paths or (0,) * (len(names) - at - 1)
        result = [a + w + b for a in before for w in found for b in after]
        return result, (WildcardPaths.of(masks, arrays) if any(masks) else None)

    return keys


def _others(pattern: Document, names: list[str], collation: Collation | None) -> KeyMaker:
    if not names:
        return lambda _: ([b""], None)
    directions = {name: sign_of(pattern[name]) for name in names}
    return make_plain(directions, collation, sparse=False)


class _Path(Struct):
    """A path that is covered or leads to covered ones.

    Attributes:
        encoded: The key of its text, or empty if it is not covered itself.
        children: The paths below it that have occurred, or None for those that lead nowhere.
    """

    text: str
    encoded: bytes
    children: dict[str, _Path | None] = {}


class _Coverage:
    """The set of paths that a wildcard index covers."""

    def __init__(self, root: str, projection: Document | None) -> None:
        self._root = root
        self._top, self._cached = _Path("", b""), 0
        paths = projected_paths(projection or {})
        self._id = paths.pop("_id", False)
        self._listed = PathSet(paths)
        # `{_id: true}` on its own is an inclusion projection.
        self._include = any(paths.values()) or (self._id and not paths)

    def collect(self, doc: Document) -> tuple[list[tuple[bytes, Any]], set[str]]:
        """Return the key of the path and the value of each covered leaf, and the arrays' paths."""
        if self._cached > _CACHED_CHARACTERS_MAX:
            self._top, self._cached = _Path("", b""), 0
        leaves: list[tuple[bytes, Any]] = []
        arrays: set[str] = set()
        stack = [(self._top, doc)]
        while stack:
            parent, fields = stack.pop()
            pace(len(fields))
            children = parent.children
            for name, value in fields.items() if len(fields) <= CHUNK else paced(fields.items()):
                path = children[name] if name in children else self._child(parent, name)
                if path is None:
                    continue
                elements: Iterable[Any] = (value,)
                if type(value) is list:
                    arrays.add(path.text)
                    elements = paced(value) if value else (UNDEFINED,)
                for element in elements:
                    if type(element) is dict and (element or not path.text):
                        stack.append((path, element))
                    elif path.encoded:
                        leaves.append((path.encoded, element))
        return leaves, arrays

    def _child(self, parent: _Path, name: str) -> _Path | None:
        if type(name) is RepeatedName:  # no path reaches it
            return None
        text, child = f"{parent.text}.{name}" if parent.text else name, None
        if self._leads_to(text):
            child = _Path(text, key(text) if self.covers(text) else b"")
        if self._cached <= _CACHED_CHARACTERS_MAX:
            parent.children[name] = child
            self._cached += _PATH_OVERHEAD + len(text)
        return child

    def _leads_to(self, path: str) -> bool:
        """Return whether the path, or possibly a path below it, is covered."""
        if self.covers(path):
            return True
        below = f"{path}."
        if self._root and self._root.startswith(below):
            return True
        return self._include and self._listed.overlapping(path) is not None

    def covers(self, path: str) -> bool:
        if self._root:
            return path == self._root or path.startswith(f"{self._root}.")
        if path == "_id" or path.startswith("_id."):
            return self._id
        return (self._listed.containing(path) is not None) == self._include
