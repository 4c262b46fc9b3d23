"""The balancer loop, which resolves the violations that `policy` finds.

A round first splits the chunks that cross a zone's bounds. It then chooses at most one move per
collection, the most urgent first, and a shard takes part in at most one. Nothing that goes wrong
with one shard, collection or chunk keeps the round from the others.

A round with nothing to move merges adjacent chunks on the same shard, at most once per
`autoMergerIntervalSecs` (an hour by default), so that manual splits are not undone at once.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_configsvr.balancer import moves
from psdb_configsvr.balancer.policy import KINDS, Placement, Shards, Violation, violations
from psdb_configsvr.balancer.setbacks import Setbacks
from psdb_configsvr.catalog import chunks, zones
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.settings import Settings
from psdb_configsvr.catalog.store import COORDINATORS, CatalogStore
from psdb_configsvr.migration import coordinator
from psdb_shardsvr.core.role import ReplicationRole

ROUND_SECONDS: Final = 5.0
BUSY_SECONDS: Final = 0.2
_SIZES_SECONDS: Final = 10.0


class Balancer:
    """The balancer of one config server.

    Attributes:
        rounds: The number of finished rounds. Skipped ones count, because clients wait for it.
        in_round: A round is in progress.
        wake: Set this event to start a round immediately.
        merged_at: The monotonic time of the last automatic merge.
        setbacks: The moves that have failed.
    """

    def __init__(self, cluster: ClusterContext, role: ReplicationRole) -> None:
        self.cluster = cluster
        self._role = role
        self.rounds = 0
        self.in_round = False
        self.wake = asyncio.Event()
        self.merged_at = cluster.store.world.clock.monotonic()
        self.setbacks = Setbacks(cluster.store.world.clock)
        self._placements: dict[str, Placement] = {}
        self._warnings: list[str] = []

    async def run(self) -> None:
        """Run rounds until cancelled, whenever this member is primary and balancing is enabled."""
        while True:
            self.wake.clear()
            self._prune()
            attempts, settings = 0, self.settings()
            if self._role.is_primary and settings.is_on and settings.is_in_window:
                self.in_round = True
                try:
                    attempts = await self.round()
                except MongoError as error:
                    self.cluster.log.warning(21865, "Balancing failed", error=str(error))
                finally:
                    self.in_round = False
            self.rounds += 1
            with suppress(TimeoutError):
                async with asyncio.timeout(BUSY_SECONDS if attempts else ROUND_SECONDS):
                    await self.wake.wait()

    def _prune(self) -> None:
        """Release outdated state. A round cannot do that, because no further one may run."""
        store = self.cluster.store
        self.setbacks.prune()
        self._placements = {
            ns: placement
            for ns, placement in self._placements.items()
            if store.find("collections", ns) == placement.chunk_map.row
        }

    def settings(self) -> Settings:
        """Return the current settings, and log those that have become unusable."""
        settings = Settings(self.cluster.store)
        for warning in settings.warnings:
            if warning not in self._warnings:
                self.cluster.log.warning(21856, "Invalid balancer setting", reason=warning)
        self._warnings, self.setbacks.moves_jumbo = settings.warnings, settings.moves_jumbo
        return settings

    async def round(self) -> int:
        """Run one round and return the number of moves that it has attempted."""
        store = self.cluster.store
        if not store.documents("collections"):
            return 0
        started = store.world.clock.monotonic()
        for row in self._collections():
            await self._split_at_zones(row)
        shards = await survey(self.cluster)
        collections = self._collections()
        self._placements = {row["_id"]: self.placement_of(row) for row in collections}
        balanced = [row["_id"] for row in collections if not exemption(store, row)]
        planned = self._plan([self._placements[ns] for ns in balanced], shards)
        if not planned:
            await self._merge(collections)
            return 0
        results = await asyncio.gather(
            *(moves.attempt(self.cluster, *move, self.setbacks) for move in planned),
            return_exceptions=True,  # so that the round does not end before its other moves
        )
        for error in results:
            if isinstance(error, BaseException):
                raise error
        details = {
            "executionTimeMillis": int((store.world.clock.monotonic() - started) * 1000),
            "errorOccurred": not all(results),
            "candidateChunks": len(planned),
            "chunksMoved": results.count(True),
        }
        await store.note("balancer.round", "", details, collection="actionlog")
        return len(planned)

    def _collections(self) -> list[Document]:
        return list(filter(chunks.is_sharded, self.cluster.store.documents("collections")))

    def placement_of(self, row: Document) -> Placement:
        """Return a collection's placement, reusing the cached chunks if they are current."""
        store, ns = self.cluster.store, row["_id"]
        # A stopped balancer has no rounds to fill the cache, and its status is still polled.
        self._placements[ns] = Placement(
            store, chunks.ChunkMap(store, row), self._placements.get(ns)
        )
        return self._placements[ns]

    async def _split_at_zones(self, row: Document) -> None:
        store, ns = self.cluster.store, row["_id"]
        if store.find("collections", ns) != row or exemption(store, row):
            return
        lock = self.cluster.coordinators.lock(ns)
        if not lock.locked() and zones.Zones(store, chunks.ChunkMap(store, row)).crossed_bounds():
            async with lock:
                await store.ready("chunks")
                zones.split_at_zones(store, ns)

    def _plan(
        self, placements: list[Placement], shards: Shards
    ) -> list[tuple[Placement, Violation]]:
        """Choose the moves of a round. A move that has failed before yields to all others."""
        planned: list[tuple[Placement, Violation]] = []
        busy: set[str] = set()
        first = [
            (violation, placement)
            for placement in placements
            # An operation that holds the lock, such as a manual move, would delay the whole round.
            if not self.cluster.coordinators.lock(placement.chunk_map.ns).locked()
            and not placement.zones.crossed_bounds()
            and (violation := self._next(placement, shards, busy)) is not None
        ]
        first.sort(key=lambda pair: (bool(pair[0].reason), KINDS.index(pair[0].kind)))
        for violation, placement in first:
            chosen = self._next(placement, shards, busy) if busy else violation
            if chosen is not None and chosen.recipient is not None:
                busy |= {chosen.chunk["shard"], chosen.recipient}
                planned.append((placement, chosen))
        return planned

    def _next(self, placement: Placement, shards: Shards, busy: set[str]) -> Violation | None:
        retry = None
        for violation in violations(placement, shards, self.setbacks, busy):
            if violation.recipient is not None and not violation.reason:
                return violation
            if violation.recipient is not None and (retry is None or violation.due < retry.due):
                retry = violation
        return retry

    async def _merge(self, collections: list[Document]) -> None:
        """Merge adjacent chunks, if the auto-merger is enabled and due."""
        cluster = self.cluster
        now = cluster.store.world.clock.monotonic()
        if now - self.merged_at < cluster.parameters["autoMergerIntervalSecs"]:
            return
        self.merged_at = now
        if not self.settings().merges:
            return
        for row in collections:
            ns = row["_id"]
            is_unchanged = cluster.store.find("collections", ns) == row
            if row.get("enableAutoMerge") is False or not is_unchanged:
                continue
            placement = self.placement_of(row)
            for shard in sorted({chunk["shard"] for chunk in placement.chunks}):
                owned = [chunk for chunk in placement.chunks if chunk["shard"] == shard]
                if not coordinator.runs_of(cluster, row, owned, placement.zones):
                    continue  # the common case, which needs no lock
                async with cluster.coordinators.lock(ns):
                    await cluster.store.ready("chunks")
                    if cluster.store.find("collections", ns) != row:
                        break
                    count = coordinator.merge_runs(cluster, ns, shard)
                if count:
                    await cluster.store.note("autoMerge", ns, {"shard": shard, "merged": count})


def exemption(store: CatalogStore, row: Document) -> str:
    """Return why the balancer leaves a collection alone, or "" if it does not."""
    if row.get("noBalance"):
        return "Balancing is disabled for the collection: run sh.enableBalancing"
    if not chunks.may_migrate(row):
        return "The collection does not allow migrations: run setAllowMigrations"
    if (change := store.find(COORDINATORS, row["_id"])) is not None:
        return f"The collection is being changed by another operation: {change['op']}"
    return ""


async def survey(cluster: ClusterContext) -> Shards:
    """Ask the shards how much data they own, not counting orphans."""

    async def parts_of(row: Document) -> list[Document] | None:
        with suppress(MongoError, TimeoutError):
            async with asyncio.timeout(_SIZES_SECONDS):
                reply = await cluster.peers.hand_over(row["host"], {"_shardsvrOrphans": 1})
            return list(reply["collections"])
        return None

    asked = cluster.store.shards()
    replies = await asyncio.gather(*map(parts_of, asked)) if len(asked) > 1 else [[]] * len(asked)
    sizes: dict[str, dict[str, int]] = {}
    for row, parts in zip(asked, replies, strict=True):
        for part in parts or ():
            sizes.setdefault(part["ns"], {})[row["_id"]] = int(part["ownedSizeBytes"])
    silent = [row["_id"] for row, parts in zip(asked, replies, strict=True) if parts is None]
    return Shards({row["_id"]: row for row in cluster.store.shards()}, sizes, frozenset(silent))
