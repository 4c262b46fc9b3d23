"""The interface between a server and its replica set, with the protocols built on `ReplicaSet`."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from psdb_base.documents.values import Document
from psdb_server.diagnostics.findings import Finding
from psdb_server.diagnostics.survey import Report
from psdb_server.node import Node
from psdb_shardsvr.replication import (
    auto_reconfig,
    diagnosis,
    identity,
    incarnations,
    restored,
    status,
    stepdown,
    transport,
)
from psdb_shardsvr.replication.healing import Healer
from psdb_shardsvr.replication.oplog import periodic_noops
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_shardsvr.replication.replica_set import ReplicaSet
from psdb_store.log.hard_state import DELAY
from psdb_wire.connection import Handler

_HANDOVER_SECONDS: Final = 5.0
_ADDRESS_SECONDS: Final = 0.5
_DIAGNOSIS_SECONDS: Final = 3.0


class ReplicationService:
    """Adds replication to a server's startup, message handling and shutdown."""

    def __init__(self, node: Node, replica_set: ReplicaSet) -> None:
        self._node = node
        self.replica_set = replica_set
        self._healer = Healer(replica_set)

    @property
    def handler(self) -> Handler:
        """The server's message handler. Raft messages bypass command dispatch."""
        return partial(transport.dispatch, self._node, self.replica_set.transport)

    async def start(self) -> None:
        """Resume the role that the log gives this member, and start the heartbeats."""
        replica_set = self.replica_set
        replica_set.heartbeats.on_reply = self._on_heartbeat_reply
        await replica_set.start(partial(identity.check, replica_set))
        self._healer.check()
        restored.start(replica_set)

    async def _on_heartbeat_reply(self, host: str, view: PeerView, reply: Document) -> None:
        await incarnations.on_heartbeat(self.replica_set, reply, is_request=False)
        await identity.check_reply(self.replica_set, host, view)
        self.replica_set.follow_addresses()
        await self._store_delay()
        await auto_reconfig.on_heartbeat(self.replica_set, host, view)

    async def _store_delay(self) -> None:
        """Store this member's delay once its initial sync is over; see `StateMachine.delay_of`."""
        engine = self.replica_set.storage.engine
        member = engine.member
        seconds, after = engine.state.delay_of(member.id, member.marks)
        if seconds != member.marks.get(DELAY, 0) and engine.commit_index >= after:
            if engine.writer.failure is None and not engine.is_closed:
                with suppress(OSError):  # the next heartbeat tries again
                    await member.mark(DELAY, seconds)

    def findings(self) -> list[Finding]:
        return diagnosis.findings(self.replica_set)

    def with_logins(self, found: list[Finding]) -> list[Finding]:
        return [diagnosis.with_login(self.replica_set, one) for one in found]

    async def report(self) -> Report:
        with suppress(TimeoutError):  # `log_findings` waits longer
            async with asyncio.timeout(_ADDRESS_SECONDS):
                await identity.check_address(self.replica_set)
        return diagnosis.report(self.replica_set)

    async def log_findings(self) -> None:
        """Log each finding once, if it outlasts the time that an election takes, until canceled."""
        rounds: dict[tuple[str, str], int] = {}
        while True:
            await asyncio.sleep(_DIAGNOSIS_SECONDS)
            await identity.check_address(self.replica_set)
            current = self._node.findings() if self.replica_set.config else ()
            found = {(one.kind, one.member): one for one in current}
            rounds = {key: rounds.get(key, 0) + 1 for key in found}
            for one in (found[key] for key, count in rounds.items() if count == 2):
                self.replica_set.log.warning(
                    7200093,
                    "The replica set needs attention",
                    kind=one.kind,
                    member=one.member,
                    cause=one.cause,
                    remedy=one.advice,
                )

    async def write_noops(self) -> None:
        """Keep the log of an idle primary advancing, until canceled."""
        await periodic_noops.write(
            self.replica_set.storage, self.replica_set, self._node.parameters
        )

    def describe_role(self, primary: str, server_name: str) -> Document:
        """Return the role fields of `hello`."""
        return status.describe(self.replica_set, primary, server_name)

    async def before_shutdown(self, *, force: bool, timeout_seconds: int) -> None:
        """Transfer leadership. Raises ExceededTimeLimit (262) on failure, unless `force` is set."""
        await stepdown.before_shutdown(self.replica_set, timeout_seconds, force=force)

    async def stop(self) -> None:
        """Hand leadership over if possible, then stop taking part in the set."""
        await self._healer.stop()
        await stepdown.before_stop(self.replica_set, _HANDOVER_SECONDS)
        await self.replica_set.stop()
