"""The balancer: moves ranges so that shards hold about the same number of bytes.

A round looks at each collection: first what is on draining shards or outside its zone, then the
difference between the fullest and the emptiest shard. Above three times the chunk size a range
of at most one chunk's size moves; a chunk is cut only by moving a part of it. A shard takes part
in at most one migration of a round. Neighbours on a shard are merged again, but not before
`autoMergerIntervalSecs` (an hour) have passed: what somebody has cut stays cut for a while.
"""

from __future__ import annotations

import asyncio
from typing import Final

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_configsvr.balancer.policy import Move, Placement, plan
from psdb_configsvr.catalog import chunks, store
from psdb_configsvr.migration import coordinator
from psdb_shardsvr.coordination.coordinator import locked
from psdb_shardsvr.member import Member

ROUND_SECONDS: Final = 5.0
BUSY_SECONDS: Final = 0.2


class Balancer:
    """The balancer of one config server.

    Attributes:
        rounds: How many rounds there were.
        in_round: One is under way.
        wake: Set to begin a round at once.
        merged_at: When neighbours were last merged, by the monotonic clock.

    """

    def __init__(self, member: Member) -> None:
        self.member = member
        self.rounds = 0
        self.in_round = False
        self.wake = asyncio.Event()
        self.merged_at = member.world.clock.monotonic()
        self._placed: dict[str, Placement] = {}

    async def run(self) -> None:
        """Balance for ever."""
        while True:
            self.wake.clear()
            moved = 0
            if self.member.is_primary and is_on(self.member):
                self.in_round = True
                try:
                    moved = await self.round()
                except MongoError as error:
                    self.member.sharding.log.warning(21865, "Balancing failed", error=str(error))
                finally:
                    self.in_round = False
            try:
                async with asyncio.timeout(BUSY_SECONDS if moved else ROUND_SECONDS):
                    await self.wake.wait()
            except TimeoutError:
                pass

    async def round(self) -> int:
        """Do one round; return how many ranges moved."""
        member = self.member
        shards = store.shards(member)
        collections = store.documents(member, "collections")
        if len(shards) < 2 or not collections:
            return 0
        self.rounds += 1
        sizes = await owned_sizes(member)
        planned: list[Move] = []
        busy: set[str] = set()
        collections = [  # some may have changed meanwhile
            row
            for row in store.documents(member, "collections")
            if chunks.is_sharded(row) and store.find(member, store.COORDINATORS, row["_id"]) is None
        ]
        self._placed = {
            row["_id"]: self._placed[row["_id"]]
            for row in collections
            if row["_id"] in self._placed
        }
        for row in collections:
            if row.get("noBalance") or not chunks.may_migrate(row):
                continue
            placed = self._place(row)
            move = plan(placed, shards, sizes.get(row["_id"], {}), busy)
            if move is not None:
                busy |= {move[2], move[3]}
                planned.append(move)
        if not planned:
            await self._merge(collections)
            return 0
        results = await asyncio.gather(*(self._move(*move) for move in planned))
        return sum(results)

    def _place(self, row: Document) -> Placement:
        """Return a collection's chunks; they are read again only when one has changed."""
        ns = row["_id"]
        found = chunks.Map(self.member, row)
        placed = self._placed[ns] = Placement(self.member, found, self._placed.get(ns))
        return placed

    async def _move(self, ns: str, chunk: Document, donor: str, recipient: str) -> int:
        """Move a chunk, or as much of it as a chunk may hold; mark one that cannot move."""
        member = self.member
        found = chunks.map_of(member, ns)
        size = chunks.chunk_bytes(member, found.row)
        try:
            high = await coordinator.cut_end(member, found, donor, chunk["min"], chunk["max"], size)
            await coordinator.move(
                member, ns, {"min": chunk["min"], "max": high}, recipient, bytes_max=2 * size
            )
        except MongoError as error:
            member.sharding.log.warning(
                21872,
                "Migration failed",
                namespace=ns,
                **{"from": donor},
                to=recipient,
                error=str(error),
            )
            if error.code == Code.CHUNK_TOO_BIG:
                await _mark_jumbo(member, ns, chunk)
            return 0
        return 1

    async def _merge(self, collections: list[Document]) -> None:
        """Merge what lies together, where that is on."""
        member = self.member
        now = member.world.clock.monotonic()
        if now - self.merged_at < member.parameters["autoMergerIntervalSecs"]:
            return
        self.merged_at = now
        setting = store.find(member, "settings", "automerge")
        if setting is not None and not setting.get("enabled", True):
            return
        for row in collections:
            ns = row["_id"]
            is_there = store.find(member, "collections", ns) == row
            if row.get("enableAutoMerge") is False or not is_there:
                continue
            seen = self._place(row)
            for shard in sorted({chunk["shard"] for chunk in seen.chunks}):
                owned = [chunk for chunk in seen.chunks if chunk["shard"] == shard]
                if not coordinator.runs_of(owned, seen.zones):
                    continue  # as nearly always; what changes meanwhile the next round sees
                async with locked(member, ns):
                    await store.ready(member, "chunks")
                    if store.find(member, "collections", ns) is None:
                        break
                    count = coordinator.merge_runs(member, ns, shard)
                if count:
                    await store.note(member, "autoMerge", ns, {"shard": shard, "merged": count})


async def _mark_jumbo(member: Member, ns: str, chunk: Document) -> None:
    async with locked(member, ns):
        await store.ready(member, "chunks")
        current = store.find(member, "chunks", chunk["_id"])
        if current is not None:
            version = chunks.map_of(member, ns).version
            store.write(
                member,
                [
                    (
                        "chunks",
                        {
                            **current,
                            "jumbo": True,
                            "lastmod": Timestamp(version.time, version.inc + 1),
                        },
                    )
                ],
            )


async def owned_sizes(member: Member) -> dict[str, dict[str, int]]:
    """Return by collection and shard how many bytes of documents it owns."""
    sizes: dict[str, dict[str, int]] = {}
    for row in store.shards(member):
        reply = await member.peers.peer(row["host"]).command("admin", {"_shardsvrOrphans": 1})
        for part in reply["collections"]:
            sizes.setdefault(part["ns"], {})[row["_id"]] = int(part["ownedSizeBytes"])
    return sizes


def is_on(member: Member) -> bool:
    """Tell whether the balancer may work now: switched on, and within its window."""
    setting = store.find(member, "settings", "balancer") or {}
    if setting.get("stopped") or setting.get("mode", "full") == "off":
        return False
    window = setting.get("activeWindow")
    if not window:
        return True
    now = int(member.world.clock.now_ms() // 60_000 % 1440)
    start, stop = (_minutes(window.get(side, "0:00")) for side in ("start", "stop"))
    return start <= now < stop if start <= stop else now >= start or now < stop


def _minutes(text: str) -> int:
    hours, _, minutes = str(text).partition(":")
    return int(hours or 0) * 60 + int(minutes or 0)
