"""Deferred decoding of the large replacements in `update` statements.

The command's body holds a placeholder in their place, which is what `currentOp` shows. It is not a
valid update, so it cannot be stored by mistake.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.wide_documents import WideDocument, try_wide_document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import LARGE_BYTES, declare_pure

declare_pure(__name__)

PLACEHOLDER: Final[Document] = {"$truncated": "a large replacement"}
_OBJECT: Final = 0x03
_EMPTY: Final = bson_codec.encode({})
_FIELDS_MAX: Final = 16
"""No valid statement has more."""


def without_large_replacement(statement: bytes) -> Document:
    """Decode a statement. If its `u` is a large replacement, that becomes `PLACEHOLDER`."""
    span = _locate(statement)
    if span is None:
        return bson_codec.decode(statement)
    rest = bson_codec.with_size(statement[4 : span.start] + _EMPTY + statement[span.stop :])
    return {**bson_codec.decode(rest), "u": PLACEHOLDER}


def replacement_of(statement: bytes) -> WideDocument | Document:
    """Validate and return the replacement for which a statement has `PLACEHOLDER`."""
    span = _locate(statement)
    assert span is not None
    return try_wide_document(statement, span) or bson_codec.decode(statement)["u"]


def _locate(statement: bytes) -> slice | None:
    """Return the position of a statement's only `u`, if that is a large replacement."""
    if len(statement) < LARGE_BYTES:
        return None
    try:
        fields = list(islice(bson_codec.iterate(statement), _FIELDS_MAX))
    except MongoError:
        return None  # decoding reports the error
    updates = [(kind, slice(start, end)) for name, kind, start, end in fields if name == "u"]
    if len(fields) == _FIELDS_MAX or len(updates) != 1:
        return None
    kind, span = updates[0]
    if kind != _OBJECT or span.stop - span.start < LARGE_BYTES:
        return None
    has_operators = statement.startswith(b"$", span.start + 5)
    return None if has_operators else span
