"""Requests that differ from an earlier one of their connection in their values only.

Most of the time of a small request goes into decoding and checking what is the same each time. A
command that has taken the road and succeeded leaves a *precedent*: its bytes, with holes for its
documents, session, transaction number and cluster time. A message with the same bytes around the
holes has passed the same checks, and is offered to the node's express lane (`Node.express`).

Invariants: a precedent says what the bytes mean, and that this account may run them. All else that
the road asks is looked at anew each time. The lane answers exactly as the road would, or does
nothing: every error is the road's to tell.
"""

from __future__ import annotations

import struct
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any, Final

from psdb_base import bson_codec
from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_server.generic import Generic
from psdb_server.replies import OK_ELEMENT
from psdb_wire.connection import Connection, Result
from psdb_wire.frames import BODY_AT, OP_MSG, Message
from psdb_wire.states import Peer

if TYPE_CHECKING:
    from psdb_server.node import Node

_GENERIC: Final = frozenset({
    "$clusterTime", "$db", "$readPreference", "apiVersion", "databaseVersion", "lsid",
    "shardVersion", "txnNumber", "writeConcern",
})
_FIELDS: Final[dict[str, tuple[tuple[str, ...], tuple[str, ...]]]] = {
    "find": (("filter",), ("batchSize", "limit", "singleBatch")),
    "findAndModify": (("new", "query", "update", "upsert"), ()),
    "insert": (("documents",), ("ordered",)),
    "ping": ((), ()),
    "update": (("updates",), ("ordered",)),
}
"""By command: the fields whose values vary, and the others that it may have."""
_CONCERNS: Final[tuple[Document, ...]] = ({}, {"w": 1}, {"w": "majority"})
_HOLES: Final = {
    "$clusterTime": (
        ("time", b"\x11clusterTime\0", "Q"),
        ("proof", b"\x03signature\0\x33\0\0\0\x05hash\0\x14\0\0\0\0", "20s"),
    ),
    "lsid": (("session", b"\x05id\0\x10\0\0\0\x04", "16s"),),
}
"""Within these fields, one after the other: a hole's name, the bytes before it, its format."""
_LONG: Final = 0x12
_MESSAGE_BYTES_MAX: Final = 16 * 1024
_KEPT: Final = 16
LEARN_EVERY: Final = 7
"""Of the requests without a precedent so many make one: to make it costs as much as it saves."""


class Precedent:
    """A command that has succeeded, and the values of the latest one like it.

    A connection has one request at a time, so those stay while it is answered.

    Attributes:
        name, db, target, ns, generic: As of every request like it.
        body: The command without the fields that vary.
        varying: The names of those in its bytes, in order.
        elements, lsid, txn_number: Of the latest request; the first are those fields, unchecked.
        memo: What the lane keeps from one request for the next.

    """

    __slots__ = (
        "_constants", "_number", "_sequence", "_session", "_tail", "_time", "account", "body", "db",
        "elements", "generic", "head", "lsid", "memo", "name", "ns", "target", "txn_number",
        "varying",
    )

    def __init__(self, connection: Connection, message: Message, body: Document) -> None:
        """Take a message apart; ValueError for one that is not plain enough."""
        self.name, self.db = next(iter(body)), body["$db"]
        self.target, self.account = body[self.name], connection.account
        self.ns = f"{self.db}.{self.target}" if type(self.target) is str else self.db
        self.generic: Generic = message.generic
        self.lsid, self.txn_number = self.generic.lsid, self.generic.txn_number
        raw, varying = message.body, _FIELDS[self.name][0]
        first, *rest = bson_codec.iterate(raw)
        while rest and rest[0][0] in _FIELDS[self.name][1]:
            first = rest.pop(0)
        self.varying = tuple(name for name, *_ in rest if name in varying)
        self.body = {name: value for name, value in body.items() if name not in varying}
        count = len(self.varying)
        if any(name in varying for name, *_ in rest[count:]) or len(message.sequences) > 1:
            raise ValueError
        if len({name for name, *_ in rest}) < len(rest):
            raise ValueError
        self.head = raw[4 : first[3]]
        self._sequence = message.sequences[0][0] if message.sequences else None
        self._cut_tail(raw, rest[count - 1][3] if count else first[3], rest[count:])
        self.elements = b""
        self.memo: Any = None

    def _cut_tail(self, raw: bytes, at: int, fields: list[tuple[str, int, int, int]]) -> None:
        """Make the format of what follows the varying fields: constants and holes in turn."""
        holes: list[tuple[str, int, str]] = []
        for name, kind, start, _ in fields:
            if name == "txnNumber":
                if kind != _LONG:
                    raise ValueError
                holes.append(("number", start, "q"))
            start += 4
            for hole, before, form in _HOLES.get(name, ()):
                if not raw.startswith(before, start):
                    raise ValueError
                holes.append((hole, start + len(before), form))
                start += len(before) + struct.calcsize(form)
        layout = "<"
        for _, start, form in holes:
            layout += f"{start - at}s{form}"
            at = start + struct.calcsize(form)
        self._tail = struct.Struct(f"{layout}{len(raw) - at}s")
        self._constants = self._tail.unpack(raw[-self._tail.size :])[::2]
        places = {hole: 2 * number + 1 for number, (hole, _, _) in enumerate(holes)}
        self._session, self._number, self._time = (
            places.get(hole, 0) for hole in ("session", "number", "time")
        )

    def takes(self, message: Message, now: int) -> bool:
        """Read the values of a message that begins with `head`; False when it is another kind.

        So is one that tells a later cluster time than `now`: that has to be proved.
        """
        raw, sequences = message.body, message.sequences
        start, end = 4 + len(self.head), len(raw) - self._tail.size
        if not (end > start if self.varying else end == start):
            return False
        parts = self._tail.unpack_from(raw, end)
        if parts[::2] != self._constants or (self._time and parts[self._time] > now):
            return False
        if len(sequences) > 1 or (sequences[0][0] if sequences else None) != self._sequence:
            return False
        lsid = self.lsid
        if self._session and lsid is not None and parts[self._session] != lsid.id:
            self.lsid = SessionId(parts[self._session], *lsid[1:])
        self.elements = raw[start:end]
        if self._number:
            self.txn_number = number = parts[self._number]
            return bool(number >= 0)
        return True


def handle(node: Node, connection: Connection, message: Message) -> Result | Awaitable[Result]:
    """Answer a message that has come over a socket: by a precedent, or down the road."""
    if message.flags or message.opcode != OP_MSG or len(message.raw) > _MESSAGE_BYTES_MAX:
        return node.handle(connection, message)
    raw, account = message.body, connection.account
    for known in connection.precedents:
        if (
            raw.startswith(known.head, 4) and known.account is account
            and known.takes(message, node.clock.number)
        ):
            if not node.fail_points.active and (
                account is None or node.accounts.is_current(account)
            ):
                reply = node.express(connection, message, known, known.generic.routed)
                if reply is not None:
                    node.operations.counters.express += 1
                    return reply
            return node.handle(connection, message)
    connection.unprecedented += 1
    if connection.unprecedented % LEARN_EVERY:
        return node.handle(connection, message)
    return _learn(node, connection, message)


async def _learn(node: Node, connection: Connection, message: Message) -> Result:
    reply = await node.handle(connection, message)
    body = message.decoded or {}
    name = next(iter(body), "")
    if (
        name not in _FIELDS or type(reply) is not bytes or message.generic is None
        or not body.keys() <= _GENERIC.union((name,), *_FIELDS[name])
        or body.get("writeConcern", {}) not in _CONCERNS or body.get("batchSize", 1) != 1
        or (node.asks_users and connection.account is None and connection.kind is not Peer.SERVER)
        or not _has_succeeded(reply[BODY_AT:])
    ):
        return reply
    try:
        known = Precedent(connection, message, body)
    except ValueError:
        return reply
    connection.precedents = (known, *connection.precedents[: _KEPT - 1])
    return reply


def _has_succeeded(body: bytes) -> bool:
    ends = {name: end for name, _, _, end in bson_codec.iterate(body)}
    return "writeErrors" not in ends and body.endswith(OK_ELEMENT, 0, ends.get("ok", 0))
