"""Encoding of results and errors as reply messages.

A reply is assembled from encoded BSON elements, so documents read from storage are copied into it
without being encoded again.
"""

from __future__ import annotations

import struct
from typing import Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.document_arrays import Piece, array_pieces, joined
from psdb_base.errors import Code, MongoError, without_traceback
from psdb_base.scheduling.pausing import pausable
from psdb_server.auth.time_proofs import Proof
from psdb_wire.frames import BODY_AT, OP_MSG

OK_ELEMENT: Final = b"\x01ok\x00" + struct.pack("<d", 1.0)
_HEAD = struct.Struct("<iiii5xi")
_INT32 = struct.Struct("<i")
_INT64 = struct.Struct("<q")
_ARRAY: Final = 0x04
_PARTIAL_ELEMENT: Final = b"\x08partialResultsReturned\x00\x01"
_ID_ELEMENT: Final = struct.Struct("<4sq")
_TIMESTAMP = struct.Struct("<II")
_BEFORE_TIME: Final = b"\x03$clusterTime\0\x58\0\0\0\x11clusterTime\0"
_BEFORE_HASH: Final = b"\x03signature\0\x33\0\0\0\x05hash\0\x14\0\0\0\0"
_BEFORE_KEY: Final = b"\x12keyId\0"
_BEFORE_OPERATION_TIME: Final = b"\0\0\x11operationTime\0"
_TIMES: Final = struct.Struct("<31sQ26s20s7sQ17sQ")
_OK_BEFORE_TIME: Final = OK_ELEMENT + _BEFORE_TIME
_END: Final = struct.Struct("<43sQ26s20s7sQ17sQx")
"""The tail of a successful reply: `ok`, the cluster and operation times, and the terminator."""
_EMPTY_SUCCESS_BYTES: Final = _INT32.size + _END.size


def cursor_elements(
    cursor_id: int,
    ns: str,
    batch: list[bytes],
    batch_name: bytes,
    *,
    partial: bool = False,
    at: Timestamp | None = None,
    resume_token: str | None = None,
    invalidated: bool = False,
) -> list[Piece]:
    """Return, in pieces, the `cursor` element of a `find`, `aggregate` or `getMore` reply.

    Args:
        cursor_id: 0 if the cursor is exhausted.
        batch: Raw BSON documents.
        batch_name: `b"firstBatch"` or `b"nextBatch"`.
        partial: Unreachable shards were skipped.
        at: The cluster time of a snapshot read.
        resume_token: A change stream's `postBatchResumeToken`.
        invalidated: A change stream has ended with an `invalidate` event.
    """
    name = ns.encode()
    array_bytes, pieces = array_pieces(batch)
    rest = b"".join(
        (
            _PARTIAL_ELEMENT if partial else b"",
            b"\x12id\x00",
            _INT64.pack(cursor_id),
            b"\x02ns\x00",
            _INT32.pack(len(name) + 1),
            name,
            b"\x00",
            b"" if at is None else b"\x11atClusterTime\x00" + _TIMESTAMP.pack(at.inc, at.time),
            b"" if resume_token is None else _token_element(resume_token),
            b"\x08invalidated\x00\x01" if invalidated else b"",
        )
    )
    size = _INT32.pack(len(batch_name) + array_bytes + len(rest) + 7)
    return [b"\x03cursor\x00%b\x04%b\x00" % (size, batch_name), *pieces, rest, b"\x00"]


def _token_element(token: str) -> bytes:
    data = token.encode()
    value = b"\x02_data\x00" + _INT32.pack(len(data) + 1) + data + b"\x00"
    return b"\x03postBatchResumeToken\x00" + _INT32.pack(len(value) + 5) + value + b"\x00"


def cursor_id_of(reply: bytes, first: int = BODY_AT + 4) -> int | None:
    """Return the cursor id of a reply whose first element is `cursor`, or else None.

    The layout must be that of `cursor_elements`: the batch, which is skipped by its length, the
    mark of partial results if any, and then the id.

    Args:
        first: The offset of the first element; by default, that in a whole message.
    """
    if not reply.startswith(b"\x03cursor\0", first) or reply[first + 12] != _ARRAY:
        return None
    at = reply.index(0, first + 13) + 1
    at += _INT32.unpack_from(reply, at)[0]
    if reply.startswith(_PARTIAL_ELEMENT, at):
        at += len(_PARTIAL_ELEMENT)
    name, cursor_id = _ID_ELEMENT.unpack_from(reply, at)
    return cursor_id if name == b"\x12id\0" else None


def time_elements(cluster_time: int, operation_time: int, proof: Proof) -> bytes:
    """Return the `$clusterTime` and `operationTime` elements, given the times as integers."""
    return _TIMES.pack(
        _BEFORE_TIME,
        cluster_time,
        _BEFORE_HASH,
        proof[0],
        _BEFORE_KEY,
        proof[1],
        _BEFORE_OPERATION_TIME,
        operation_time,
    )


def read_times(raw: bytes) -> tuple[int, int]:
    """Return the cluster and operation time of a reply that ends with `time_elements`, else zeros.

    Each integer has the seconds in its upper 32 bits and the increment in the lower, so it orders
    like the timestamp.
    """
    start = len(raw) - _TIMES.size - 1
    if start < 0 or not raw.startswith(_BEFORE_TIME, start):
        return 0, 0
    parts = _TIMES.unpack_from(raw, start)
    return parts[1], parts[-1]


def strip_times(body: bytes) -> bytes:
    """Remove the `time_elements` with which a reply body may end. They are slow to decode."""
    start = len(body) - _TIMES.size - 1
    return close_body(body[4:start]) if start > 0 and body.startswith(_BEFORE_TIME, start) else body


def success(
    request_id: int, elements: bytes, cluster_time: int, operation_time: int, proof: Proof
) -> bytes:
    """Return a complete OP_MSG reply: `elements`, `ok`, and the cluster and operation times."""
    size = len(elements) + _EMPTY_SUCCESS_BYTES
    end = _END.pack(
        _OK_BEFORE_TIME,
        cluster_time,
        _BEFORE_HASH,
        proof[0],
        _BEFORE_KEY,
        proof[1],
        _BEFORE_OPERATION_TIME,
        operation_time,
    )
    head = _HEAD.pack(size + BODY_AT, request_id, request_id, OP_MSG, size)
    return b"".join((head, elements, end))


@pausable
def message_of(request_id: int, elements: bytes | list[Piece], more: bytes) -> bytes:
    """Wrap encoded elements in an OP_MSG reply. They may take 16 MiB, and are copied once."""
    pieces = elements if isinstance(elements, list) else [elements]
    size = sum(map(len, pieces)) + len(more) + 5
    head = _HEAD.pack(size + BODY_AT, request_id, request_id, OP_MSG, size)
    return joined([head, *pieces, more, b"\x00"])


def close_body(elements: bytes, more: bytes = b"") -> bytes:
    """Wrap encoded elements in a BSON document. They may take 16 MiB, and are copied once."""
    return b"".join((_INT32.pack(len(elements) + len(more) + 5), elements, more, b"\x00"))


@pausable
def document_elements(document: Document) -> bytes:
    """Encode a document and return its elements, without the length prefix and terminator."""
    return bson_codec.encode(document)[4:-1]


def error_document(error: BaseException) -> Document:
    """Convert any exception to an error reply, and release its traceback.

    An exception other than `MongoError` is a bug in PSDB. It becomes InternalError (1) with only
    the exception's type in the message, and the caller logs the details.
    """
    without_traceback(error)
    if isinstance(error, MongoError):
        document: Document = {
            "ok": 0.0,
            "errmsg": error.message,
            "code": error.code,
            "codeName": error.code_name,
        }
        document |= error.extra
        if error.labels:
            document["errorLabels"] = list(error.labels)
        return document
    if isinstance(error, RecursionError):
        return error_document(MongoError(Code.OVERFLOW, "Exceeded depth limit"))
    if isinstance(error, ImportError):
        message = f"The server needs a restart, because its installation has changed: {error}"
        return error_document(MongoError(Code.INTERNAL_ERROR, message))
    return {
        "ok": 0.0,
        "errmsg": f"Internal error: {type(error).__name__}",
        "code": int(Code.INTERNAL_ERROR),
        "codeName": "InternalError",
    }


def write_error(index: int, error: MongoError) -> Document:
    """Convert an error to an entry of `writeErrors`, and release its traceback."""
    without_traceback(error)
    row: Document = {"index": index, "code": error.code}
    row |= error.extra
    row["errmsg"] = error.message
    return row
