"""Gossip of the cluster time: every request to another server carries it, and so does every reply.

The receiver of either advances its clock. A log entry therefore has a later time than every entry
of any replica set that caused it (Lamport's clock condition). Causal consistency and the order of
change streams rely on that. So does a backup: the entries before one time form a state that the
cluster could have had after a power failure.

Servers in one process share a clock and need no gossip. Another engine has a clock of its own.
"""

from __future__ import annotations

import struct
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_server.dispatch.replies import close_body, read_times
from psdb_wire.frames import append_fields, build_op_msg, parse
from psdb_world.hybrid_clock import HybridClock

_FIELD: Final = "$clusterTime"
_OPENING: Final = b"\x03$clusterTime\0"
_BEFORE_TIME: Final = b"\x11clusterTime\0"
_SIZE_BYTES: Final = 4
_TIME: Final = struct.Struct("<Q")
_ELEMENT: Final = _OPENING + close_body(_BEFORE_TIME + bytes(_TIME.size))
_BEFORE_OWN_TIME: Final = _ELEMENT[: -_TIME.size - 1]
_FLAGS_AT: Final = 16


class Gossip:
    """The gossip of one channel. It does nothing until it has a clock.

    Args:
        is_foreign: The channel leads to another engine, and never takes a clock.
    """

    def __init__(self, *, is_foreign: bool = False) -> None:
        self._is_foreign = is_foreign
        self._clock: HybridClock | None = None

    def use(self, clock: HybridClock) -> None:
        self._clock = None if self._is_foreign else clock

    def stamp(self, request: bytes, body: Document) -> bytes:
        """Return an OP_MSG with this server's time. `body` has the names of its fields."""
        return request if self._clock is None else _with_time(request, body, self._clock.number)

    def observe(self, reply: bytes) -> None:
        if self._clock is not None:
            self._clock.observe_number(read_times(reply)[0])


def _with_time(request: bytes, body: Document, time: int) -> bytes:
    """Set `$clusterTime` without decoding the request.

    Servers do not check its signature, so a client's later time, which this server has not adopted,
    must not be passed on.
    """
    element = b"%b%b\0" % (_BEFORE_OWN_TIME, _TIME.pack(time))
    if _FIELD not in body and _OPENING not in request:
        return append_fields(request, element)
    start = request.find(_OPENING)
    at = start + len(_BEFORE_OWN_TIME)
    if (
        type(body.get(_FIELD)) is dict
        and request.startswith(_BEFORE_TIME, start + len(_OPENING) + _SIZE_BYTES)
        and request.find(_OPENING, at) < 0  # otherwise a document has a field of that name
        and not request[_FLAGS_AT]  # there is no checksum
    ):
        if _TIME.unpack_from(request, at)[0] == time:
            return request
        return b"".join((request[:at], _TIME.pack(time), memoryview(request)[at + _TIME.size :]))
    message = parse(request)
    kept, start = [], _SIZE_BYTES
    for name, _, _, end in bson_codec.iterate(message.body):
        if name != _FIELD:
            kept.append(message.body[start:end])
        start = end
    fields = close_body(b"".join(kept), element)
    return build_op_msg(message.request_id, 0, fields, sequences=message.sequences)
