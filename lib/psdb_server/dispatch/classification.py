"""Assignment of undecoded requests to the queues of `psdb_wire.admission`.

Only the start of a large message has arrived. Most drivers put the command there, and its documents
after it. Others embed the documents in the command, or compress the message. Such a request counts
as an ordinary read or write until all of it is available.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import islice
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_server.dispatch.replies import close_body
from psdb_wire.admission import SMALL_BYTES_MAX, Classification, TicketKind
from psdb_wire.connection import Connection
from psdb_wire.frames import BODY_AT, OP_MSG, parse
from psdb_wire.states import PeerKind

_READS: Final = frozenset({b"aggregate", b"count", b"distinct", b"explain", b"find", b"getMore"})
_WITH_DOCUMENTS: Final = frozenset(
    {b"aggregate", b"distinct", b"find", b"findAndModify", b"getMore"}
)
"""The commands whose replies can be large."""
_OP_MSG: Final = OP_MSG.to_bytes(4, "little")
_OPCODE_AT: Final = 12
_NAME_AT: Final = BODY_AT + 5
_FIELDS_MAX: Final = 100
_SCALAR_BYTES_MAX: Final = 8


def classify(connection: Connection, head: bytes, size: int) -> Classification | None:
    """Classify a message by its start and its size. Return None if it never waits."""
    has_body_first = head.startswith(_OP_MSG, _OPCODE_AT) and head.startswith(b"\0", BODY_AT - 1)
    name = head[_NAME_AT : head.find(0, _NAME_AT)] if has_body_first else b""
    if name.startswith(b"_") and connection.kind is PeerKind.SERVER:
        return None
    if size > SMALL_BYTES_MAX:
        kind = TicketKind.READ if name in _READS else TicketKind.WRITE
    elif name in _WITH_DOCUMENTS:
        kind = TicketKind.REPLY
    else:
        return None
    end = BODY_AT + int.from_bytes(head[BODY_AT : BODY_AT + 4], "little")
    options: Document = {}
    with suppress(MongoError):  # the dispatcher reports it
        if has_body_first and end <= len(head):
            options = _options_of(head[BODY_AT:end])
        elif len(head) == size and head.startswith(_OP_MSG, _OPCODE_AT):
            options = _options_of(parse(head).body)
        else:
            return Classification(kind, is_provisional=True)
    if "autocommit" in options:
        return Classification(kind if kind is TicketKind.REPLY else TicketKind.TRANSACTION)
    limit = None if name == b"getMore" else options.get("maxTimeMS")
    seconds = limit / 1000 if isinstance(limit, int | float) and limit > 0 else None
    return Classification(kind, seconds)


def _options_of(body: bytes) -> Document:
    """Decode the two fields that matter here, and none of the documents in a command."""
    elements, start = [], 4
    for name, _, value, end in islice(bson_codec.iterate(body), _FIELDS_MAX):
        if name in ("autocommit", "maxTimeMS") and end - value <= _SCALAR_BYTES_MAX:
            elements.append(body[start:end])
        start = end
    return bson_codec.decode(close_body(b"".join(elements)))
