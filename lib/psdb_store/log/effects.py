"""Encoding of inserts, updates and deletes as log effects. `entry` documents the fields."""

from __future__ import annotations

from typing import Final

from bson.objectid import ObjectId

from psdb_base.documents.repeated_names import with_single_id
from psdb_base.documents.values import Document
from psdb_base.encoding.extjson import LINE_SEPARATOR, document_line, document_lines, joined_lines
from psdb_base.scheduling.pausing import declare_pure
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_store.records.rows import Rows

declare_pure(__name__)

BY_TIME_AND_METADATA: Final = ("rangeDeletion", "ttl")
"""The origins that delete measurements regardless of their other fields, which are not logged."""


def encode(rows: Rows, shard_key: KeyPattern | None, by: str | None) -> list[bytes]:
    """Return the effect of each row."""
    c, kind = rows.collection, rows.kind
    if not rows.olds:
        head, end = c.log_insert, b',"upsert":true}' if kind == "upsert" else b"}"
        if shard_key is None:
            return _filled(head, b'%d,"o":%b' + end, rows.rids, rows.lines)
        keys = _key_lines(shard_key, rows.docs, are_plain=all(rows.plain))
        return _filled(head, b'%d,"k":%b,"o":%b' + end, rows.rids, keys, rows.lines)
    keys = _key_lines(shard_key, rows.old_docs)
    if kind == "delete":
        origin = b',"by":"%b"' % rows.origin.encode() if rows.origin else b""
        effects = _filled(c.log_delete, b'%d,"k":%b' + origin + b"}", rows.rids, keys)
    else:
        form = b'%d,"k":%b,"diff":%b}' if kind == "diff" else b'%d,"k":%b,"o":%b}'
        effects = _filled(c.log_update, form, rows.rids, keys, rows.lines)
    if not c.keeps_pre_images:
        return effects
    return [
        b'%b,"before":%b}' % (effect[:-1], line)
        for effect, line in zip(effects, _pre_images(rows, by), strict=True)
    ]


def _pre_images(rows: Rows, by: str | None) -> list[bytes]:
    docs, series = rows.whole_old_docs(), rows.collection.options.get("timeseries")
    if series and by in BY_TIME_AND_METADATA:
        names = ("_id", series["timeField"], series.get("metaField"))
        return document_lines([{name: doc[name] for name in names if name in doc} for doc in docs])
    pairs = zip(rows.olds, docs, strict=True)
    return [document_line(old.raw, doc, is_source=old.is_plain) for old, doc in pairs]


def _filled(head: bytes, form: bytes, *columns: list[int] | list[bytes]) -> list[bytes]:
    """Return `head + form % row` for each row of some columns."""
    return list(map((head.replace(b"%", b"%%") + form).__mod__, zip(*columns)))  # noqa: B905


def _key_lines(
    pattern: KeyPattern | None, docs: list[Document], *, are_plain: bool = False
) -> list[bytes]:
    """Encode the document keys: the shard key fields, then `_id`."""
    if not are_plain:
        docs = list(map(with_single_id, docs))
    if pattern is not None:
        keys = list(map(pattern.document_key, docs))
        if are_plain and b"null" not in (text := joined_lines(keys)):
            return text.split(LINE_SEPARATOR)
        return document_lines(keys)
    if type(docs[0].get("_id")) in (int, ObjectId):
        return list(map(_id_line, docs))
    return document_lines([{"_id": doc["_id"]} if "_id" in doc else {} for doc in docs])


def _id_line(doc: Document) -> bytes:
    identifier = doc.get("_id")
    if type(identifier) is ObjectId:
        return b'{"_id":{"$oid":"%b"}}' % identifier.binary.hex().encode()
    if type(identifier) is int and -(2**31) <= identifier < 2**31:
        return b'{"_id":%d}' % identifier
    return document_lines([{"_id": identifier} if "_id" in doc else {}])[0]
