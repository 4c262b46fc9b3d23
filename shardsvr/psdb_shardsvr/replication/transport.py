"""The Raft transport: addressing, encoding and delivery of messages between members."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_raft.messages import Append, Heartbeat, HeartbeatResponse, Message, from_fields, to_fields
from psdb_server.arguments.fields import CHECKS
from psdb_server.dispatch import templates
from psdb_server.failpoints.registry import FailPoints
from psdb_server.node import Node
from psdb_shardsvr.replication import log_format, witness
from psdb_shardsvr.replication.consensus.driver import Driver
from psdb_shardsvr.replication.fragments import Lines, Reassembler, with_lines
from psdb_shardsvr.replication.links import Peers
from psdb_shardsvr.replication.set_state import ReplicaSetState
from psdb_wire.connection import Connection, Result
from psdb_wire.frames import MORE_TO_COME, build_op_msg
from psdb_wire.frames import Message as WireMessage
from psdb_wire.states import PeerKind

_RAFT_FIELD: Final = b"\x10_replSetRaft\0"
_KEEPS_HISTORY: Final = "history"
"""Marks the messages of a leader that retains old versions for snapshot reads. Its followers then
do so too, before they learn of a later commit, so a snapshot session outlasts a failover."""


class Transport:
    """Carries messages between the local Raft core and the other members.

    It keeps a link to each configured member and to any other sender, because a new member hears
    from its leader before it has a configuration. A leader is also answered at the address that it
    states if the configured one is down, because this member may have missed its move.

    Attributes:
        peers: The links and connection pools, by address.
    """

    def __init__(
        self,
        replica_set: ReplicaSetState,
        fail_points: FailPoints,
        start_driver: Callable[[str], Driver],
        before_join: Callable[[], None],
        change_kind: Callable[[], None],
    ) -> None:
        self._set = replica_set
        self._fail_points = fail_points
        self._start_driver = start_driver
        self._before_join = before_join
        self._change_kind = change_kind
        self._retention = witness.Retention(replica_set)
        self.peers = Peers(replica_set.world, replica_set.expected, self._on_down)
        self._addresses: dict[str, str] = {}

    def take(self, body: Document, connection: Connection) -> None:
        """Process a Raft message whose `host` field gives the sender's address."""
        sender = CHECKS["string"](body.get("host"), "_replSetRaft.host")
        self.receive(body, sender, connection)

    def receive(self, body: Document, sender: str, connection: Connection) -> None:
        """Decode a Raft message and pass it to the core, joining the set if necessary."""
        try:
            lines = body.get("e")
            if lines is not None and type(lines) is not Lines:
                lines = bytes(lines).split(b"\n")
            message = from_fields(body["m"], lines)
            time = body.get("time")
        except (KeyError, TypeError, ValueError, AssertionError) as error:
            raise MongoError(Code.FAILED_TO_PARSE, f"malformed Raft message: {error}") from None
        replica_set = self._set
        engine = replica_set.storage.engine
        if body.get("set") != replica_set.name or message.to != engine.member.id:
            connection.close()  # the sender then resolves the name again
            return
        driver = replica_set.driver
        if driver is None:
            self._before_join()  # the leader repeats its message
            if replica_set.change_in_progress or engine.log_end:
                return  # a member with standalone data cannot join a set
            if witness.FIELD in body:
                engine.become_witness()
            driver = self._start_driver(message.group)
        if message.group != driver.core.group or replica_set.is_detached:
            return
        if type(time) is Timestamp:
            replica_set.clock.observe(time)
        if type(message) is Append and engine.is_witness != (witness.FIELD in body):
            self._change_kind()
            return
        if engine.is_witness and not self._retention.admits(
            body.get(witness.FIELD, {}), message.term, lines or []
        ):
            return
        if _KEEPS_HISTORY in body:
            replica_set.server.keep_history()
        if lines and self._fail_points.fire("stopReplProducer") is not None:
            return  # drop the entries; heartbeats from the leader still arrive
        if self._addresses.get(message.sender) != sender:
            configured = self._configured(message.sender)
            if configured is None or (
                configured != sender and message.sender == driver.core.leader
            ):
                self._addresses[message.sender] = sender
                self.keep_links()
        if type(message) is Heartbeat and message.round:
            # On a slow link, heartbeats wait behind long entries. The leader is alive for as long
            # as those keep arriving, and Raft tolerates a repeated message.
            connection.on_progress = partial(self.receive, body, sender)
        driver.step(message)

    def _configured(self, member_id: str) -> str | None:
        """Return the address that the configuration gives a member, if any."""
        config = self._set.current_config
        row = None if config is None else config.by_member_id(member_id)
        return None if row is None else row.host

    def send(self, message: Message, lines: list[bytes]) -> None:
        """Send a message from the local core, with its log lines."""
        host = self.address(message.to)
        if host is None:
            return
        if lines and not log_format.understands(self._set, host, lines):
            return
        document = self._envelope(message)
        if type(message) in (Append, Heartbeat) and self._set.storage.engine.versions.history_ms:
            document[_KEEPS_HISTORY] = True
        body = with_lines(document, lines) if lines else [encode(document)]
        sent = self.peers.send(host, message.to, body)
        driver = self._set.driver
        if not sent and type(message) is Append and driver is not None:
            asyncio.get_running_loop().call_soon(driver.unreachable, message.to)

    def update_liveness(self) -> None:
        """Set the keepalive messages that the liveness thread sends while the event loop is busy.

        A leader's keepalive is a heartbeat that commits nothing, and a follower's is a response
        that confirms nothing, so both are safe to send without consulting the core. They prevent
        needless elections when large documents on a loaded machine stall the loop for longer than
        the election timeout. They are replaced whenever the role or the leader changes.
        """
        liveness, driver = self._set.world.liveness, self._set.driver
        if liveness is None or driver is None:
            return
        core = driver.core
        found: dict[tuple[str, int], bytes] = {}
        for to in core.progress if core.is_leader else [core.leader]:
            host = None if to is None else self.address(to)
            if to is None or host is None or driver.is_closed:
                continue
            head: dict[str, Any] = {
                "group": core.group,
                "sender": core.id,
                "to": to,
                "term": core.term,
            }
            message: Message = (
                Heartbeat(**head, commit=0, round=0)
                if core.is_leader
                else HeartbeatResponse(**head, round=0)
            )
            body = encode(self._envelope(message))
            found[split_address(host)] = build_op_msg(0, 0, body, flags=MORE_TO_COME)
        liveness.send(found, self.peers.greeting())

    def _envelope(self, message: Message) -> Document:
        return {
            "_replSetRaft": 1,
            "set": self._set.name,
            "host": self._set.own_host,
            "time": self._set.clock.now,
            "m": to_fields(message),
            **witness.envelope_fields(self._set, message.to),
            "$db": "admin",
        }

    def address(self, member_id: str) -> str | None:
        """Return the address of a member, or None if it is unknown."""
        configured, stated = self._configured(member_id), self._addresses.get(member_id)
        if configured is None or stated is None:
            return configured or stated
        has_moved = self.peers.is_up(stated, member_id) and not self.peers.is_up(
            configured, member_id
        )
        return stated if has_moved else configured

    def keep_links(self) -> None:
        """Keep links to the configured members and to any other member that sent a message."""
        own_id, config = self._set.storage.engine.member.id, self._set.current_config
        leader = None if self._set.driver is None else self._set.driver.core.leader
        wanted: list[tuple[str, str]] = []
        for row in () if config is None else config.members:
            if row.member_id not in ("", own_id):
                wanted.append((row.host, row.member_id))
                if row.member_id != leader or self._addresses.get(row.member_id) == row.host:
                    self._addresses.pop(row.member_id, None)
        self.peers.keep(wanted + [(host, member) for member, host in self._addresses.items()])

    def _on_down(self, host: str, member_id: str) -> None:
        """Handle a lost link: campaign immediately if it led to the leader."""
        driver = self._set.driver
        if driver is None or self.address(member_id) != host:
            return
        if member_id == driver.core.leader:
            driver.core.campaign_now()
        else:
            driver.core.report_unreachable(member_id)
            driver.schedule()


def parts_of(connection: Connection) -> Reassembler:
    """Return the connection's buffer for reassembling fragmented messages."""
    parts: Reassembler = connection.state.setdefault("replicationParts", Reassembler())
    return parts


def dispatch(
    node: Node, transport: Transport, connection: Connection, wire_message: WireMessage
) -> Awaitable[Result] | Result:
    """Dispatch an incoming message, passing Raft messages directly to the core.

    Raft messages far outnumber client commands, need no reply and do not appear in `currentOp`.
    They go through the command dispatcher only while a fail point is active.
    """
    if not wire_message.flags & MORE_TO_COME or not wire_message.body.startswith(_RAFT_FIELD, 4):
        return templates.handle(node, connection, wire_message)
    if connection.kind is not PeerKind.SERVER or node.fail_points.active:
        return node.handle(connection, wire_message)
    try:
        transport.take(decode(wire_message.body), connection)
    except Exception as error:  # noqa: BLE001 -- as for commands; this says so in the log
        node.error_message(error, wire_message)
    return None
