"""What the balancer has left to do and what prevents it, for the status commands."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import yield_point
from psdb_configsvr.balancer.loop import Balancer, exemption, survey
from psdb_configsvr.balancer.policy import (
    DRAINING,
    IMBALANCE,
    KINDS,
    ZONE,
    Shards,
    Violation,
    violations,
)
from psdb_configsvr.balancer.setbacks import JUMBO
from psdb_configsvr.catalog import chunks

_BLOCKED_MAX: Final = 20
"""The number of chunks that a reply lists."""
_WRONG_FIELDS: Final = "The zone range does not have the fields of the shard key"


async def of_collection(balancer: Balancer, ns: str) -> Document:
    """Return the reply of `balancerCollectionStatus`."""
    store = balancer.cluster.store
    chunks.map_of(store, ns)  # fail before the shards are asked
    shards = await survey(balancer.cluster)
    return _compliance(balancer, chunks.map_of(store, ns).row, shards)


async def of_cluster(balancer: Balancer) -> Document:
    """Return the status of each collection that has work left, from one survey of the shards."""
    store = balancer.cluster.store
    shards = await survey(balancer.cluster)
    found = []
    for ns in [row["_id"] for row in store.documents("collections")]:
        if (row := store.find("collections", ns)) is not None and chunks.is_sharded(row):
            reply = _compliance(balancer, row, shards)
            if not reply["balancerCompliant"] or "blocked" in reply:
                found.append({"ns": ns, **reply})
        await yield_point()
    return {"collections": found}


def _compliance(balancer: Balancer, row: Document, shards: Shards) -> Document:
    placement, pause = balancer.placement_of(row), _pause(balancer, row)
    found = list(violations(placement, shards, balancer.setbacks))
    crossing = map(placement.chunk_map.at, placement.zones.crossed_bounds())
    found += [Violation(ZONE, chunk, None) for chunk in crossing]
    unusable = [{**zone, "shard": None} for zone in placement.zones.unusable]
    found += [Violation(ZONE, zone, None, _WRONG_FIELDS) for zone in unusable]
    found.sort(key=lambda violation: KINDS.index(violation.kind))
    reply: Document = {"chunkSize": placement.chunk_bytes / 2**20, "balancerCompliant": True}
    # Data is as even as it can be if only jumbo chunks are in the way.
    unmet = [each for each in found if each.kind != IMBALANCE or each.reason != JUMBO]
    if unmet:
        reply |= {"balancerCompliant": False, "firstComplianceViolation": unmet[0].kind}
    return reply | _blocked([(row["_id"], each, pause) for each in found])


async def of_draining(balancer: Balancer, shard: str) -> Document:
    """Return the `blocked` field for the chunks of a draining shard, if any is blocked."""
    store = balancer.cluster.store
    shards = await survey(balancer.cluster)
    found = []
    for row in store.documents("collections"):
        if chunks.is_sharded(row) and chunks.ChunkMap(store, row).of_shard(shard, limit=1):
            pause = _pause(balancer, row)
            found += [
                (row["_id"], each, pause)
                for each in violations(balancer.placement_of(row), shards, balancer.setbacks)
                if each.kind == DRAINING and each.chunk["shard"] == shard
            ]
    return _blocked(found)


def _pause(balancer: Balancer, row: Document) -> str:
    """Return why nothing of a collection moves at present, or "" if it may."""
    settings = balancer.settings()
    if not settings.is_on:
        return "The balancer is stopped: run sh.startBalancer"
    if not settings.is_in_window:
        return "The time is outside the balancer's window"
    return exemption(balancer.cluster.store, row)


def _blocked(found: list[tuple[str, Violation, str]]) -> Document:
    """List the chunks that have a reason of their own, and one for each paused collection."""
    rows: dict[tuple[str, object], Document] = {}
    for ns, violation, pause in found:
        reason = violation.reason or pause
        if reason and len(rows) < _BLOCKED_MAX:
            where = {name: violation.chunk[name] for name in ("min", "max", "shard")}
            key = ns, id(violation) if violation.reason else pause
            rows.setdefault(key, {"ns": ns, **where, "violation": violation.kind, "reason": reason})
    return {"blocked": list(rows.values())} if rows else {}
