"""Chooses the `atClusterTime` of a snapshot read, so that all shards read at the same time."""

from __future__ import annotations

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.command import Request
from psdb_world.hybrid_clock import HybridClock


class SnapshotTime:
    """The cluster time at which a read and its cursor see the data.

    Attributes:
        is_first_choice: Whether the router chose the time and has not yet retried with another.
    """

    def __init__(self, time: Timestamp, *, is_first_choice: bool = False) -> None:
        self.time = time
        self.is_first_choice = is_first_choice

    def unpin(self) -> None:
        """Do nothing when the cursor closes: the shards hold the snapshot."""


def should_retry_snapshot(request: Request, error: MongoError) -> bool:
    """Return whether to retry a read that failed with SnapshotTooOld (239) at a new time.

    A shard starts to keep old versions only at its first snapshot read. If it has advanced past the
    chosen time, its reply carries its cluster time, so the second choice is late enough.
    """
    moment: SnapshotTime | None = request.op.snapshot
    if error.code != Code.SNAPSHOT_TOO_OLD or moment is None or not moment.is_first_choice:
        return False
    request.op.snapshot = SnapshotTime(moment.time)
    return True


def pin_snapshot_time(request: Request, clock: HybridClock) -> Document:
    """Return a command's body, with the latest cluster time added to a snapshot read concern."""
    concern, body = request.generic.read_concern, request.body
    if not concern or concern.get("level") != "snapshot" or request.op.transaction is not None:
        return body
    time: Timestamp | None = concern.get("atClusterTime")
    first = time is None and request.op.snapshot is None
    if time is None:
        time = clock.now
        body = {**body, "readConcern": {**concern, "atClusterTime": time}}
    request.op.snapshot = SnapshotTime(time, is_first_choice=first)
    return body
