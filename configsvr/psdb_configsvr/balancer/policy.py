"""The balancer's policy, which chooses the next migration of a collection.

In order of priority, it empties draining shards, fixes zone violations, and evens out shards whose
data sizes differ by at least three times the chunk size.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from psdb_base.documents.values import Document
from psdb_configsvr.catalog import chunks, zones
from psdb_configsvr.catalog.store import CatalogStore

_IMBALANCE_CHUNKS: Final = 3
Move: TypeAlias = tuple[str, Document, str, str]
"""A planned migration: namespace, chunk document, donor and recipient."""


class Placement:
    """A snapshot of a collection's chunks and zones, for one balancer round.

    Attributes:
        version: The collection's timestamp and version, which change whenever a chunk does.
        chunks: All chunks, in key order.
    """

    def __init__(
        self, store: CatalogStore, chunk_map: chunks.ChunkMap, previous: Placement | None = None
    ) -> None:
        self.chunk_map = chunk_map
        self.zones = zones.Zones(store, chunk_map)
        self.version = (chunk_map.row["timestamp"], chunk_map.version)
        self.chunks: list[Document] = (
            previous.chunks
            if previous is not None and previous.version == self.version
            else chunk_map.chunks
        )


def _emptiest(names: list[str], sizes: dict[str, int], busy: set[str]) -> str | None:
    free = [name for name in names if name not in busy]
    return min(free, key=lambda name: (sizes.get(name, 0), name), default=None)


def _eligible_shards(by_name: dict[str, Document], zone: str | None) -> list[str]:
    """Return the shards that may receive a chunk of this zone, or of no zone if it is None."""
    return [
        name
        for name, row in by_name.items()
        if not row.get("draining") and (zone is None or zone in row.get("tags", []))
    ]


def off_draining(
    placement: Placement, by_name: dict[str, Document], sizes: dict[str, int], busy: set[str]
) -> Move | None:
    """Move a chunk off a draining shard."""
    for chunk in placement.chunks:
        donor = chunk["shard"]
        if donor in busy or not by_name.get(donor, {}).get("draining"):
            continue
        names = _eligible_shards(by_name, placement.zones.of(chunk))
        target = _emptiest(names, sizes, busy)
        if target is not None:
            return placement.chunk_map.ns, chunk, donor, target
    return None


def into_zone(
    placement: Placement, by_name: dict[str, Document], sizes: dict[str, int], busy: set[str]
) -> Move | None:
    """Move a chunk that violates its zone to a shard of that zone."""
    if not placement.zones.rows:
        return None
    for chunk in placement.chunks:
        zone = placement.zones.of(chunk)
        donor = chunk["shard"]
        if zone is None or donor in busy or zone in by_name[donor].get("tags", []):
            continue
        target = _emptiest(_eligible_shards(by_name, zone), sizes, busy)
        if target is not None:
            return placement.chunk_map.ns, chunk, donor, target
    return None


def even_out(
    placement: Placement, by_name: dict[str, Document], sizes: dict[str, int], busy: set[str]
) -> Move | None:
    """Move a chunk from the fullest shard to the emptiest, considering each zone separately."""
    limit = _IMBALANCE_CHUNKS * placement.chunk_map.chunk_bytes
    of_zone: dict[str | None, list[Document]] = {}
    for chunk in placement.chunks:
        of_zone.setdefault(placement.zones.of(chunk), []).append(chunk)
    for zone, parts in of_zone.items():
        names = _eligible_shards(by_name, zone)
        target = _emptiest(names, sizes, busy)
        donors = [
            name
            for name in names
            if name not in busy
            and any(chunk["shard"] == name and not chunk.get("jumbo") for chunk in parts)
        ]
        donor = max(donors, key=lambda name: (sizes.get(name, 0), name), default=None)
        if donor is None or target is None or donor == target:
            continue
        if sizes.get(donor, 0) - sizes.get(target, 0) < limit:
            continue
        for chunk in parts:
            if chunk["shard"] == donor and not chunk.get("jumbo"):
                return placement.chunk_map.ns, chunk, donor, target
    return None


Rule: TypeAlias = Callable[[Placement, dict[str, Document], dict[str, int], set[str]], Move | None]
RULES: Final[dict[str, Rule]] = {
    "draining": off_draining,
    "zoneViolation": into_zone,
    "chunksImbalance": even_out,
}
"""The rules in priority order, keyed by the violation that `balancerCollectionStatus` reports."""


def plan(
    placement: Placement, shards: list[Document], sizes: dict[str, int], busy: set[str]
) -> Move | None:
    """Choose a collection's next migration. Returns None if the collection is balanced."""
    by_name = {row["_id"]: row for row in shards}
    for rule in RULES.values():
        move = rule(placement, by_name, sizes, busy)
        if move is not None:
            return move
    return None
