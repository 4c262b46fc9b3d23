"""Chooses the `atClusterTime` of a snapshot read, so that all shards read at the same time."""

from __future__ import annotations

from typing import Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query.stages.table import row_of
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.error_labels import SNAPSHOT_CODES
from psdb_world.hybrid_clock import HybridClock

ATTEMPTS_MAX: Final = 20


class SnapshotTime:
    """The cluster time at which a read and its cursor see the data."""

    def __init__(self, time: Timestamp) -> None:
        self.time = time

    def pin(self) -> None:
        """Do nothing: the shards hold the snapshot."""

    unpin = pin


def may_retry(request: Request, error: MongoError) -> bool:
    """Return whether a snapshot read may start again at a later time, since its client chose none.

    A shard refuses a time before its latest migration, or before its first snapshot read, from
    which it keeps old versions. Its error carries its cluster time, so the next choice is later.
    """
    if error.code not in SNAPSHOT_CODES:
        return False
    concern, op = request.generic.read_concern, request.op
    if concern.get("level") != "snapshot" or "atClusterTime" in concern or op.transaction:
        return False
    if op.snapshot is None:  # a shard ran all of it, and may have written
        return not any(row_of(stage).writes for stage in request.body.get("pipeline", ()))
    return not op.has_effect


def fixed_time(request: Request) -> Timestamp | None:
    """Return the time that the client has chosen for a snapshot read that writes nothing."""
    time: Timestamp | None = request.generic.read_concern.get("atClusterTime")
    if time is None or request.op.transaction or request.command.changes_files(request.body):
        return None
    return time


def pin_snapshot_time(request: Request, clock: HybridClock) -> Document:
    """Return a command's body, with the latest cluster time added to a snapshot read concern."""
    concern, body = request.generic.read_concern, request.body
    if not concern or concern.get("level") != "snapshot" or request.op.transaction is not None:
        return body
    time: Timestamp | None = concern.get("atClusterTime")
    if time is None:
        # A shard accepts only one of the two times.
        rest = dict(concern)
        time = max(clock.now, rest.pop("afterClusterTime", clock.now))
        body = {**body, "readConcern": {**rest, "atClusterTime": time}}
    request.op.snapshot = SnapshotTime(time)
    return body
