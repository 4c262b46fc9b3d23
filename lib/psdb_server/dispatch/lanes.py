"""Assignment of undecoded requests to the lanes of `psdb_wire.admission`.

Only the start of a large message has arrived. Most drivers put the command there, and its documents
after it. Others embed the documents in the command, or compress the message. A connection's
previous command then shows whether it is in a transaction.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_wire.admission import SMALL_BYTES_MAX, Lane
from psdb_wire.connection import Connection
from psdb_wire.frames import BODY_AT, OP_MSG
from psdb_wire.states import PeerKind

_READS: Final = frozenset({b"aggregate", b"count", b"distinct", b"explain", b"find", b"getMore"})
_WITH_DOCUMENTS: Final = frozenset(
    {b"aggregate", b"distinct", b"find", b"findAndModify", b"getMore"}
)
"""The commands whose replies can be large."""
_OP_MSG: Final = OP_MSG.to_bytes(4, "little")
_OPCODE_AT: Final = 12
_NAME_AT: Final = BODY_AT + 5


def classify(connection: Connection, head: bytes, size: int) -> tuple[Lane | None, float | None]:
    """Return the lane of a message, or None if it never waits, and its `maxTimeMS` in seconds."""
    is_legible = head.startswith(_OP_MSG, _OPCODE_AT) and head.startswith(b"\0", BODY_AT - 1)
    name = head[_NAME_AT : head.find(0, _NAME_AT)] if is_legible else b""
    if name.startswith(b"_") and connection.kind is PeerKind.SERVER:
        return None, None
    if size <= SMALL_BYTES_MAX and name not in _WITH_DOCUMENTS:
        return None, None
    body = _body_in(head) if is_legible else {}
    if "autocommit" in body or (not body and _was_in_transaction(connection)):
        return Lane.REPLY if size <= SMALL_BYTES_MAX else Lane.TRANSACTION, None
    limit = None if name == b"getMore" else body.get("maxTimeMS")
    seconds = limit / 1000 if isinstance(limit, int | float) and limit > 0 else None
    if size <= SMALL_BYTES_MAX:
        return Lane.REPLY, seconds
    return Lane.READ if name in _READS else Lane.WRITE, seconds


def _body_in(head: bytes) -> Document:
    """Return the command if it is small, and otherwise {}. The dispatcher reports any error."""
    end = BODY_AT + int.from_bytes(head[BODY_AT : BODY_AT + 4], "little")
    if end <= min(len(head), SMALL_BYTES_MAX):
        with suppress(MongoError, RecursionError):
            return bson_codec.decode(head[BODY_AT:end])
    return {}


def _was_in_transaction(connection: Connection) -> bool:
    return connection.in_transaction or any(  # the fast path leaves only its templates
        template.generic.autocommit is not None for template in connection.latest_templates
    )
