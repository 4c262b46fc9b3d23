"""Passes a client's generic arguments through to the subrequests that the router sends for it.

A command that one shard can run whole is forwarded unchanged. For any other command the router
builds requests of its own: reads on several shards, parts of a write batch, lookups in other
collections. These must carry the client's session, time limit, read concern and write concern. One
`Passthrough` per command holds those arguments and selects them by the kind of subrequest.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import starmap
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.scheduling.pausing import CHECK
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_router.forwarder import deliver
from psdb_router.housekeeping import Housekeeping
from psdb_router.snapshot_reads import pin_snapshot_time
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.declarations.table import WRITES, names_where
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.replies import read_times, strip_times
from psdb_server.peers.messages import decoded
from psdb_server.peers.shards import Shard
from psdb_server.query_contexts import QueryContext
from psdb_wire.frames import BODY_AT, OP_MSG, Message, build_op_msg
from psdb_world.futures import gather

_DESTRUCTIVE: Final = names_where(lambda row: row.statements and row.op != "insert")
"""The requests whose log entries name the client's command, for `psdb journal` and `psdb undo`."""
_EVALUATING: Final = names_where(
    lambda row: row.is_query or any(field.name == "let" for field in row.fields)
)
"""The subrequests that evaluate expressions, and so need the operation's time."""
_READ: Final = frozenset({"read"})
_WRITE: Final = frozenset({"write"})
_ALL: Final = frozenset({"getMore", "read", "write"})
_INTERNAL: Final = frozenset({"internal"})
"""Internal commands get no Stable API arguments, because they are in no API version."""
_REQUEST_KINDS: Final = {
    "$readPreference": _READ,
    "apiDeprecationErrors": _ALL,
    "apiStrict": _ALL,
    "apiVersion": _ALL,
    "comment": _ALL | _INTERNAL,
    "lsid": _ALL | _INTERNAL,
    "rawData": _READ | _WRITE,
    "readConcern": _READ,
    "stmtId": frozenset[str](),
    "stmtIds": frozenset[str](),
    "txnNumber": _WRITE | _INTERNAL,
    "writeConcern": _WRITE,
}
"""The kinds of subrequest that receive each generic argument.

`maxTimeMS` is recomputed for every subrequest. Statement ids travel with their statements.
The channels add `$clusterTime`.
"""
_ARGUMENTS: Final = {
    kind: tuple(name for name, kinds in _REQUEST_KINDS.items() if kind in kinds)
    for kind in _ALL | _INTERNAL
}


def own_arguments(request: Request[Any]) -> Document:
    """Validate and return the arguments of a command that no shard receives whole."""
    return request.command.field_set.parse(request.body, GENERIC_FIELDS | {request.command.name})


class Passthrough:
    """Builds and sends the subrequests of one client command.

    Args:
        name: Identifies the command in the whole cluster. It begins with a cluster time that
            precedes all log entries of the command.

    Attributes:
        connection: The client's connection; a shard in this process runs requests on its behalf.
        body: The client's command, with the values of its `let`.
        examined: The work of the shards' cursors, as far as their replies show it.
        housekeeping: Releases its cursors on the shards.
        op: The operation that owns the subrequests; for a cursor, the latest getMore.
        query: The context of the client's command, also during a getMore.
        reached: The shards on which it has opened cursors.
    """

    __slots__ = (
        "_name", "_routing", "body", "connection", "examined", "housekeeping", "op", "query",
        "reached",
    )  # fmt: skip

    def __init__(self, request: Request[Any], body: Document, name: str) -> None:
        self._name = name
        self._routing = request.node.routing
        self.housekeeping: Housekeeping = request.node.housekeeping
        self.query: QueryContext = request.node.contexts.of(request)
        self.connection = request.connection
        self.body = body | {"let": let} if (let := self.query.literal_let()) else body
        self.examined = 0
        self.reached: set[Shard] = set()
        self.op: Operation = request.op
        self.op.cancel_when_killed()

    @classmethod
    def of(cls, request: Request[Any]) -> Passthrough:
        """Create the passthrough of a request, which then no longer counts as forwarded."""
        node, op = request.node, request.op
        op.forwarded = False
        CHECK.set(op.on_steps)
        name = f"{node.clock.number:016x}{node.process_id.binary[-4:].hex()}-{op.opid}"
        return cls(request, pin_snapshot_time(request, node.clock), name)

    def with_original_let(self) -> Document:
        """Return `body` with the client's `let`, which is a part of the query's shape."""
        return self.body | {"let": self.query.let} if self.query.let else self.body

    def attach(self, op: Operation) -> None:
        """Continue under another operation: the getMore that now reads from the cursor."""
        op.grants = self.op.grants  # Stages open collections as they run.
        self.op = op
        op.cancel_when_killed()
        if op.connection is not None:
            self.connection = op.connection

    def omit_name(self) -> None:
        """Do not name the command in the log, because it makes at most one entry."""
        self._name = ""

    # -- arguments -------------------------------------------------------------------------------

    def for_read(self, *extra: str) -> Document:
        """Return the generic arguments of a read, plus the client's fields named in `extra`."""
        return self._fields("read", extra)

    def for_write(self, *extra: str) -> Document:
        """Return the generic arguments of a write, plus the client's fields named in `extra`."""
        return self._fields("write", extra)

    def for_internal(self, *extra: str) -> Document:
        """Return the generic arguments of an internal command, plus the fields in `extra`."""
        return self._fields("internal", extra)

    def for_get_more(self) -> Document:
        """Return the generic arguments of a getMore."""
        return self._fields("getMore", ())

    def _fields(self, kind: str, extra: Sequence[str]) -> Document:
        body = self.body
        fields = {name: body[name] for name in (*_ARGUMENTS[kind], *extra) if name in body}
        if kind != "getMore":
            remaining = self.op.remaining_seconds()
            if remaining is not None:
                fields["maxTimeMS"] = max(1, int(remaining * 1000))
        return fields

    def command_fields(self, *without: str) -> Document:
        """Return the client's command without its generic arguments and the fields named."""
        return {
            name: value
            for name, value in self.body.items()
            if name not in GENERIC_FIELDS and name not in without
        }

    # -- subrequests -----------------------------------------------------------------------------

    def message(
        self, db: str, command: Document, sequences: Sequence[tuple[str, list[bytes]]] = ()
    ) -> Message:
        """Encode a subrequest, which may then be sent to several shards."""
        command, name = {**command, "$db": db}, next(iter(command))
        is_mixed = name == "insert" and next(iter(self.body)) in _DESTRUCTIVE  # a `bulkWrite`
        if self._name and (name in _DESTRUCTIVE or is_mixed) and self.op.transaction is None:
            command["$client"] = {"command": self._name}
        if name in _EVALUATING:  # a view can read the time even if the command does not
            command |= self.query.runtime_constants
        body = bson_codec.encode(command)
        raw, grants = build_op_msg(1, 0, body, sequences=sequences), self.op.grants
        return Message(
            raw, 1, 0, OP_MSG, 0, body, [*sequences], decoded=command, grants=grants, internal=True
        )

    async def send_message(
        self, channel: Shard, message: Message, routed: RoutingMetadata | None
    ) -> bytes:
        """Send a subrequest and return the raw body of the reply, even if it is an error."""
        reply = await deliver(
            self._routing, self.op, self.connection, channel, replace(message, routed=routed)
        )
        assert reply is not None, "the command expects a reply"
        self.note_write(reply)
        return reply[BODY_AT:]

    async def send(
        self,
        channel: Shard,
        db: str,
        command: Document,
        routed: RoutingMetadata | None = None,
        sequences: Sequence[tuple[str, list[bytes]]] = (),
    ) -> bytes:
        """Encode and send a subrequest; see `send_message`."""
        return await self.send_message(channel, self.message(db, command, sequences), routed)

    def note_write(self, reply: bytes) -> None:
        """Make the `operationTime` of a write command the latest of those of its parts."""
        op = self.op
        if op.name in WRITES and op.transaction is None:
            op.write_time = max(op.write_time or 0, read_times(reply)[1]) or None

    async def run(
        self, channel: Shard, db: str, command: Document, routed: RoutingMetadata | None = None
    ) -> Document:
        """Run a command and return its decoded reply, or raise its error."""
        return decoded(await self.send_message(channel, self.message(db, command), routed))

    async def run_on_each(
        self, targets: Sequence[tuple[Shard, RoutingMetadata | None]], db: str, command: Document
    ) -> list[Document]:
        """Run a command on several shards at once; return the replies without their times."""
        message = self.message(db, command)

        async def run(channel: Shard, routed: RoutingMetadata | None) -> Document:
            return decoded(strip_times(await self.send_message(channel, message, routed)))

        return await gather(list(starmap(run, targets)))
