"""The balancer loop, which migrates ranges until shards hold similar amounts of data.

Each round chooses at most one migration per collection (see `policy`), and a shard takes part in at
most one migration per round. A migration moves at most one chunk size of data. The balancer splits
a chunk only by moving part of it.

A round with nothing to move merges adjacent chunks on the same shard, at most once per
`autoMergerIntervalSecs` (an hour by default), so that manual splits are not undone at once.
"""

from __future__ import annotations

import asyncio
from typing import Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.balancer.policy import Move, Placement, plan
from psdb_configsvr.catalog import chunks
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS, CatalogStore
from psdb_configsvr.migration import coordinator
from psdb_shardsvr.core.role import ReplicationRole

ROUND_SECONDS: Final = 5.0
BUSY_SECONDS: Final = 0.2


class Balancer:
    """The balancer of one config server.

    Attributes:
        rounds: The number of rounds so far.
        in_round: A round is in progress.
        wake: Set this event to start a round immediately.
        merged_at: The monotonic time of the last automatic merge.
    """

    def __init__(self, cluster: ClusterContext, role: ReplicationRole) -> None:
        self.cluster = cluster
        self._role = role
        self.rounds = 0
        self.in_round = False
        self.wake = asyncio.Event()
        self.merged_at = cluster.store.world.clock.monotonic()
        self._placements: dict[str, Placement] = {}

    async def run(self) -> None:
        """Run rounds until cancelled, whenever this member is primary and balancing is enabled."""
        while True:
            self.wake.clear()
            moved = 0
            if self._role.is_primary and is_on(self.cluster.store):
                self.in_round = True
                try:
                    moved = await self.round()
                except MongoError as error:
                    self.cluster.log.warning(21865, "Balancing failed", error=str(error))
                finally:
                    self.in_round = False
            try:
                async with asyncio.timeout(BUSY_SECONDS if moved else ROUND_SECONDS):
                    await self.wake.wait()
            except TimeoutError:
                pass

    async def round(self) -> int:
        """Run one round and return the number of ranges moved."""
        cluster = self.cluster
        shards = cluster.store.shards()
        collections = cluster.store.documents("collections")
        if len(shards) < 2 or not collections:
            return 0
        self.rounds += 1
        sizes = await owned_sizes(cluster)
        planned: list[Move] = []
        busy: set[str] = set()
        collections = [  # read again: the catalog may have changed during the await
            row
            for row in cluster.store.documents("collections")
            if chunks.is_sharded(row) and cluster.store.find(COORDINATORS, row["_id"]) is None
        ]
        self._placements = {
            row["_id"]: self._placements[row["_id"]]
            for row in collections
            if row["_id"] in self._placements
        }
        for row in collections:
            if row.get("noBalance") or not chunks.may_migrate(row):
                continue
            placement = self._placement_of(row)
            move = plan(placement, shards, sizes.get(row["_id"], {}), busy)
            if move is not None:
                busy |= {move[2], move[3]}
                planned.append(move)
        if not planned:
            await self._merge(collections)
            return 0
        results = await asyncio.gather(*(self._move(*move) for move in planned))
        return sum(results)

    def _placement_of(self, row: Document) -> Placement:
        """Return a collection's placement, reusing the cached chunks if they are current."""
        ns = row["_id"]
        chunk_map = chunks.ChunkMap(self.cluster.store, row)
        placement = self._placements[ns] = Placement(
            self.cluster.store, chunk_map, self._placements.get(ns)
        )
        return placement

    async def _move(self, ns: str, chunk: Document, donor: str, recipient: str) -> int:
        """Move up to one chunk size of a chunk, and return 1 on success and 0 on failure.

        A chunk that is too large to move is marked as jumbo.
        """
        cluster = self.cluster
        chunk_map = chunks.map_of(cluster.store, ns)
        size = chunks.chunk_bytes(cluster.store, chunk_map.row)
        try:
            high = await coordinator.cut_end(
                cluster, chunk_map, donor, chunk["min"], chunk["max"], size
            )
            await coordinator.move(
                cluster, ns, {"min": chunk["min"], "max": high}, recipient, bytes_max=2 * size
            )
        except MongoError as error:
            cluster.log.warning(
                21872,
                "Migration failed",
                namespace=ns,
                **{"from": donor},
                to=recipient,
                error=str(error),
            )
            if error.code == Code.CHUNK_TOO_BIG:
                await _mark_jumbo(cluster, ns, chunk)
            return 0
        return 1

    async def _merge(self, collections: list[Document]) -> None:
        """Merge adjacent chunks, if the auto-merger is enabled and due."""
        cluster = self.cluster
        now = cluster.store.world.clock.monotonic()
        if now - self.merged_at < cluster.parameters["autoMergerIntervalSecs"]:
            return
        self.merged_at = now
        setting = cluster.store.find("settings", "automerge")
        if setting is not None and not setting.get("enabled", True):
            return
        for row in collections:
            ns = row["_id"]
            is_unchanged = cluster.store.find("collections", ns) == row
            if row.get("enableAutoMerge") is False or not is_unchanged:
                continue
            placement = self._placement_of(row)
            for shard in sorted({chunk["shard"] for chunk in placement.chunks}):
                owned = [chunk for chunk in placement.chunks if chunk["shard"] == shard]
                if not coordinator.runs_of(owned, placement.zones):
                    continue  # the common case, which needs no lock
                async with cluster.coordinators.lock(ns):
                    await cluster.store.ready("chunks")
                    if cluster.store.find("collections", ns) is None:
                        break
                    count = coordinator.merge_runs(cluster.store, ns, shard)
                if count:
                    await cluster.store.note("autoMerge", ns, {"shard": shard, "merged": count})


async def _mark_jumbo(cluster: ClusterContext, ns: str, chunk: Document) -> None:
    async with cluster.coordinators.lock(ns):
        await cluster.store.ready("chunks")
        current = cluster.store.find("chunks", chunk["_id"])
        if current is not None:
            version = chunks.map_of(cluster.store, ns).version
            cluster.store.write(
                [
                    (
                        "chunks",
                        {
                            **current,
                            "jumbo": True,
                            "lastmod": Timestamp(version.time, version.inc + 1),
                        },
                    )
                ]
            )


async def owned_sizes(cluster: ClusterContext) -> dict[str, dict[str, int]]:
    """Return the bytes that each shard owns, excluding orphans, by namespace and shard."""
    sizes: dict[str, dict[str, int]] = {}
    for row in cluster.store.shards():
        reply = await cluster.peers.peer(row["host"]).command("admin", {"_shardsvrOrphans": 1})
        for part in reply["collections"]:
            sizes.setdefault(part["ns"], {})[row["_id"]] = int(part["ownedSizeBytes"])
    return sizes


def is_on(store: CatalogStore) -> bool:
    """Return whether the balancer is enabled and within its active window."""
    setting = store.find("settings", "balancer") or {}
    if setting.get("stopped") or setting.get("mode", "full") == "off":
        return False
    window = setting.get("activeWindow")
    if not window:
        return True
    now = int(store.world.clock.now_ms() // 60_000 % 1440)
    start, stop = (_minutes(window.get(side, "0:00")) for side in ("start", "stop"))
    return start <= now < stop if start <= stop else now >= start or now < stop


def _minutes(text: str) -> int:
    hours, _, minutes = str(text).partition(":")
    return int(hours or 0) * 60 + int(minutes or 0)
