"""Helpers for the raw wire messages that the router exchanges with shards."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_server.declarations.table import DECLARATIONS
from psdb_server.dispatch.replies import cursor_id_of
from psdb_wire.channel import check_reply, error_of
from psdb_wire.frames import Message, append_fields

NOT_OK: Final = b"\x01ok\x00\0\0\0\0\0\0\0\0"
STATEMENT_FIELDS: Final = {
    name: row.statements
    for name, row in DECLARATIONS.items()
    if row.statements and row.op != "command"
}
"""The field that holds the statements, for the writes whose statements are all of one kind."""
_BATCH_NAME_AT: Final = len(b"size\x03cursor\0size\x04")
_SESSION: Final = b"\x03lsid\0"
_OWNED_SESSION: Final = _SESSION + b"\x48\0\0\0\x05id\0\x10\0\0\0\x04%b\x05uid\0\x20\0\0\0\0%b\0"
_TIMES: Final = ("$clusterTime", "operationTime")


def as_forwarded(message: Message) -> bytes:
    """Return a client's message with the routing versions, session owner and grants appended."""
    extra = b"" if message.routed is None else message.routed.elements
    if message.grants is not None:
        extra += message.grants.audit_element()
    if message.overrides is None:
        return append_fields(message.raw, extra) if extra else message.raw
    extra += _session_element(message.overrides["lsid"])
    body = message.body
    if not message.has_session or body.count(_SESSION) != 1:
        return append_fields(message.raw, extra)  # it replaces the client's on a shard
    # The client's own field is removed, since a shard has no template for a repeated field.
    start = body.index(_SESSION)
    value = start + len(_SESSION)
    end = value + int.from_bytes(body[value : value + 4], "little")
    return append_fields(message.raw, extra, (start, end))


def _session_element(lsid: Document) -> bytes:
    """Encode a validated `lsid` that has its owner's digest."""
    if len(lsid) == 2:
        return _OWNED_SESSION % (lsid["id"], lsid["uid"])
    return bson_codec.encode({"lsid": lsid})[4:-1]


def is_error(body: bytes) -> bool:
    """Return whether a reply body is an error, which always begins with `ok: 0`."""
    return body[4:16] == NOT_OK


def decoded(body: bytes) -> Document:
    """Decode a reply body; raise its error if it is one."""
    return check_reply(bson_codec.decode(body))


def without_times(document: Document) -> Document:
    """Return a reply without `ok`, `$clusterTime` and `operationTime`."""
    return {name: value for name, value in document.items() if name not in ("ok", *_TIMES)}


@pausable
def read_batch(body: bytes) -> tuple[int, list[bytes]]:
    """Return the cursor id and raw documents of a reply body; raise its error if it is one."""
    if is_error(body):
        raise error_of(bson_codec.decode(body))
    if (known := cursor_id_of(body, 4)) is not None:  # PSDB's layout, which begins with the batch
        start = body.index(0, _BATCH_NAME_AT) + 1
        end = start + int.from_bytes(body[start : start + 4], "little")
        return known, bson_codec.documents_in(body[start:end])
    cursor = next((value for name, _, value in bson_codec.fields(body) if name == "cursor"), None)
    if cursor is None:
        raise MongoError(Code.PROTOCOL_ERROR, "a cursor was expected")
    cursor_id, batch = 0, b""
    for name, _kind, value in bson_codec.fields(cursor):
        if name == "id":
            cursor_id = int.from_bytes(value, "little", signed=True)
        elif name in ("firstBatch", "nextBatch"):
            batch = value
    return cursor_id, bson_codec.documents_in(batch)
