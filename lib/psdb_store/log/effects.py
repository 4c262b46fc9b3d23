"""How the log says what happened to a record; `entry` names the fields.

A member whose set still has members that read nothing else writes the first format: there an
update is a diff or the whole document, whichever is smaller, and a key is an `_id`.
"""

from __future__ import annotations

from itertools import count
from typing import Final

from bson.objectid import ObjectId

from psdb_base import diff as differences
from psdb_base.bson_codec import encode
from psdb_base.diff import Along
from psdb_base.extjson import BETWEEN_LINES, document_line, joined_lines
from psdb_base.shard_keys import KeyPattern
from psdb_base.values import Document
from psdb_store.records.collection import Collection

_DIFF_WORTHWHILE_BYTES: Final = 128
"""In the first format smaller documents are logged whole: a diff with its key is no smaller."""


def key_line(pattern: KeyPattern | None, doc: Document) -> bytes:
    """Write what names a document: the shard key's fields, then `_id`."""
    if pattern is None:
        identifier = doc.get("_id")
        if type(identifier) is ObjectId:
            return b'{"_id":{"$oid":"%b"}}' % identifier.binary.hex().encode()
        if type(identifier) is int and -(2**31) <= identifier < 2**31:
            return b'{"_id":%d}' % identifier
        document_key = {"_id": doc["_id"]} if "_id" in doc else {}
    else:
        document_key = pattern.document_key(doc)
    return document_line(encode(document_key), document_key)


def inserted(
    c: Collection, rid: int, line: bytes, pattern: KeyPattern | None, doc: Document, *, upsert: bool
) -> bytes:
    """Say that a record is new in a sharded collection, or by an update that found nothing."""
    key = b"" if pattern is None else b'"k":%b,' % key_line(pattern, doc)
    return b'%b%d,%b"o":%b%b}' % (
        c.log_insert,
        rid,
        key,
        line,
        b',"upsert":true' if upsert else b"",
    )


def all_inserted(
    c: Collection, docs: list[Document], lines: list[bytes], pattern: KeyPattern | None
) -> list[bytes]:
    """Say that plain documents, given with their JSON, are new under the next numbers."""
    head, rids = c.log_insert.replace(b"%", b"%%"), count(c.next_rid)
    if pattern is None:
        return list(map((head + b'%d,"o":%b}').__mod__, zip(rids, lines, strict=False)))
    keys = joined_lines(list(map(pattern.document_key, docs))).split(BETWEEN_LINES)
    rows = zip(rids, keys, lines, strict=False)
    return list(map((head + b'%d,"k":%b,"o":%b}').__mod__, rows))


def updated(
    c: Collection,
    rid: int,
    key: bytes,
    raw: bytes,
    doc: Document,
    old_doc: Document,
    kind: str,
    along: Along | None = None,
) -> tuple[bytes, bytes]:
    """Say how a document was changed, or what it was replaced by.

    Args:
        c: The collection.
        rid: Number of the record.
        key: What names the document now.
        raw, doc: The new document.
        old_doc: The one before.
        kind: `operators` are always logged as what they changed, a `replacement` always whole, a
            `pipeline` as whichever is smaller.
        along: Tells where operators have written.

    Returns the JSON of the diff or of the document, and the effect.
    """
    if kind != "replacement":
        delta = differences.diff(old_doc, doc, along)
        delta_raw = encode(delta)
        if kind == "operators" or len(delta_raw) < len(raw):
            line = document_line(delta_raw, delta)
            return line, b'%b%d,"k":%b,"diff":%b}' % (c.log_update, rid, key, line)
    line = document_line(raw, doc)
    return line, b'%b%d,"k":%b,"o":%b}' % (c.log_update, rid, key, line)


def updated_first(
    c: Collection, rid: int, raw: bytes, doc: Document, old_doc: Document
) -> tuple[bytes, bytes]:
    """Say it in the first format."""
    if len(raw) > _DIFF_WORTHWHILE_BYTES:
        delta = differences.diff(old_doc, doc)
        delta_raw = encode(delta)
        if 2 * len(delta_raw) <= len(raw):
            line = document_line(delta_raw, delta)
            key = key_line(None, doc)
            return line, b'%b%d,"k":%b,"diff":%b}' % (c.log_update, rid, key, line)
    line = document_line(raw, doc)
    return line, b'%b%d,"o":%b}' % (c.log_update, rid, line)


def deleted(c: Collection, rid: int, key: bytes, by: str = "") -> bytes:
    """Say that a record is gone; `by` where it was not who wrote the rest of the entry."""
    return b'%b%d,"k":%b%b}' % (c.log_delete, rid, key, b',"by":"%b"' % by.encode() if by else b"")


def with_image(effect: bytes, raw: bytes, doc: Document) -> bytes:
    """Add the document as it was before the effect; `raw` is its BSON."""
    return b'%b,"before":%b}' % (effect[:-1], document_line(raw, doc))
