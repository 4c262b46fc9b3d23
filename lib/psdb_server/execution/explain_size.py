"""Truncation of an `explain` reply that would exceed the size limit of a document.

A reply repeats the constants of its filter in the command, the parsed query, and the bounds or
filters of every plan. As in MongoDB, a `warning` replaces each part that is omitted.
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.scheduling.pausing import paced, pausable

_WARNINGS: Final = {
    "indexBounds": "index bounds omitted due to BSON size limit for explain",
    "command": "'command' has been omitted due to BSON size limit",
    "filter": "'filter' has been omitted due to BSON size limit",
    "parsedQuery": "'parsedQuery' has been omitted due to BSON size limit",
}
"""The fields that can be omitted, in the order in which they are."""


@pausable
def within_size_limit(reply: Document) -> Document:
    for name in _WARNINGS:
        if len(encode(reply)) <= DOCUMENT_BYTES_MAX:
            break
        reply = _without(reply, name)
    return reply


@pausable
def _without(part: Any, omitted: str) -> Any:
    if type(part) is list:
        return [_without(each, omitted) for each in paced(part)]
    if type(part) is not dict:
        return part
    kept = {
        name: value if _has_client_names(name) else _without(value, omitted)
        for name, value in part.items()
        if name != omitted
    }
    return kept | {"warning": _WARNINGS[omitted]} if omitted in part else kept


def _has_client_names(name: str) -> bool:
    """Return whether the client chose the names within a field, such as those of an index."""
    if name.startswith("$"):
        return name != "$cursor"
    return name in _WARNINGS or name.endswith(("Pattern", "Paths")) or name == "transformBy"
