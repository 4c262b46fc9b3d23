"""The balancer's policy: what is wrong with a collection's placement, and what to do about it.

A chunk must leave its shard if that is draining, if it is outside the chunk's zone, or if it has
three chunk sizes of data more than another shard that may take the chunk. `violations` lists these
chunks, each with the shard to move it to or the reason why it cannot move. The balancer and the
status commands read the same list, so the status cannot disagree with what the balancer does.

A chunk that has failed to move is set aside for a while (`Setbacks`), so that the others get their
turn. Each move lowers either the number of misplaced chunks or the difference in size, so a
collection ends up with only the violations that have a reason.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from typing import Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_configsvr.balancer.setbacks import Setbacks
from psdb_configsvr.catalog import chunks, zones
from psdb_configsvr.catalog.store import CatalogStore

DRAINING: Final = "draining"
ZONE: Final = "zoneViolation"
IMBALANCE: Final = "chunksImbalance"
KINDS: Final = (DRAINING, ZONE, IMBALANCE)
"""The violations as `balancerCollectionStatus` names them, most urgent first."""
_IMBALANCE_CHUNKS: Final = 3


class Placement:
    """A snapshot of a collection's chunks and zones.

    Attributes:
        version: The collection's timestamp and version, which change whenever a chunk does.
        chunks: All chunks, in key order.
    """

    def __init__(
        self, store: CatalogStore, chunk_map: chunks.ChunkMap, previous: Placement | None = None
    ) -> None:
        self.chunk_map = chunk_map
        self.chunk_bytes = chunk_map.chunk_bytes
        self.zones = zones.Zones(store, chunk_map)
        self.version = (chunk_map.row["timestamp"], chunk_map.version)
        self.chunks: list[Document] = (
            previous.chunks
            if previous is not None and previous.version == self.version
            else chunk_map.chunks
        )


class Shards(Struct, frozen=True):
    """The shards at the start of a round.

    Attributes:
        rows: The documents of `config.shards`, by name.
        sizes: The bytes that each shard owns, by namespace and shard.
        silent: The shards that did not report their sizes.
    """

    rows: dict[str, Document]
    sizes: dict[str, dict[str, int]]
    silent: frozenset[str]

    def allowed(self, zone: str | None) -> list[str]:
        """Return the shards that may hold a chunk of this zone, or of no zone if it is None."""
        return [
            name
            for name, row in self.rows.items()
            if not row.get("draining") and (zone is None or zone in row.get("tags", []))
        ]


class Violation(Struct, frozen=True):
    """A chunk that should leave its shard.

    Attributes:
        kind: One of `KINDS`.
        recipient: The shard to try next, or None if there is none for now.
        reason: Why the chunk cannot move, or did not at the last attempt. Empty if nothing is known
            to prevent it.
        due: When that attempt may be repeated, as a monotonic time.
        surplus: For an imbalance, how many bytes the chunk's shard has more than the recipient.
    """

    kind: str
    chunk: Document
    recipient: str | None
    reason: str = ""
    due: float = 0.0
    surplus: int | None = None


def violations(
    placement: Placement, shards: Shards, setbacks: Setbacks, busy: Container[str] = ()
) -> Iterator[Violation]:
    """Yield a collection's violations, most urgent first, leaving out the `busy` shards."""
    sizes = shards.sizes.get(placement.chunk_map.ns, {})
    emptiest_first = sorted(shards.rows, key=lambda name: (sizes.get(name, 0), name))
    allowed: dict[str | None, list[str]] = {}
    misplaced: list[tuple[str, Document, str | None]] = []
    placed: dict[str, list[tuple[Document, str | None]]] = {name: [] for name in shards.rows}
    for chunk in placement.chunks:
        zone, donor = placement.zones.of(chunk), chunk["shard"]
        if zone not in allowed:
            allowed[zone] = sorted(shards.allowed(zone), key=emptiest_first.index)
        if donor in allowed[zone]:
            placed[donor].append((chunk, zone))
        elif donor in shards.rows and donor not in busy:
            misplaced.append(
                (DRAINING if shards.rows[donor].get("draining") else ZONE, chunk, zone)
            )
    for kind, chunk, zone in sorted(misplaced, key=lambda row: KINDS.index(row[0])):
        if not allowed[zone]:
            where = "" if zone is None else f" of zone {zone}"
            yield Violation(kind, chunk, None, f"Every shard{where} is draining or removed")
        elif recipients := [name for name in allowed[zone] if name not in busy]:
            yield Violation(kind, chunk, *_choose(placement, chunk, recipients, shards, setbacks))
    for donor in reversed(emptiest_first):
        most = sizes.get(donor, 0) - _IMBALANCE_CHUNKS * placement.chunk_bytes
        for chunk, zone in placed[donor] if donor not in busy and most >= 0 else ():
            recipients = [n for n in allowed[zone] if n not in busy and sizes.get(n, 0) <= most]
            if recipients:
                recipient, reason, due = _choose(placement, chunk, recipients, shards, setbacks)
                surplus = sizes[donor] - sizes.get(recipient or donor, 0)
                yield Violation(IMBALANCE, chunk, recipient, reason, due, surplus)


def _choose(
    placement: Placement, chunk: Document, recipients: list[str], shards: Shards, setbacks: Setbacks
) -> tuple[str | None, str, float]:
    """Return the `recipient`, `reason` and `due` of a violation."""
    reachable = [name for name in recipients if name not in shards.silent]
    if chunk["shard"] in shards.silent or not reachable:
        name = chunk["shard"] if chunk["shard"] in shards.silent else recipients[0]
        return None, f"Shard {name} does not answer", 0.0
    found = [(name, setbacks.of(chunk, name, placement.chunk_bytes)) for name in reachable]
    for name, setback in found:
        if setback is None:
            return name, "", 0.0
    name, setback = min(found, key=lambda pair: pair[1].retry_at if pair[1] else 0.0)
    assert setback is not None
    return name if setbacks.is_due(setback) else None, setback.reason, setback.retry_at
