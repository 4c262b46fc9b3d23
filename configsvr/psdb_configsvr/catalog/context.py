"""`ClusterContext`: the catalog, connections and services that coordinators and balancer use."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from bson.timestamp import Timestamp
from msgspec import Struct

from psdb_configsvr.catalog.store import CatalogStore
from psdb_server.parameters import Parameters
from psdb_shardsvr.coordination.coordinator import PrimaryOnlyService
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_world.hybrid_clock import int_to_timestamp
from psdb_world.log import Logger


class ClusterContext(Struct, frozen=True):
    """The context of the config server's coordinators and of the balancer.

    Attributes:
        store: The sharding catalog.
        peers: The connections to the shards.
        coordinators: The running catalog changes and their DDL locks.
        linearize: Confirms that this member is still the primary.
        seals: When the last lease ends, for each foreign database whose writes are blocked.

    """

    store: CatalogStore
    peers: ClusterPeers
    coordinators: PrimaryOnlyService
    parameters: Parameters
    log: Logger
    linearize: Callable[[], Awaitable[None]]
    seals: dict[str, float] = {}

    def oldest_snapshot(self) -> Timestamp:
        """Return the earliest time at which a snapshot read or a transaction may still read."""
        windows = "minSnapshotHistoryWindowInSeconds", "transactionLifetimeLimitSeconds"
        now = int_to_timestamp(self.store.clock.next())
        return Timestamp(max(0, now.time - max(self.parameters[name] for name in windows)), 0)
