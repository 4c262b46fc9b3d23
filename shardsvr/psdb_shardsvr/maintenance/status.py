"""The `serverStatus` sections that only a data-bearing member has."""

from __future__ import annotations

from typing import Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.mongodb_versions import Version
from psdb_shardsvr.catalog import compatibility
from psdb_shardsvr.core.fsync_lock import FsyncLock
from psdb_shardsvr.maintenance.ttl import TtlMonitor
from psdb_store.engine import Engine

_KINDS: Final = (
    "collections", "capped", "clustered", "timeseries", "views", "internalCollections",
    "internalViews",
)  # fmt: skip


def sections(
    engine: Engine,
    monitor: TtlMonitor,
    lock: FsyncLock,
    transactions: Document,
    *,
    repl: Document | None,
    durability: str,
    version: Version,
) -> Document:
    """Return the sections; `repl` is the section of that name, or None on a standalone."""
    # A standalone applies entries only during recovery, which is not replication.
    applied = {} if repl is None else engine.state.applier.effects
    ttl = {"deletedDocuments": Int64(monitor.deleted), "passes": Int64(monitor.passes)}
    major, minor = compatibility.version_of(engine, version).split(".")
    stats = engine.stats()  # which refreshes the totals
    return {
        **({} if repl is None else {"repl": repl}),
        "catalogStats": {kind: engine.totals.kinds[kind] for kind in _KINDS},
        "featureCompatibilityVersion": {
            "major": int(major),
            "minor": int(minor),
            "transitioning": 0,
        },
        "locks": _locks(lock),
        "metrics": {"ttl": ttl},
        "mirroredReads": {"seen": Int64(0), "sent": Int64(0)},
        "opcountersRepl": {
            "insert": Int64(applied.get("i", 0)),
            "query": Int64(0),
            "update": Int64(applied.get("u", 0)),
            "delete": Int64(applied.get("d", 0)),
            "getmore": Int64(0),
            "command": Int64(applied.get("c", 0)),
        },
        "storageEngine": {
            "name": "psdb",
            "supportsCommittedReads": True,
            "supportsSnapshotReadConcern": True,
            "readOnly": engine.world.disk.is_read_only,
            "persistent": True,
            "backupCursorOpen": False,
            "durability": durability,
            "disk": _space(engine),
            **stats,
        },
        "transactions": transactions,
        "ttl": ttl,
    }


def _space(engine: Engine) -> Document:
    try:
        used, total = engine.world.disk.space(engine.dbpath)
    except OSError:  # a finding reports the failed disk
        return {}
    return {"freeBytes": Int64(total - used), "totalBytes": Int64(total)}


def _locks(lock: FsyncLock) -> Document:
    """Report the fsync lock as the global lock: writes take it as `w`, and `fsync` as `R`."""
    return {
        "Global": {
            "acquireCount": {"w": Int64(lock.entered), "R": Int64(lock.locked)},
            "acquireWaitCount": {"w": Int64(lock.waited)},
            "timeAcquiringMicros": {"w": Int64(int(lock.waited_seconds * 1_000_000))},
        }
    }
