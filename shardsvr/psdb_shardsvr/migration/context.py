"""The in-memory state of the migrations to and from this shard, and the services that they use."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from msgspec import Struct, field

from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced, pausable
from psdb_base.sharding.shard_keys import KeyPattern, Range
from psdb_server.sessions.cursors import Cursors
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.coordination.coordinator import Coordinator, PrimaryOnlyService
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.migration.copies import Copies
from psdb_shardsvr.sharding.state import ShardingState
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import World


class IncomingMigration(Struct):
    """A chunk migration to this shard that is in progress.

    Attributes:
        donor: The name of the donor shard.
        seen: The monotonic time of the donor's last message.
        pattern, bounds: The shard key, and the range that is arriving.
        measurements: The records received so far, for a time series collection.
    """

    ns: str
    donor: str
    seen: float
    pattern: KeyPattern
    bounds: Range
    measurements: Copies | None = None

    @pausable
    def copies_among(self, records: Iterable[Record | None]) -> list[Record]:
        """Return the records in the range. Older cursors may still need the orphans of others."""
        (low, high), copies = self.bounds, []
        fields = {path.partition(".")[0] for path in self.pattern.names}
        for record in paced(filter(None, records), 5):
            with suppress(MongoError):  # a direct client stored an array, which is in no range
                if low <= self.pattern.key(record.excerpt(fields)) < high:
                    copies.append(record)
        return copies


class IncomingDatabase:
    """A `movePrimary` to this shard.

    Attributes:
        accepted: The config server confirmed that the move is undecided, and more data may arrive.
        made: The collections that are complete enough to receive documents.
    """

    __slots__ = ("accepted", "identifier", "made")

    def __init__(self, identifier: bytes) -> None:
        self.identifier = identifier
        self.accepted = False
        self.made: set[str] = set()


class IncomingDatabases:
    """The databases that are moving to this shard.

    Attributes:
        latest: The most recently announced move of each database.
        step: A lock held during each step of a move.
    """

    def __init__(self) -> None:
        self.latest: dict[str, IncomingDatabase] = {}
        self.step = asyncio.Lock()

    def end(self, db: str, identifier: bytes) -> None:
        """End a transfer, so that further data for that move is rejected."""
        arrival = self.latest.get(db)
        if arrival is not None and arrival.identifier == bytes(identifier):
            arrival.accepted = False


class ReshardingTarget(Struct):
    """The temporary collection that a resharding operation is filling.

    Attributes:
        copies: The records received from each donor.
        taken: The number of the last applied batch. Late and duplicate batches are ignored.
    """

    collection: Collection
    copies: dict[str, Copies] = field(default_factory=dict)
    taken: int = 0


class Migrations:
    """The context shared by chunk migration, `movePrimary` and resharding on one shard.

    The state below belongs to one term as primary; a later primary recovers from the log.

    Attributes:
        incoming: The chunk migrations to this shard that are in progress, by id.
        arrivals: The databases that are moving to this shard.
        successors: The collections that a resharding is filling on this shard, by UUID.
        orphan_sizes: The size and count of each range whose deletion is delayed, by the id of its
            task. None until it has been measured.
        wake: Set to make the range deleter run at once.
    """

    def __init__(
        self,
        sharding: ShardingState,
        storage: Storage,
        catalog: LocalCatalog,
        identity: ShardIdentity,
        peers: ClusterPeers,
        coordinators: PrimaryOnlyService,
        cursors: Cursors,
        clock: HybridClock,
        world: World,
    ) -> None:
        self.sharding = sharding
        self.storage = storage
        self.catalog = catalog
        self.identity = identity
        self.peers = peers
        self.coordinators = coordinators
        self.cursors = cursors
        self.clock = clock
        self.world = world
        self.incoming: dict[bytes, IncomingMigration] = {}
        self.arrivals = IncomingDatabases()
        self.successors: dict[bytes, ReshardingTarget] = {}
        self.orphan_sizes: dict[bytes, tuple[int, int] | None] = {}
        self.wake = asyncio.Event()

    def reset(self) -> None:
        """Discard the state of this term as primary. The next primary recovers from the log."""
        self.sharding.sections.open_all()
        self.incoming = {}
        self.orphan_sizes = {}
        self.successors = {}
        self.arrivals = IncomingDatabases()

    @property
    def donating(self) -> Coordinator[Any] | None:
        """The outgoing chunk migration that this primary started, or None."""
        for change in self.coordinators.running:
            if change.kind.name == "moveRange" and change.is_new:
                return change
        return None

    def donates(self, ns: str) -> bool:
        """Return whether a chunk of the collection is migrating to another shard."""
        return self.donating is not None and self.donating.ns == ns
