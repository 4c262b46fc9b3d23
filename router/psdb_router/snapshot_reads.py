"""One moment for a snapshot read of several shards, which would else choose one each."""

from __future__ import annotations

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.dispatch.command import Request
from psdb_world.hybrid_clock import HybridClock


class SnapshotTime:
    """The cluster time that a read and its cursor see.

    Attributes:
        time: The time, as the reply tells it.
        is_first_choice: The router has chosen it, for the first time.

    """

    def __init__(self, time: Timestamp, *, is_first_choice: bool = False) -> None:
        self.time = time
        self.is_first_choice = is_first_choice

    def let_go(self) -> None:
        """Do nothing when the cursor is closed: the shards keep what it needs."""


def should_retry_snapshot(request: Request, error: MongoError) -> bool:
    """Tell whether a moment that was chosen here is to be chosen anew.

    A shard that has kept no old versions yet begins with the first snapshot read. One that has
    gone on meanwhile has told its time, and the next choice is not before that.
    """
    moment: SnapshotTime | None = request.op.snapshot
    if error.code != Code.SNAPSHOT_TOO_OLD or moment is None or not moment.is_first_choice:
        return False
    request.op.snapshot = SnapshotTime(moment.time)
    return True


def pin_snapshot_time(request: Request, clock: HybridClock) -> Document:
    """Return a command's body; a snapshot read is given its time, the latest that is known here."""
    concern, body = request.generic.read_concern, request.body
    if not concern or concern.get("level") != "snapshot" or request.op.transaction is not None:
        return body
    time: Timestamp | None = concern.get("atClusterTime")
    first = time is None and request.op.snapshot is None
    if time is None:
        time = clock.now
        # The shards may not have heard of it yet.
        body = {
            **body,
            "readConcern": {**concern, "atClusterTime": time},
            "$clusterTime": {"clusterTime": time},
        }
    request.op.snapshot = SnapshotTime(time, is_first_choice=first)
    return body
