"""A cache of clients for other servers and replica sets, keyed by MongoDB host string.

A host string is `host`, `host:port` or `set/host:port,…`. A replica set keeps its name while its
members change, so one client serves all host strings of that set. A set that has only its name in
common with a known one gets a separate client.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Protocol

from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_wire.pool import ConnectionPool
from psdb_world.hybrid_clock import HybridClock


class Peer(Protocol):
    """A client for another server or replica set in the cluster."""

    async def command(self, db: str, command: Document) -> Document:
        """Run a command. Raises MongoError for an error reply."""
        ...

    def gossip(self, clock: HybridClock) -> None:
        """Send a clock's time with every request, and advance it to that of every reply."""
        ...

    def introduce(self, cluster_id: ObjectId | None, shard: str) -> None:
        """Name the sender's cluster, and the shard that later requests are meant for, or ""."""
        ...

    def statistics(self) -> Document:
        """Return the members of a replica set as `connPoolStats` lists them, by the set's name."""
        ...

    def pools(self) -> list[ConnectionPool]: ...

    def reaches_host(self, host: str) -> bool:
        """Return whether this client reaches `host`, which has the same set or server name."""
        ...

    def follow(self) -> str | None:
        """Return the current host string as the set's members report it; None while unknown."""
        ...

    async def close(self) -> None:
        """Close all connections."""
        ...


def set_name(host: str) -> str:
    """Return the replica set name in a host string; "" for a single server."""
    return host.rpartition("/")[0]


def addresses(host: str) -> list[str]:
    """Return the addresses in a host string, lowercased for comparison."""
    return host.rpartition("/")[2].lower().split(",")


def is_same_set(first: str, second: str) -> bool:
    """Return whether two host strings name the same set and members, in any order."""
    return set_name(first) == set_name(second) and set(addresses(first)) == set(addresses(second))


def statistics_of(peers: Iterable[Peer]) -> Document:
    """Return the `replicaSets` field of `connPoolStats`."""
    return {name: row for peer in peers for name, row in peer.statistics().items()}


class Connectors[PeerT: Peer]:
    """Holds one client for each replica set or server that this server contacts.

    Args:
        connect: Creates the client for a host string.
        clock: This server's cluster clock, which the clients gossip.
    """

    def __init__(self, connect: Callable[[str], PeerT], clock: HybridClock) -> None:
        self._connect = connect
        self._clock = clock
        self.cluster_id: ObjectId | None = None
        self._known: dict[tuple[str, str], list[PeerT]] = {}

    def to(self, host: str, shard: str = "") -> PeerT:
        """Return the client for a host string. With `shard`, it accepts only that shard."""
        found = self._known.setdefault((set_name(host) or host, shard), [])
        for client in found:
            if client.reaches_host(host):
                return client
        client = self._connect(host)
        client.gossip(self._clock)
        client.introduce(self.cluster_id, shard)
        found.append(client)
        return client

    def introduce(self, cluster_id: ObjectId | None) -> None:
        """Set the cluster that all clients name as the sender's."""
        if cluster_id != self.cluster_id:
            self.cluster_id = cluster_id
            for (_, shard), clients in self._known.items():
                for client in clients:
                    client.introduce(cluster_id, shard)

    def all(self) -> list[PeerT]:
        """Return all clients, sorted by name."""
        return [client for _name, clients in sorted(self._known.items()) for client in clients]
