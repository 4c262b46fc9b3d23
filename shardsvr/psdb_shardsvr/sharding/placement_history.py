"""Checks that a snapshot is not older than the placement of what it reads or writes.

Documents that move here carry the time at which they were copied, so an older snapshot would miss
them. The router of a snapshot read then asks their former shard (`past_placements`).
"""

from __future__ import annotations

from typing import Any

from psdb_base.documents import order
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import Ranges
from psdb_server.dispatch.error_labels import PLACEMENT_CHANGED
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.shard_filter import deleted_between
from psdb_shardsvr.sharding.state import ShardingState
from psdb_store.records.record import Record
from psdb_store.transactions.snapshot import Snapshot
from psdb_world.hybrid_clock import timestamp_to_int


def check_snapshot_time(
    state: ShardingState, ns: str, snapshot: Any, code: Code = Code.SNAPSHOT_UNAVAILABLE
) -> None:
    """Raise an error with `code` if a collection may have been elsewhere at a snapshot's time."""
    records, db, changed = state.records, ns.partition(".")[0], 0
    own, row = state.ownership(ns), state.database(db)
    if own is not None and own.version.major > 1:
        changed = records.changed_at(names.COLLECTIONS, ns)
    if row is not None and row["version"]["lastMod"] > 1:
        changed = max(changed, records.changed_at(names.DATABASES, db))
    # Any other snapshot has the time of this shard's last write, even if it began after the drop.
    if snapshot.reads_at_time and row is not None and "droppedAt" in row:
        changed = max(changed, timestamp_to_int(row["droppedAt"]))
    if changed > snapshot.view.at:
        raise _too_old(ns, code)


def _too_old(ns: str, code: Code) -> MongoError:
    message = f"the snapshot is older than what this shard owns of {ns}; please retry the operation"
    return MongoError(code, message, extra={PLACEMENT_CHANGED: True})


def check_former_owner(state: ShardingState, storage: Storage, ns: str, snapshot: Any) -> None:
    """Raise SnapshotUnavailable (246) unless this shard has its part of a snapshot's time."""
    own = state.ownership(ns)
    if (
        snapshot is None
        or own is None
        or _ownership_at(state, own, snapshot) is None
        or bytes(own.row["uuid"]) not in storage.engine.catalog.by_uuid
    ):
        raise _too_old(ns, Code.SNAPSHOT_UNAVAILABLE)


def gained_ranges(state: ShardingState, own: Ownership, snapshot: Any) -> Ranges | None:
    """Return the ranges that have moved here since a `snapshot` transaction began, if any."""
    records = state.records
    if snapshot is None or not snapshot.reads_at_time or own.version.major <= 1:
        return None
    if records.changed_at(names.COLLECTIONS, own.ns) <= snapshot.view.at:
        return None
    if (before := _ownership_at(state, own, snapshot)) is None:
        return own.ranges
    # A range that has left is deleted before it can return.
    earlier = _record_at(state, names.DELETED, own.ns, snapshot)
    left = deleted_between(own, earlier, records.get(names.DELETED, own.ns))
    return own.ranges.minus(before.ranges.minus(left))


def _record_at(state: ShardingState, name: str, ns: str, snapshot: Any) -> Record | None:
    rows = state.records.collection(name)
    return None if rows is None else Snapshot(rows, snapshot.view).by_id(order.key(ns))


def _ownership_at(state: ShardingState, own: Ownership, snapshot: Any) -> Ownership | None:
    """Return the ownership in a snapshot, unless the collection has had another epoch since."""
    record = _record_at(state, names.COLLECTIONS, own.ns, snapshot)
    before = None if record is None else Ownership(record.document())
    return before if before and before.version.timestamp == own.version.timestamp else None
