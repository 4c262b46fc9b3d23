"""The values that a document contributes to the result of `distinct`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from psdb_base.documents import paths
from psdb_base.documents.values import MISSING, SCALAR_TYPES, UNDEFINED, Document
from psdb_base.scheduling.pausing import declare_pure, paced

declare_pure(__name__)


def values_at(document: Document, parts: tuple[str, ...], *, as_keys: bool) -> list[Any]:
    """Return the values at a path, with a final array replaced by its elements.

    With `as_keys`, a missing field yields null, an empty array yields undefined, and a nested array
    yields its elements. MongoDB returns these values from a distinct scan, which reads the index.
    """
    if len(parts) == 1 and type(value := document.get(parts[0])) in SCALAR_TYPES:
        return [value]
    found = list(_follow(document, parts))
    values = _unwound(found)
    if not as_keys:
        return values
    return _unwound(values) if values else [UNDEFINED if found else None]


def _unwound(values: list[Any]) -> list[Any]:
    return [item for value in values for item in (value if type(value) is list else (value,))]


def _follow(value: Any, parts: tuple[str, ...]) -> Iterator[Any]:
    """Follow a path. Unlike in a filter, a number after an array is only ever a position."""
    if not parts:
        if value is not MISSING:
            yield value
    elif type(value) is dict:
        yield from _follow(value.get(parts[0], MISSING), parts[1:])
    elif type(value) is list and parts[0].isascii() and parts[0].isdigit():
        position = paths.array_index(parts[0])
        if position is not None and position < len(value):
            yield from _follow(value[position], parts[1:])
    elif type(value) is list:
        for element in paced(value):
            if type(element) is dict:
                yield from _follow(element, parts)
