"""Validation and preparation of documents for storage: `_id`, size, depth and timestamps."""

from __future__ import annotations

import struct
from typing import Any, Final

from bson.objectid import ObjectId
from bson.regex import Regex

from psdb_base.documents.values import MISSING, UNDEFINED, Document, RawRegex
from psdb_base.encoding import bson_codec, extjson
from psdb_base.encoding.exact_codec import NESTED_LEVEL_BYTES_MIN
from psdb_base.errors import Code, MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX, NESTING_STORED_MAX
from psdb_base.scheduling.pausing import LARGE_BYTES, pausable
from psdb_query.describe import type_name
from psdb_query.updates.update import Kind
from psdb_server.arguments.empty_timestamps import with_current_time
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import Random

_INT32 = struct.Struct("<i")
_ID_ELEMENT: Final = b"\x07_id\x00"
_PLAIN_IDS: Final = frozenset(b"%c_id\x00" % kind for kind in b"\x01\x02\x05\x07\x09\x10\x12")
"""The first bytes of documents whose `_id` is a number, string, binary, ObjectId or date."""
_SHALLOW_BYTES: Final = NESTED_LEVEL_BYTES_MIN * NESTING_STORED_MAX
_EMPTY_TIMESTAMP: Final = b'{"t":0,"i":0}'


def check_id(value: Any) -> None:
    """Raise for an `_id` that may not be stored."""
    kind = type(value)
    if kind is ObjectId or kind is int or kind is str:
        return
    if kind in (list, Regex, RawRegex) or value is UNDEFINED:
        raise MongoError(
            Code.INVALID_ID_FIELD, f"The '_id' value cannot be of type {type_name(value)}"
        )
    if kind is dict:
        name = _dollar_name(value)
        if name is not None:
            raise MongoError(
                Code.DOLLAR_PREFIXED_FIELD_NAME,
                f"_id fields may not contain '$'-prefixed fields: {name} is not valid for storage.",
            )


def _dollar_name(value: Any) -> str | None:
    """Return the first `$`-prefixed field name at any depth, ignoring DBRef fields.

    A DBRef starts with `$ref` (a string) and `$id`, optionally followed by `$db` (a string).
    """
    items = list(value.items()) if type(value) is dict else [("", item) for item in value]
    names = [name for name, _ in items[:2]]
    if names == ["$ref", "$id"] and type(value["$ref"]) is str:
        del items[:2]
        if items and items[0][0] == "$db" and type(items[0][1]) is str:
            del items[0]
    for name, within in items:
        if name.startswith("$"):
            return name
        found = _dollar_name(within) if type(within) in (dict, list) else None
        if found is not None:
            return found
    return None


def may_have_empty_timestamp(raw: bytes, line: bytes) -> bool:
    """Return whether `Timestamp(0, 0)` occurs at any depth, given a document's BSON and JSON."""
    return 0x11 in raw and _EMPTY_TIMESTAMP in line


def try_plain_document(raw: bytes) -> tuple[Document, bytes] | None:
    """Return a document and its JSON line, if `prepare_insert` would not change it."""
    if raw[4:9] not in _PLAIN_IDS:
        return None
    if len(raw) > _SHALLOW_BYTES:
        bson_codec.check_depth(raw, NESTING_STORED_MAX)
    document = bson_codec.try_decode_fast(raw)
    line = None if document is None else extjson.try_plain_line(raw, document)
    if document is None or line is None or may_have_empty_timestamp(raw, line):
        return None
    return document, line


def try_plain_documents(
    raws: list[bytes], decoded: list[Document] | None = None
) -> tuple[list[Document], list[bytes]] | None:
    """Return documents and their JSON lines, if `prepare_insert` would change none of them."""
    joined = b"".join(raws)
    if len(joined) > DOCUMENT_BYTES_MAX or not _PLAIN_IDS.issuperset([raw[4:9] for raw in raws]):
        return None
    found = extjson.plain_lines(raws, joined, NESTING_STORED_MAX, decoded)
    if found is None or (b"\x11" in joined and _EMPTY_TIMESTAMP in b"".join(found[1])):
        return None
    return found


def too_large(size: int, what: str) -> MongoError:
    """Return the error for a document over 16 MiB."""
    return MongoError(
        Code.BSON_OBJECT_TOO_LARGE, f"{what}. size in bytes: {size}, max size: {DOCUMENT_BYTES_MAX}"
    )


@pausable
def check_updated(raw: bytes) -> None:
    """Raise if an updated document exceeds the size or nesting limit."""
    if len(raw) > DOCUMENT_BYTES_MAX:
        raise MongoError(
            Code.BSON_OBJECT_TOO_LARGE,
            f"Resulting document after update is larger than {DOCUMENT_BYTES_MAX}",
        )
    if len(raw) > _SHALLOW_BYTES:
        bson_codec.check_depth(raw, NESTING_STORED_MAX)


@pausable
def prepare_update(
    document: Document, kind: Kind = "pipeline", old: Document | None = None
) -> tuple[bytes, Document]:
    """Encode an updated document and check the storage limits.

    Only the values that a pipeline has computed are decoded again, to give them their stored types.
    The others remain shared with the `old` version, which makes the diff cheap.
    """
    raw = bson_codec.encode(document)
    check_updated(raw)
    if kind != "pipeline":
        return raw, document
    if old is None or len(raw) >= LARGE_BYTES:
        return raw, bson_codec.decode(raw)
    changed = {
        name: value for name, value in document.items() if value is not old.get(name, MISSING)
    }
    return raw, document | bson_codec.decode(bson_codec.encode(changed))


class DocumentPreparer:
    """Completes new documents with generated `_id` values and server timestamps."""

    def __init__(self, clock: HybridClock, random: Random) -> None:
        self._clock = clock
        self._random = random

    def new_id(self) -> ObjectId:
        return self._random.object_id()

    @pausable
    def prepare_insert(self, raw: bytes, *, fills: bool = True) -> tuple[bytes, Document]:
        """Validate a document for insertion, and move or generate its `_id` as the first field.

        Return the bytes to store and the decoded document. With `fills`, empty timestamps are
        replaced by the current cluster time. Raises MongoError if the document cannot be stored.
        """
        if len(raw) > DOCUMENT_BYTES_MAX:
            raise too_large(len(raw), "object to insert too large")
        document = bson_codec.decode(raw)
        bson_codec.check_depth(raw, NESTING_STORED_MAX)
        first = next(iter(document), None)
        if first != "_id":
            raw = self._with_id_first(raw, document)
            document = bson_codec.decode(raw)
        check_id(document["_id"])
        if fills and b"\x11" in raw:
            whole = with_current_time(document, self._clock)
            if whole is not document:
                raw, document = bson_codec.encode(whole), whole
        if len(raw) > DOCUMENT_BYTES_MAX:
            raise too_large(len(raw), "object to insert too large")
        return raw, document

    def _with_id_first(self, raw: bytes, document: Document) -> bytes:
        """Move `_id` to the front, or generate one, leaving all other bytes unchanged."""
        if "_id" not in document:
            elements = _ID_ELEMENT + self.new_id().binary + raw[4:-1]
        else:
            elements = b""
            for name, _kind, value_start, end in bson_codec.iterate(raw):
                if name == "_id":
                    start = value_start - len(_ID_ELEMENT)
                    elements = raw[start:end] + raw[4:start] + raw[end:-1]
                    break
        return _INT32.pack(len(elements) + 5) + elements + b"\x00"
