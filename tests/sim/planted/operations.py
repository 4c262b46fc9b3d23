"""Faults of version 0.3.0 in administering a cluster, which the operations scenario must find."""

from __future__ import annotations

from sim.planted.fault import Fault

_LOOP = "psdb_configsvr.balancer.loop"
_MOVES = "psdb_configsvr.balancer.moves"
_SCENARIO = ("operations",)

FAULTS = (
    Fault(
        "a shard keeps a dropped index when a chunk returns",
        (
            (
                "psdb_shardsvr.migration.definitions",
                'await change(engine.drop_index(collection, index.name, "migration"))',
                "pass",
            ),
        ),
        _SCENARIO,
    ),
    Fault(
        "the balancer does not split at the bounds of zones",
        (
            (_LOOP, "await self._split_at_zones(row)", "pass"),
            (_LOOP, "and not placement.zones.crossed_bounds()", ""),
        ),
        _SCENARIO,
    ),
    Fault(
        "a frequent key makes its whole chunk jumbo",
        (
            (
                _MOVES,
                'setbacks.is_jumbo(chunk) and bounds["max"] == chunk["max"]',
                "chunk.get('jumbo')",
            ),
            (_MOVES, "_isolate(cluster, chunk_map, bounds,", "_isolate(cluster, chunk_map, chunk,"),
        ),
        _SCENARIO,
    ),
    Fault(
        "a jumbo chunk blocks the later chunks of a draining shard",
        (
            (
                _LOOP,
                "            if violation.recipient is not None and not violation.reason:",
                "            if violation.kind == 'draining' or not violation.reason:",
            ),
        ),
        _SCENARIO,
    ),
    Fault(
        "a mistyped window ends the balancer silently",
        (
            (
                _LOOP,
                "if self._role.is_primary and",
                "if settings.warnings: return\n            if self._role.is_primary and",
            ),
        ),
        _SCENARIO,
    ),
    Fault(
        "range deletion waits for change streams",
        (("psdb_shardsvr.migration.range_deletion", " and not c.outlives", ""),),
        _SCENARIO,
    ),
)
