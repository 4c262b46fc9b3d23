"""The canonical Extended JSON that the page displays, with long values shortened.

A shortened string or binary value becomes `{"$psdbShortened": {"start": VALUE, "rest": TEXT}}`. An
array or a document that is cut ends with such a marker that has no `start`.
"""

from __future__ import annotations

from itertools import islice
from typing import Any, Final, NamedTuple

from bson import Binary, Code

from psdb.transfer.extended_json.writer import to_json
from psdb_base.documents.values import Document

DOCUMENT_BYTES: Final = 200_000
_MARKER: Final = "$psdbShortened"
_REST_FIELD: Final = "$psdbRest"


class _Limits(NamedTuple):
    characters: int
    elements: int
    fields: int
    depth: int


_LIMITS: Final = (
    _Limits(1000, 100, 1000, 100),
    _Limits(100, 10, 500, 6),
    _Limits(60, 3, 100, 2),
    _Limits(60, 0, 500, 1),
)
"""Tried in turn, until the document fits."""


def display_text(document: Document) -> str:
    text = to_json(document, canonical=True)
    for limits in _LIMITS:
        if len(text) <= DOCUMENT_BYTES:
            break
        text = to_json(_shorten(document, limits), canonical=True)
    return text


def _marker(count: int, unit: str, **start: Any) -> Document:
    return {_MARKER: {**start, "rest": f"{count:,} more {unit}{'s' * (count != 1)}"}}


def _shorten(value: Any, limits: _Limits, depth: int = 0) -> Any:
    kept = limits.characters
    if isinstance(value, str) and len(value) > kept:
        start = Code(value[:kept]) if type(value) is Code else value[:kept]
        return _marker(len(value) - kept, "character", start=start)
    if isinstance(value, bytes) and len(value) > kept:
        kept //= 20  # base64 is not read, only recognized
        start_bytes = Binary(value[:kept], getattr(value, "subtype", 0))
        return _marker(len(value) - kept, "byte", start=start_bytes)
    if type(value) is list:
        kept = limits.elements if depth < limits.depth else 0
        rest = [_marker(len(value) - kept, "element")] * (len(value) > kept)
        return [_shorten(item, limits, depth + 1) for item in value[:kept]] + rest
    if type(value) is dict:
        kept = limits.fields if depth < limits.depth else 0
        fields = {
            name: _shorten(item, limits, depth + 1) for name, item in islice(value.items(), kept)
        }
        return fields | (
            {_REST_FIELD: _marker(len(value) - kept, "field")} if len(value) > kept else {}
        )
    return value
