"""A member's own sections of `serverStatus`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from bson.int64 import Int64

from psdb_base.values import Document
from psdb_shardsvr.catalog import compatibility

if TYPE_CHECKING:
    from psdb_shardsvr.member import Member
    from psdb_store.records.collection import Collection

_PRIMARY: Final = "isWritablePrimary"
_INTERNAL: Final = ("admin", "config", "local")


def sections(member: Member) -> Document:
    """Return the sections; `repl` is there on members of a replica set."""
    # What a standalone applies are the entries of its own log, when it starts.
    applied = {} if member.replica_set is None else member.engine.state.applier.effects
    ttl = {"deletedDocuments": Int64(member.ttl_deleted), "passes": Int64(member.ttl_passes)}
    major, minor = compatibility.version_of(member.engine).split(".")
    return {
        **({} if member.replica_set is None else {"repl": _repl(member)}),
        "catalogStats": _catalog(member.engine.catalog.all()),
        "featureCompatibilityVersion": {
            "major": int(major),
            "minor": int(minor),
            "transitioning": 0,
        },
        "locks": _locks(member),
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
            "readOnly": False,
            "persistent": True,
            "backupCursorOpen": False,
            "durability": member.options.get("storage", {}).get("durability", "disk"),
            **member.engine.stats(),
        },
        "transactions": member.transactions.metrics.describe(),
        "ttl": ttl,
    }


def _repl(member: Member) -> Document:
    return {"topologyVersion": member.topology_version(), **member.describe_role(_PRIMARY)}


def _catalog(collections: list[Collection]) -> Document:
    """Count the collections of users by kind, and those of the server."""
    internal = [c for c in collections if c.db in _INTERNAL or c.name.startswith("system.")]
    inside = {id(c) for c in internal}
    own = [c for c in collections if id(c) not in inside]
    return {
        "collections": sum(not c.is_view and not c.is_timeseries for c in own),
        "capped": sum(c.is_capped for c in own),
        "clustered": sum(c.is_clustered for c in own),
        "timeseries": sum(c.is_timeseries for c in own),
        "views": sum(c.is_view for c in own),
        "internalCollections": sum(not c.is_view for c in internal),
        "internalViews": sum(c.is_view for c in internal),
    }


def _locks(member: Member) -> Document:
    """Tell of the one lock there is: writes enter by it (`w`), `fsync` holds it alone (`R`)."""
    lock = member.fsync_lock
    return {
        "Global": {
            "acquireCount": {"w": Int64(lock.entered), "R": Int64(lock.locked)},
            "acquireWaitCount": {"w": Int64(lock.waited)},
            "timeAcquiringMicros": {"w": Int64(int(lock.waited_seconds * 1_000_000))},
        }
    }
