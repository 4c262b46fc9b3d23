"""Status heartbeats, which members exchange every two seconds by default.

They supply the data for `replSetGetStatus` and identify the data directory behind each address.
They are separate from Raft's heartbeats, which maintain leadership and carry the commit index.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_server.diagnostics import findings
from psdb_shardsvr.replication import diagnosis, log_format, placement, seed_data, states
from psdb_shardsvr.replication.links import Peers
from psdb_shardsvr.replication.peer_view import PeerView, op_time
from psdb_shardsvr.replication.set_state import ReplicaSetState
from psdb_store.files.inventory import JOURNAL
from psdb_store.log.segments import FORMAT, OLDEST_WRITTEN_FORMAT
from psdb_wire.identity import Identity
from psdb_world.background import BackgroundTasks

_RESOLVE_SECONDS: Final = 10.0
"""How often the name of a connected member is resolved, to notice that it has moved."""


class Heartbeats:
    """Polls the other members of the configuration for their status.

    Attributes:
        views: The last known status of each member, by address.
    """

    def __init__(self, replica_set: ReplicaSetState, peers: Peers) -> None:
        self._set = replica_set
        self._peers = peers
        self.on_reply: Callable[[str, PeerView, Document], Awaitable[None]] | None = None
        self._log = replica_set.log.bind(component="REPL_HB")
        self.views = replica_set.peer_views
        self._tasks = BackgroundTasks(replica_set.world)
        self._send_now = asyncio.Event()
        self._in_flight: dict[str, asyncio.Task[PeerView]] = {}

    def start(self) -> None:
        self._tasks.supervise("ReplicationHeartbeats", self._run)

    def stop(self) -> None:
        self._tasks.cancel()

    def send_now(self) -> None:
        """Send heartbeats immediately, because the local state has changed."""
        self._send_now.set()

    def view(self, host: str) -> PeerView:
        """Return the last known status of an address."""
        return self.views.setdefault(host, PeerView())

    async def _run(self) -> None:
        while True:
            config = self._set.current_config
            seconds = 2.0
            if config is not None and not self._set.is_detached:
                seconds = config.settings["heartbeatIntervalMillis"] / 1000
                in_doubt = placement.is_in_doubt(self._set)
                for row in config.members:
                    if in_doubt or row.member_id != self._set.storage.engine.member.id:
                        self._start_send(row.host)
            self._send_now.clear()
            try:
                async with asyncio.timeout(seconds):
                    await self._send_now.wait()
            except TimeoutError:
                pass
            else:
                await asyncio.sleep(0.02)  # coalesce triggers that arrive together

    def _start_send(self, host: str) -> None:
        if host not in self._in_flight:
            task = self._tasks.keep(self.send(host))
            self._in_flight[host] = task
            task.add_done_callback(lambda _: self._in_flight.pop(host, None))

    async def send(self, host: str) -> PeerView:
        """Send one heartbeat and return the updated view, whose `healthy` shows the result."""
        view = self.view(host)
        config = self._set.config
        seconds = 10.0 if config is None else float(config.settings["heartbeatTimeoutSecs"])
        started = self._set.world.clock.monotonic()
        if started - view.resolved_at > _RESOLVE_SECONDS and view.healthy:
            view.resolved_at = started
            self._tasks.keep(self._peers.follow_name(host))
        try:
            reply = await self._peers.request(
                host, {"_replSetHeartbeat": 1, **describe(self._set)}, min(seconds, 10.0)
            )
            # The server may have joined a set since the handshake.
            found = Identity(set_name=str(reply.get("set")), set_id=str(reply.get("setId", "")))
            self._set.expected().check(found)
        except MongoError as error:
            if view.failure is None:
                self._log.info(23974, "Heartbeat failed", target=host, error=str(error))
            view.healthy, view.failure, view.state = False, error.copy(), states.DOWN
            self._peers.reconnect(host)
            return view
        self._log.debug(2, 4615620, "Received response to heartbeat", target=host)
        elapsed_ms = (self._set.world.clock.monotonic() - started) * 1000
        now = self._set.world.clock.now_ms()
        if not view.healthy:
            view.up_since = now
            view.ping_ms = elapsed_ms
        view.ping_ms += (elapsed_ms - view.ping_ms) * 0.2
        view.healthy, view.failure, view.last_sent = True, None, now
        self.take(view, reply)
        logged = self._set.logged_config
        row = None if logged is None else logged.by_host(host)
        if row is not None and row.member_id != view.member_id:
            self._peers.reconnect(host)
        if view.state == states.PRIMARY and view.set_id == self._set.set_id:
            self._set.set_removed(
                is_removed=bool(reply.get("removed")) and not self._set.is_primary
            )
        if self.on_reply is not None:
            await self.on_reply(host, view, reply)
        return view

    def take(self, view: PeerView, status: Document) -> None:
        """Update a view from the status that a member reported."""
        member_id = str(status.get("memberId", ""))
        if member_id != view.member_id:
            view.member_id, view.member_since = member_id, self._set.world.clock.monotonic()
        view.host = str(status.get("host", ""))
        view.life = str(status.get("life", ""))
        view.state = int(status.get("state", 6))
        view.applied, view.durable = status.get("applied"), status.get("durable")
        view.applied_wall = int(status.get("appliedWall", 0))
        view.durable_wall = int(status.get("durableWall", 0))
        view.config_version = int(status.get("configVersion", -1))
        view.config_term = int(status.get("configTerm", -1))
        view.election_time = status.get("electionTime") or Timestamp(0, 0)
        view.election_wall = int(status.get("electionWall", 0))
        view.sync_source = str(status.get("syncSource", ""))
        view.has_data = bool(status.get("hasData", False))
        view.frozen = bool(status.get("frozen", False))
        view.is_damaged, view.findings = bool(status.get("damaged")), findings.parse(status)
        view.entry_format = int(status.get("entryFormat", OLDEST_WRITTEN_FORMAT))
        view.set_name = str(status.get("set", ""))
        view.set_id = str(status.get("setId", ""))
        view.term = int(status.get("term", 0))
        view.latest_incarnation = int(status.get("latestIncarnation", 0))
        view.lineage = int(status.get("lineage", 0))
        view.log_position = int(status.get("lastTerm", 0)), int(status.get("lastIndex", 0))
        view.has_standalone_writes = bool(status.get("standaloneWrites", False))
        view.is_witness = "startIndex" in status
        view.log_start = int(status.get("startTerm", 0)), int(status.get("startIndex", 0))
        time: Any = status.get("time")
        if type(time) is Timestamp:
            self._set.clock.observe(time)
        self._set.report_unelectable()
        log_format.upgrade(self._set)

    def received(self, status: Document) -> None:
        """Process an incoming heartbeat request, which carries the same status as a reply.

        The sender may be wrong about its address, so only a reply identifies the server there.
        """
        host = str(status.get("host", ""))
        config = self._set.config
        if config is None or (row := config.by_host(host)) is None:
            return
        view = self.view(host)
        if status.get("memberId") == (view.member_id or row.member_id):
            view.last_received = self._set.world.clock.now_ms()
            self.take(view, status)


def describe(replica_set: ReplicaSetState) -> Document:
    """Return this member's status for a heartbeat request or reply."""
    config = replica_set.config
    engine, state = replica_set.storage.engine, replica_set.storage.engine.state
    leader = replica_set.leader
    last_term, last_index = replica_set.log_position
    fork = None if config is None or replica_set.is_detached else config.fork
    start = engine.journal.segments[0].before
    witnessed = {"startTerm": Int64(start.term), "startIndex": Int64(start.index)}
    return {
        "set": replica_set.name,
        "setId": replica_set.set_id,
        "host": replica_set.own_host,
        "memberId": engine.member.id,
        "life": replica_set.life,
        "state": replica_set.state,
        "term": Int64(replica_set.term),
        "hasData": engine.log_end > 0 and not seed_data.is_discardable(engine),
        "applied": op_time(state.last_time, state.applier.applied.term),
        "appliedWall": DatetimeMS(state.last_wall),
        "durable": op_time(state.last_time, state.applier.applied.term),
        "durableWall": DatetimeMS(state.last_wall),
        "configVersion": -1 if config is None else config.version,
        "configTerm": Int64(-1 if config is None else config.term),
        "electionTime": replica_set.election_time,
        "electionWall": Int64(replica_set.election_wall),
        "syncSource": "" if replica_set.is_primary or leader is None else leader.host,
        "frozen": replica_set.is_frozen,
        "damaged": any(not path.startswith(JOURNAL) for path in engine.damage.errors),
        "findings": findings.documents(diagnosis.own_findings(replica_set)),
        "entryFormat": FORMAT,
        "time": replica_set.clock.now,
        "latestIncarnation": Int64(replica_set.latest_incarnation),
        "lineage": Int64(replica_set.lineage),
        "lastTerm": Int64(last_term),
        "lastIndex": Int64(last_index),
        "standaloneWrites": replica_set.has_standalone_writes,
        "fork": None if fork is None else fork.document(),
        **(witnessed if engine.is_witness else {}),
    }
