"""Planted faults that give wrong answers under concurrent clients, at some sizes or on shards."""

from __future__ import annotations

from sim.planted.fault import Fault

_COMBINING = "psdb_shardsvr.planning.stages.combining"


def _interleaved(name, *patches):
    return Fault(name, patches, ("interleavings",))


def _of_reads(name, *patch):
    return Fault(name, (patch,), ("reads",))


FAULTS = (
    _of_reads(
        "a router sends unbound variables", "psdb_router.pipelines.execution", "env.keys() & ", ""
    ),
    _of_reads(
        "a router ignores the collation of an unsharded source",
        "psdb_router.reads.collection_options",
        'if body.get("collation") or',
        'if type(placement) is Target or body.get("collation") or',
    ),
    _of_reads(
        "a group scan uses an index of another collation",
        "psdb_shardsvr.reads.group_scans",
        "if not same_collation(scan.index.collation, plan.query.collation):",
        "if False:",
    ),
    _of_reads(
        "an index on an array position bounds $elemMatch",
        "psdb_query.bounds.index",
        "UNBOUNDED if is_in else part",
        "part",
    ),
    _interleaved(
        "a top-k sort drops the rows that have changed",
        (
            _COMBINING,
            "        self.advanced += len(batch)\n        return batch\n",
            (
                "        now = [self._collection.get(row.rid) for row in batch]\n"
                "        return [row for row, new in zip(batch, now) if new is row]\n"
            ),
        ),
    ),
    _interleaved(
        "a cursor substitutes new versions in the old order",
        (
            "psdb_shardsvr.planning.execution",
            "if current is record or self._keeps_versions():",
            "if current is record:",
        ),
        ("psdb_shardsvr.planning.execution", "if old == new else None", "if True else None"),
    ),
    _interleaved(
        "a limit counts the rows that a cursor has dropped",
        ("psdb_shardsvr.planning.execution", "if len(kept) < len(rows):", "if False:"),
    ),
    _interleaved(
        "an index build records one duplicate key of a document",
        (
            "psdb_store.indexes.maintenance",
            "index.conflicts_of(added)",
            "sorted(index.conflicts_of(added))[:1]",
        ),
    ),
    _interleaved(
        "a write ends without an error after a drop or a rename",
        (
            "psdb_shardsvr.writes.selections",
            "await self.resume(request, collection, statement)\n                if not",
            (
                "if await self.writable(request, statement) is not collection:\n"
                "                    return\n"
                "                if not"
            ),
        ),
    ),
    _interleaved(
        "the range of all keys is taken for a point",
        ("psdb_query.bounds.ranges", "bool(low) and high == low + PREFIX_END", "high[:-1] == low"),
    ),
    Fault(
        "filemd5 reads only the primary shard",
        (
            ("psdb_router.commands.routed.gridfs", "if on_primary_shard(placement):", "if True:"),
            ("psdb_shardsvr.sharding.acquisitions", "if request.command.uses_others:", "if False:"),
        ),
        ("topologies",),
    ),
)
