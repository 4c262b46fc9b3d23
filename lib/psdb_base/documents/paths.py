"""Dotted field paths: splitting, simple lookup, and MongoDB's implicit array traversal."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from psdb_base.documents.values import MISSING, Document
from psdb_base.scheduling.pausing import paced

_POSITION_MAX: Final = 2**64 - 1
_POSITION_DIGITS_MAX: Final = 20


def split(path: str) -> tuple[str, ...]:
    """Split a dotted path into its components; `""` is one empty component."""
    return tuple(path.split("."))


class PathSet:
    """A trie of dotted paths. A path that lies within another one is not kept."""

    __slots__ = ("_root",)

    def __init__(self, paths: Iterable[str] = ()) -> None:
        self._root: dict[str, Any] = {}  # a component maps to the next level or to a whole path
        for path in paced(paths):
            self.add(path)

    def add(self, path: str) -> None:
        *parents, last = path.split(".")
        node = self._root
        for name in parents:
            node = node.setdefault(name, {})
            if type(node) is not dict:
                return
        node[last] = path

    def containing(self, path: str) -> str | None:
        """Return the member that equals a path or is a prefix of it, if there is one."""
        node = self._follow(path)
        return node if type(node) is str else None

    def overlapping(self, path: str) -> str | None:
        """Return the member that contains a path, or else the first that lies within it."""
        node = self._follow(path)
        while type(node) is dict:
            node = next(iter(node.values()))
        return node if type(node) is str else None

    def _follow(self, path: str) -> Any:
        node: Any = self._root
        for name in path.split("."):
            node = node.get(name)
            if type(node) is not dict:
                break
        return node


def overlaps(path: str, others: Iterable[str]) -> bool:
    """Return whether a dotted path equals, contains or lies within one of the others."""
    return PathSet(others).overlapping(path) is not None


def array_index(part: str) -> int | None:
    """Return the array position that a path component denotes, or None.

    A position is a decimal number without leading zeros that fits in 64 bits.
    """
    if part.isascii() and part.isdigit() and (part[0] != "0" or len(part) == 1):
        position = int(part) if len(part) <= _POSITION_DIGITS_MAX else _POSITION_MAX + 1
        return position if position <= _POSITION_MAX else None
    return None


def updated_index(part: str) -> int | None:
    """Like `array_index`, for the path of an update, in which a position may have leading zeros."""
    return array_index(part.lstrip("0") or part[:1])


def get(doc: Document, parts: tuple[str, ...]) -> Any:
    """Return the value at a path without traversing arrays, or `MISSING`."""
    value: Any = doc
    for part in parts:
        if type(value) is not dict:
            return MISSING
        value = value.get(part, MISSING)
    return value


def values_along(doc: Document, parts: tuple[str, ...], *, expand_leaf: bool = True) -> list[Any]:
    """Return every value that a query path reaches, in document order.

    At an intermediate array, the path continues into each object element, and also into the element
    at a position if the next component is a number. An object that lacks the field yields one
    `MISSING`, as does an intermediate scalar outside an array. Scalars inside an intermediate array
    yield nothing.

    Args:
        doc: The document to search.
        parts: The path components, from `split`.
        expand_leaf: Whether an array at the end of the path yields its elements and then itself, as
            matching requires. Otherwise it yields only itself.
    """
    found: list[Any] = []
    _from_object(doc, parts, 0, expand_leaf, found)
    return found


def _from_object(
    value: Any, parts: tuple[str, ...], depth: int, expand_leaf: bool, found: list[Any]
) -> None:
    """Follow `parts[depth:]` from any value, appending the results to `found`."""
    while depth < len(parts):
        if type(value) is list:
            _from_array(value, parts, depth, expand_leaf, found)
            return
        if type(value) is not dict:
            found.append(MISSING)
            return
        value = value.get(parts[depth], MISSING)
        depth += 1
    if expand_leaf and type(value) is list:
        found.extend(value)
    found.append(value)


def _from_array(
    values: list[Any], parts: tuple[str, ...], depth: int, expand_leaf: bool, found: list[Any]
) -> None:
    """Follow `parts[depth:]` from an intermediate array."""
    position = array_index(parts[depth])
    for index, value in enumerate(paced(values)):
        if type(value) is dict:
            _from_object(value, parts, depth, expand_leaf, found)
        if index == position:
            if depth + 1 == len(parts):
                # A leaf reached by position is one value, even when it is an array.
                found.append(value)
            elif type(value) is dict or type(value) is list:
                _from_object(value, parts, depth + 1, expand_leaf, found)
