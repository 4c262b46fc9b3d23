"""Connections from a member to the other servers of its sharded cluster."""

from __future__ import annotations

from collections.abc import Callable

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_wire.connectors import Connectors, Peer, statistics_of
from psdb_wire.identity import CONFIG_SERVERS
from psdb_wire.pool import ConnectionPool
from psdb_world.hybrid_clock import HybridClock


class ClusterPeers:
    """One connection pool for each shard and for the config servers.

    Attributes:
        connect: Creates the client for a connection string; set by the launcher.
        shard_at: Returns the shard that the catalog has at a connection string, or "".
    """

    def __init__(self, clock: HybridClock, identity: ShardIdentity) -> None:
        self._identity = identity
        self.connect: Callable[[str], Peer] | None = None
        self.shard_at: Callable[[str], str] = lambda _host: ""
        self._peers = Connectors(self._connect, clock)

    def peer(self, host: str, shard: str | None = None) -> Peer:
        """Return the client for a shard or the config servers. The shard "" is any server."""
        self._peers.introduce(self._identity.cluster_id)
        return self._peers.to(host, self.shard_at(host) if shard is None else shard)

    def pools(self) -> list[ConnectionPool]:
        return [pool for peer in self._peers.all() for pool in peer.pools()]

    def statistics(self) -> Document:
        return statistics_of(self._peers.all())

    async def hand_over(self, host: str, command: Document, shard: str | None = None) -> Document:
        """Run a command on another shard.

        Like every request, it carries this member's cluster time. The receiver's writes are then
        newer than every snapshot read here, so it cannot serve one as if no data had moved.
        """
        return await self.peer(host, shard).command("admin", command)

    async def close(self) -> None:
        for peer in self._peers.all():
            await peer.close()

    def _connect(self, host: str) -> Peer:
        if self.connect is None:
            raise MongoError(
                Code.SHARDING_STATE_NOT_INITIALIZED, "this member cannot reach other members"
            )
        return self.connect(host)

    @property
    def config(self) -> Peer:
        """The client for the config servers."""
        host = self._identity.config_host
        if host is None:
            raise MongoError(
                Code.SHARDING_STATE_NOT_INITIALIZED,
                "this shard has no config server connection string",
            )
        return self.peer(host, CONFIG_SERVERS)
