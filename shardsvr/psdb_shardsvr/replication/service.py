"""The interface between a server and its replica set, with the protocols built on `ReplicaSet`."""

from __future__ import annotations

from functools import partial
from typing import Final

from psdb_base.documents.values import Document
from psdb_server.node import Node
from psdb_shardsvr.replication import (
    identity,
    incarnations,
    membership,
    restored,
    status,
    stepdown,
    transport,
)
from psdb_shardsvr.replication.healing import Healer
from psdb_shardsvr.replication.oplog import periodic_noops
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_shardsvr.replication.replica_set import ReplicaSet
from psdb_wire.connection import Handler

_HANDOVER_SECONDS: Final = 5.0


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
        await incarnations.heed(self.replica_set, reply, is_request=False)
        await membership.on_heartbeat(self.replica_set, host, view)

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
