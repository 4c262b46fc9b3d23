"""From a document's parsed JSON, as lines of log and data files hold it, back to its BSON."""

from __future__ import annotations

from itertools import repeat
from typing import Any

import orjson
from bson.objectid import ObjectId

from psdb_base import order
from psdb_base.bson_codec import decode, encode
from psdb_base.extjson import BETWEEN_LINES, EXACT, from_json, joined_lines, raw_from_line
from psdb_base.values import Document


def read_document(value: dict[str, Any], forms: int = -1) -> tuple[bytes, Document, bool]:
    """Return BSON, document and plainness of a document's JSON value.

    Args:
        value: The parsed JSON; taken over.
        forms: How often `{"$` stands in its text, negative when that was not counted. Without any,
            the parsed JSON is the document: quotes within strings are escaped, so none is missed.

    """
    if forms and EXACT in value:
        raw = raw_from_line(value)
        return raw, decode(raw), False
    doc = read_plain(value, forms)
    return encode(doc), doc, True


def read_plain(value: dict[str, Any], forms: int = -1) -> Document:
    """Return the document of a JSON value that has not the exact form; arguments as above."""
    if forms == 0:
        return value
    if forms == 1:
        inner = value.get("_id")
        if type(inner) is dict and "$oid" in inner:
            value["_id"] = ObjectId(bytes.fromhex(inner["$oid"]))
            return value
    return from_json(value)


def read_all_plain(values: list[dict[str, Any]]) -> tuple[list[Document], list[bytes]] | None:
    """Return the documents of JSON values, taken over, and their text; None if one is exact."""
    try:
        text = joined_lines(values)
    except orjson.JSONEncodeError:  # at the limit of its depth
        return None
    lines = text.split(BETWEEN_LINES)
    if b'{"$' not in text:
        return values, lines
    if EXACT.encode() in text:
        return None
    return list(map(read_plain, values, map(bytes.count, lines, repeat(b'{"$')))), lines


def id_keys(ids: list[Any], collation: order.Collation | None, *, has_forms: bool) -> list[bytes]:
    """Return the keys of the `_id`s of plain documents, given as JSON values."""
    if not has_forms or dict not in set(map(type, ids)):
        return order.keys(ids, collation)
    return [
        order.OBJECT_ID_LEAD + bytes.fromhex(one["$oid"])
        if type(one) is dict and "$oid" in one
        else order.key(from_json({"_id": one})["_id"], collation)
        for one in ids
    ]
