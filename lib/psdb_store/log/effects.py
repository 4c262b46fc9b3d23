"""Encoding of inserts, updates and deletes as log effects. `entry` documents the fields.

Entry format 1 is written as long as a member of the replica set supports nothing newer. In that
format an update is a diff or the whole document, whichever is smaller, and the document key is only
`_id`.
"""

from __future__ import annotations

from itertools import count, repeat
from typing import Final

from bson.objectid import ObjectId

from psdb_base.documents import diff as differences
from psdb_base.documents.diff import WrittenPathsGetter
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode, is_plain
from psdb_base.encoding.extjson import LINE_SEPARATOR, document_line, document_lines, joined_lines
from psdb_base.scheduling.pausing import declare_pure
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_store.records.change_set import Version
from psdb_store.records.collection import Collection

declare_pure(__name__)

EXACT_PREFIX: Final = b'{"$psdbExact"'
"""The start of the JSON of a document or a diff that is not plain."""
_DELTA_BYTES: Final = 15
"""The overhead that MongoDB adds to a diff before it compares it with the whole document."""
_DIFF_WORTHWHILE_BYTES: Final = 128
"""Format 1 logs smaller documents whole, since a diff plus its key would be no smaller."""


def key_line(pattern: KeyPattern | None, doc: Document) -> bytes:
    """Encode the document key: the shard key fields, then `_id`."""
    if pattern is None:
        identifier = doc.get("_id")
        if type(identifier) is ObjectId:
            return b'{"_id":{"$oid":"%b"}}' % identifier.binary.hex().encode()
        if type(identifier) is int and -(2**31) <= identifier < 2**31:
            return b'{"_id":%d}' % identifier
        document_key = {"_id": doc["_id"]} if "_id" in doc else {}
    else:
        document_key = pattern.document_key(doc)
    return document_lines([document_key])[0]


def key_lines(pattern: KeyPattern | None, docs: list[Document]) -> list[bytes]:
    """Encode the document keys of a batch."""
    if pattern is not None:
        return document_lines(list(map(pattern.document_key, docs)))
    if docs and type(docs[0].get("_id")) in (int, ObjectId):
        return [key_line(None, doc) for doc in docs]
    return document_lines([{"_id": doc["_id"]} if "_id" in doc else {} for doc in docs])


def inserted(
    c: Collection, rid: int, line: bytes, pattern: KeyPattern | None, doc: Document, *, upsert: bool
) -> bytes:
    """Encode an insert into a sharded collection, or an insert made by an upsert."""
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
    """Encode the inserts of plain documents, given with their JSON, under the next record ids."""
    head, rids = c.log_insert.replace(b"%", b"%%"), count(c.next_rid)
    if pattern is None:
        return list(map((head + b'%d,"o":%b}').__mod__, zip(rids, lines, strict=False)))
    keys = joined_lines(list(map(pattern.document_key, docs))).split(LINE_SEPARATOR)
    rows = zip(rids, keys, lines, strict=False)
    return list(map((head + b'%d,"k":%b,"o":%b}').__mod__, rows))


def whole_version(
    raw: bytes, doc: Document, line: bytes | None = None, *, is_source: bool = False
) -> Version:
    """Return a version that is logged whole. For `is_source`, see `document_line`."""
    line = line or document_line(raw, doc, is_source=is_source)
    return Version(raw, doc, not line.startswith(EXACT_PREFIX), line)


def updated_version(
    raw: bytes,
    doc: Document,
    old: Version,
    kind: str,
    along: WrittenPathsGetter | None,
    *,
    is_source: bool = False,
) -> Version:
    """Return the result of an update, with the JSON to log.

    Args:
        kind: `operators` is always logged as a diff, `replacement` always as the whole document,
            and `pipeline` as whichever is smaller.
        along: The paths that the update operators wrote.
        is_source: See `document_line`.
    """
    if kind != "replacement":
        delta = differences.diff(old.document, doc, along)
        if kind == "operators" or is_shorter(delta, raw):
            (line,) = document_lines([delta])
            # A plain diff applied to a plain document gives a plain document.
            plain = not line.startswith(EXACT_PREFIX) and (old.is_plain or is_plain(raw, doc))
            return Version(raw, doc, plain, None, line)
    return whole_version(raw, doc, is_source=is_source)


def plain_diffs(
    old_docs: list[Document], docs: list[Document], along: WrittenPathsGetter | None
) -> list[bytes] | None:
    """Return the JSON of the diffs of a batch, or None if one of them is not plain."""
    diffs = document_lines(list(map(differences.diff, old_docs, docs, repeat(along))))
    return None if EXACT_PREFIX in b"".join(diffs) else diffs


def is_shorter(delta: Document, raw: bytes) -> bool:
    """Return whether a pipeline update is logged as a diff, and not as the new document."""
    return differences.oplog_size(delta) + _DELTA_BYTES < len(raw)


def updated(c: Collection, rid: int, key: bytes, new: Version) -> bytes:
    """Encode an update, given the JSON of the old document's key."""
    if new.diff is not None:
        return b'%b%d,"k":%b,"diff":%b}' % (c.log_update, rid, key, new.diff)
    assert new.line is not None
    return b'%b%d,"k":%b,"o":%b}' % (c.log_update, rid, key, new.line)


def all_updated(
    c: Collection, rids: list[int], keys: list[bytes], diffs: list[bytes]
) -> list[bytes]:
    """Encode updates, given the JSON of their document keys and diffs."""
    form = c.log_update.replace(b"%", b"%%") + b'%d,"k":%b,"diff":%b}'
    return list(map(form.__mod__, zip(rids, keys, diffs, strict=True)))


def updated_format_1(c: Collection, rid: int, new: Version, old_doc: Document) -> bytes:
    """Encode an update in entry format 1."""
    raw, doc = new.raw, new.document
    if len(raw) > _DIFF_WORTHWHILE_BYTES:
        delta = differences.diff(old_doc, doc)
        delta_raw = encode(delta)
        if 2 * len(delta_raw) <= len(raw):
            line = document_line(delta_raw, delta)
            return b'%b%d,"k":%b,"diff":%b}' % (c.log_update, rid, key_line(None, doc), line)
    return b'%b%d,"o":%b}' % (c.log_update, rid, new.line or document_line(raw, doc))


def deleted(c: Collection, rid: int, key: bytes, by: str = "") -> bytes:
    """Encode a delete. `by` is set if its origin differs from that of the entry."""
    return b'%b%d,"k":%b%b}' % (c.log_delete, rid, key, b',"by":"%b"' % by.encode() if by else b"")


def all_deleted(c: Collection, rids: list[int], keys: list[bytes]) -> list[bytes]:
    """Encode deletes, given the JSON of their document keys."""
    form = c.log_delete.replace(b"%", b"%%") + b'%d,"k":%b}'
    return list(map(form.__mod__, zip(rids, keys, strict=True)))


def with_pre_image(effect: bytes, raw: bytes, doc: Document) -> bytes:
    """Add the document's pre-image to an effect. `raw` is the BSON of the pre-image."""
    return b'%b,"before":%b}' % (effect[:-1], document_line(raw, doc))
