"""Which range the balancer moves next: rules over a collection's chunks, in order of urgency."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from psdb_base.values import Document
from psdb_configsvr.catalog import chunks, zones
from psdb_configsvr.catalog.store import CatalogStore

_TOO_UNEVEN: Final = 3
Move: TypeAlias = tuple[str, Document, str, str]
"""Collection, the chunk's document, from, to."""


class Placement:
    """A collection's chunks as a round looks at them.

    Attributes:
        age: Grows when any of it changes.
        found: The collection.
        chunks: All its chunks, by bounds.
        zones: Its zones.

    """

    def __init__(
        self, store: CatalogStore, found: chunks.Map, known: Placement | None = None
    ) -> None:
        self.found = found
        self.zones = zones.Zones(store, found)
        self.age = (found.row["timestamp"], found.version)
        self.chunks: list[Document] = (
            known.chunks if known is not None and known.age == self.age else found.chunks
        )


def _emptiest(names: list[str], sizes: dict[str, int], busy: set[str]) -> str | None:
    free = [name for name in names if name not in busy]
    return min(free, key=lambda name: (sizes.get(name, 0), name), default=None)


def _may_hold(by_name: dict[str, Document], zone: str | None) -> list[str]:
    """Return the shards that may hold a chunk of a zone (None: of no zone)."""
    return [
        name
        for name, row in by_name.items()
        if not row.get("draining") and (zone is None or zone in row.get("tags", []))
    ]


def off_draining(
    placed: Placement, by_name: dict[str, Document], sizes: dict[str, int], busy: set[str]
) -> Move | None:
    """Empty a shard that is being removed."""
    for chunk in placed.chunks:
        donor = chunk["shard"]
        if donor in busy or not by_name.get(donor, {}).get("draining"):
            continue
        names = _may_hold(by_name, placed.zones.of(chunk))
        target = _emptiest(names, sizes, busy)
        if target is not None:
            return placed.found.ns, chunk, donor, target
    return None


def into_zone(
    placed: Placement, by_name: dict[str, Document], sizes: dict[str, int], busy: set[str]
) -> Move | None:
    """Take a chunk to a shard of its zone."""
    if not placed.zones.rows:
        return None
    for chunk in placed.chunks:
        zone = placed.zones.of(chunk)
        donor = chunk["shard"]
        if zone is None or donor in busy or zone in by_name[donor].get("tags", []):
            continue
        target = _emptiest(_may_hold(by_name, zone), sizes, busy)
        if target is not None:
            return placed.found.ns, chunk, donor, target
    return None


def even_out(
    placed: Placement, by_name: dict[str, Document], sizes: dict[str, int], busy: set[str]
) -> Move | None:
    """Move from the fullest shard to the emptiest, within each zone by itself."""
    limit = _TOO_UNEVEN * placed.found.chunk_bytes
    of_zone: dict[str | None, list[Document]] = {}
    for chunk in placed.chunks:
        of_zone.setdefault(placed.zones.of(chunk), []).append(chunk)
    for zone, parts in of_zone.items():
        names = _may_hold(by_name, zone)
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
                return placed.found.ns, chunk, donor, target
    return None


Rule: TypeAlias = Callable[[Placement, dict[str, Document], dict[str, int], set[str]], Move | None]
RULES: Final[dict[str, Rule]] = {
    "draining": off_draining,
    "zoneViolation": into_zone,
    "chunksImbalance": even_out,
}
"""By the violation that `balancerCollectionStatus` names."""


def plan(
    placed: Placement, shards: list[Document], sizes: dict[str, int], busy: set[str]
) -> Move | None:
    """Choose the next move of a collection, None when it is balanced."""
    by_name = {row["_id"]: row for row in shards}
    for rule in RULES.values():
        move = rule(placed, by_name, sizes, busy)
        if move is not None:
            return move
    return None
