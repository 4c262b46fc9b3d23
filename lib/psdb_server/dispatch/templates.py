"""Requests that differ from an earlier one of their connection in their values only.

Most of the time of a small request goes into decoding and checking what is the same each time. A
command that has taken the road and succeeded leaves a *precedent*: its bytes, with holes for its
documents, session, transaction number and cluster time. A message with the same bytes around the
holes has passed the same checks, and is offered to the node's express lane (`Node.lane`).

Invariants: a precedent says what the bytes mean, and that this account may run them. All else that
the road asks is the lane's to look at. The lane answers exactly as the road would, or does
nothing: every error is the road's to tell.
"""

from __future__ import annotations

import struct
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final, TypeAlias

from psdb_base import bson_codec
from psdb_base.errors import MongoError
from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_server.arguments.generic import Generic
from psdb_server.dispatch.replies import OK_ELEMENT, close_body
from psdb_wire.connection import Connection, Result, Send
from psdb_wire.frames import BODY_AT, OP_MSG, Message
from psdb_wire.states import PeerKind
from psdb_world.hybrid_clock import time_of

if TYPE_CHECKING:
    from psdb_server.auth.grants import Grants
    from psdb_server.node import Node

_GENERIC: Final = frozenset(
    {
        "$clusterTime",
        "$db",
        "$readPreference",
        "apiVersion",
        "databaseVersion",
        "lsid",
        "shardVersion",
        "txnNumber",
        "writeConcern",
    }
)
_FIELDS: Final[dict[str, tuple[tuple[str, ...], tuple[str, ...]]]] = {
    "_shardsvrDecideTransaction": (("commitTimestamp",), ("autocommit",)),
    "_shardsvrPrepareTransaction": ((), ("autocommit",)),
    "commitTransaction": ((), ("autocommit", "recoveryToken")),
    "find": (("filter",), ("batchSize", "limit", "singleBatch")),
    "findAndModify": (("new", "query", "update", "upsert"), ()),
    "insert": (("documents",), ("autocommit", "ordered", "readConcern", "startTransaction")),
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
    "readConcern": (("after", b"\x11afterClusterTime\0", "Q"),),
}
"""Within these fields, one after the other: a hole's name, the bytes before it, its format."""
_OPENING: Final = struct.Struct("<4xi4x9si")
"""A message's id; its opcode, flags and the kind of its first section; the size of that."""
_FIELDS_AT: Final = _OPENING.size
_BODY_FIRST: Final = struct.pack("<iIB", OP_MSG, 0, 0)
_SIZE: Final = struct.Struct("<i")
_FILTER_AT: Final = len(b"\x03filter\0")
_LONG: Final = 0x12
_MESSAGE_BYTES_MAX: Final = 16 * 1024
_KEPT: Final = 16
LEARN_EVERY: Final = 7
"""Of the requests without a precedent so many make one: to make it costs as much as it saves."""

Answer: TypeAlias = bytes | Awaitable[bytes | None] | None
"""None: the request has to take the road, and nothing of it was done."""
FastPath: TypeAlias = Callable[["RequestTemplate", Connection], Answer]


class RequestTemplate:
    """A command that has succeeded, and the values of the latest one like it.

    A connection has one request at a time, so those stay while it is answered.

    Attributes:
        name, db, target, ns, generic: As of every request like it.
        body: The command without the fields that vary.
        varying: The names of those in its bytes, in order.
        elements, statement, lsid, txn_number, request_id: Of the latest request: those fields, and
            the one document of its sequence, both unchecked.
        raw: Its whole message.
        send: Takes its reply, so that the client goes on while the lane keeps its books.
        after: Its `afterClusterTime`, as a number.
        lane: What answers; None until the node has been asked for one, and when it has closed.

    """

    __slots__ = (
        "_after",
        "_constants",
        "_grants",
        "_is_of_server",
        "_number",
        "_sequence",
        "_session",
        "_tail",
        "_tail_bytes",
        "_time",
        "account",
        "after",
        "body",
        "db",
        "elements",
        "generic",
        "head",
        "lane",
        "lsid",
        "name",
        "node",
        "ns",
        "raw",
        "request_id",
        "send",
        "statement",
        "target",
        "txn_number",
        "varying",
    )
    send: Send

    def __init__(
        self, node: Node, connection: Connection, message: Message, body: Document
    ) -> None:
        """Take a message apart; ValueError for one that is not plain enough."""
        self.node = node
        self.name, self.db = next(iter(body)), body["$db"]
        self.target, self.account = body[self.name], connection.account
        self.ns = f"{self.db}.{self.target}" if type(self.target) is str else self.db
        self.generic: Generic = message.generic
        self._grants: Grants | None = message.grants
        self.lsid, self.txn_number = self.generic.lsid, self.generic.txn_number
        raw, varying = message.body, _FIELDS[self.name][0]
        first, *rest = bson_codec.iterate(raw)
        while rest and rest[0][0] in _FIELDS[self.name][1] and rest[0][0] not in _HOLES:
            first = rest.pop(0)
        self.varying = tuple(name for name, *_ in rest if name in varying)
        self.body = {name: value for name, value in body.items() if name not in varying}
        count = len(self.varying)
        if any(name in varying for name, *_ in rest[count:]) or len(message.sequences) > 1:
            raise ValueError
        if len({name for name, *_ in rest}) < len(rest):
            raise ValueError
        self.head = raw[4 : first[3]]
        self._sequence = message.sequences[0][0].encode() + b"\0" if message.sequences else b""
        self._cut_tail(raw, rest[count - 1][3] if count else first[3], rest[count:])
        self.raw = self.elements = self.statement = b""
        self.request_id = 0
        self.after: int | None = None
        self._is_of_server = connection.kind is PeerKind.SERVER
        self.lane: FastPath | None = None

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
                    if hole == "proof":  # servers bring none
                        break
                    raise ValueError
                holes.append((hole, start + len(before), form))
                start += len(before) + struct.calcsize(form)
        layout = "<"
        for _, start, form in holes:
            layout += f"{start - at}s{form}"
            at = start + struct.calcsize(form)
        self._tail_bytes = struct.calcsize(layout) + len(raw) - at
        tail = raw[-self._tail_bytes :]
        if self._sequence:  # its kind, its size, its name, and the size of its first document
            layout += f"{len(raw) - at + 1}si{len(self._sequence)}si"
            tail += b"\x01size%bsize" % self._sequence
        else:
            layout += f"{len(raw) - at}s"
        self._tail = struct.Struct(layout)
        self._constants = self._tail.unpack(tail)[::2]
        places = {hole: 2 * number + 1 for number, (hole, _, _) in enumerate(holes)}
        self._session, self._number, self._time, self._after = (
            places.get(hole, 0) for hole in ("session", "number", "time", "after")
        )

    def takes(self, raw: bytes) -> bool:
        """Read the values of a whole message that has `head`; False when it is another kind.

        So is a client's that tells a later cluster time than the node's: that has to be proved.
        """
        self.request_id, kind, size = _OPENING.unpack_from(raw)
        start, end = _FIELDS_AT + len(self.head), BODY_AT + size - self._tail_bytes
        left = len(raw) - end - self._tail.size
        if kind != _BODY_FIRST or left < 0 or not (end > start if self.varying else end == start):
            return False
        parts = self._tail.unpack_from(raw, end)
        if parts[::2] != self._constants:
            return False
        if self._time and parts[self._time] > self.node.clock.number:
            if not self._believes(parts[self._time]):
                return False
        if self._after:
            self.after = parts[self._after]
        if self._sequence:
            if parts[-1] != left + 4 or parts[-3] != left + 8 + len(self._sequence):
                return False
            self.statement = raw[-left - 4 :]
        elif left:
            return False
        lsid = self.lsid
        if self._session and lsid is not None and parts[self._session] != lsid.id:
            self.lsid = SessionId(parts[self._session], *lsid[1:])
        if self.name == "find" and self.varying:  # other options may stand behind its filter
            if not raw.startswith(_SIZE.pack(end - start - _FILTER_AT), start + _FILTER_AT):
                return False
        self.raw, self.elements = raw, raw[start:end]
        if self._number:
            self.txn_number = number = parts[self._number]
            return bool(number >= 0)
        return True

    def is_still_authorized(self) -> bool:
        """Return whether the authorization of the first request also holds for the latest one."""
        node, account = self.node, self.account
        if not node.accounts.is_current(account):
            return False
        if self.generic.autocommit is None or self.lsid is None or self._grants is None:
            return True
        if self.name == "commitTransaction":
            return node.held_grants.may_commit(account, self.lsid, self.txn_number)
        required = self._grants.required
        return node.held_grants.add_statement(account, self.lsid, self.txn_number, required)

    def only_element(self) -> bytes | None:
        """Return the only statement of a write that has an array of them in its body."""
        opening = b"\x04%b\0" % self.varying[0].encode()
        raw = self.elements[len(opening) + len(b"size\x030\0") : -1]
        return raw if self.elements == opening + close_body(b"\x030\0" + raw) else None

    @property
    def read_concern(self) -> Document:
        """That of the latest request."""
        return {} if self.after is None else {"afterClusterTime": time_of(self.after)}

    def _believes(self, time: int) -> bool:
        """Take over a later cluster time, where a server of the cluster tells it."""
        if self._is_of_server:
            with suppress(MongoError):
                self.node.clock.observe_number(time)
        return time <= self.node.clock.number


def follow(connection: Connection, raw: bytes, send: Send) -> Answer:
    """Answer a message by a precedent, before anybody has taken it apart."""
    if len(raw) > _MESSAGE_BYTES_MAX:
        return None
    account = connection.account
    known: RequestTemplate
    for known in connection.templates:
        if raw.startswith(known.head, _FIELDS_AT) and known.account is account and known.takes(raw):
            node = known.node
            if not node.fail_points.active and (account is None or known.is_still_authorized()):
                lane = known.lane = known.lane or node.lane(known, known.generic.routed)
                known.send = send
                if lane is not None and (reply := lane(known, connection)) is not None:
                    node.operations.counters.express += 1
                    return reply
            connection.template_misses -= 1  # it needs no other
            break
    return None


def handle(node: Node, connection: Connection, message: Message) -> Result | Awaitable[Result]:
    """Take a message that has come over a socket down the road; some leave a precedent."""
    if message.flags or message.opcode != OP_MSG or len(message.raw) > _MESSAGE_BYTES_MAX:
        return node.handle(connection, message)
    if message.compressor is not None:
        held: list[bytes] = []  # it has yet to be compressed
        if (reply := follow(connection, message.raw, held.append)) is not None:
            return held.pop() if held else reply
    connection.template_misses += 1
    if connection.template_misses < LEARN_EVERY:
        return node.handle(connection, message)
    connection.template_misses = 0
    return _learn(node, connection, message)


async def _learn(node: Node, connection: Connection, message: Message) -> Result:
    reply = await node.handle(connection, message)
    body = message.decoded or {}
    name = next(iter(body), "")
    if (
        name not in _FIELDS
        or type(reply) is not bytes
        or message.generic is None
        or not body.keys() <= _GENERIC.union((name,), *_FIELDS[name])
        or body.get("writeConcern", {}) not in _CONCERNS
        or body.get("batchSize", 1) != 1
        or (
            node.asks_users
            and connection.account is None
            and connection.kind is not PeerKind.SERVER
        )
        or any(len(documents) != 1 for _, documents in message.sequences)
        or not message.generic.read_concern.keys() <= {"afterClusterTime"}
        or not _has_succeeded(reply[BODY_AT:])
    ):
        return reply
    try:
        known = RequestTemplate(node, connection, message, body)
    except ValueError:
        return reply
    connection.templates = (known, *connection.templates[: _KEPT - 1])
    connection.shortcut = follow
    return reply


def _has_succeeded(body: bytes) -> bool:
    ends = {name: end for name, _, _, end in bson_codec.iterate(body)}
    return "writeErrors" not in ends and body.endswith(OK_ELEMENT, 0, ends.get("ok", 0))
