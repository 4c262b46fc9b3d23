"""Chooses the `atClusterTime` of a snapshot read, so that all shards read at the same time."""

from __future__ import annotations

from typing import Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query.stages.table import row_of
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.error_labels import SNAPSHOT_CODES
from psdb_server.dispatch.operations import Operation
from psdb_world.hybrid_clock import HybridClock

ATTEMPTS_MAX: Final = 20


class SnapshotTime:
    """The cluster time at which a read and its cursor see the data.

    Attributes:
        is_given: The client has chosen it.
    """

    def __init__(self, time: Timestamp, *, is_given: bool) -> None:
        self.time = time
        self.is_given = is_given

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


def subquery_time(op: Operation) -> Timestamp | None:
    """Return the time of a snapshot read, unless the whole read can start again at a later one.

    Such a retry needs no config server.
    """
    if op.snapshot is None or not (op.snapshot.is_given or op.name == "getMore" or op.has_effect):
        return None
    time: Timestamp = op.snapshot.time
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
    request.op.snapshot = SnapshotTime(time, is_given="atClusterTime" in concern)
    return body
