"""Snapshot reads outside transactions (read concern `snapshot`).

A read uses the client's `atClusterTime`, or else the latest committed time. The reply reports that
time, and the client's session sends it with later reads. Old versions are retained for
`minSnapshotHistoryWindowInSeconds`, but only from the first such read on, so other workloads do not
pay for them. A secondary also retains them while its primary does.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.command import RawReply, Reply, Request
from psdb_server.dispatch.middleware import Run
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.replies import cursor_elements
from psdb_server.parameters import Parameters
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.transactions.prepare_conflicts import decided
from psdb_store.records.collection import Collection
from psdb_store.transactions.snapshot import Snapshot
from psdb_world.ports import Clock

if TYPE_CHECKING:
    from psdb_store.engine import Engine

WINDOW: Final = "minSnapshotHistoryWindowInSeconds"


class SnapshotRead:
    """The reference-counted snapshot that a read and its cursor use.

    Attributes:
        time: The snapshot's cluster time, as reported in the reply.
        view: The MVCC read view at that time.
        made: Always empty, since only a transaction creates private collections.
    """

    reads_at_time = True

    def __init__(self, engine: Engine, time: Timestamp) -> None:
        self._engine = engine
        self.time = time
        self.view = engine.view(time)
        self.made: dict[str, Collection] = {}
        self._users = 1

    def state(self, c: Collection) -> Snapshot:
        """Return a collection as of the snapshot."""
        if c.virtual:
            raise MongoError(
                Code.SNAPSHOT_UNAVAILABLE,
                "Reading from non replicated capped collections with readConcern snapshot is not "
                "supported",
            )
        return Snapshot(c, self.view)

    def pin(self) -> None:
        """Add a reference to the snapshot."""
        self._users += 1

    def unpin(self) -> None:
        """Release a reference, closing the view after the last one."""
        self._users -= 1
        if not self._users:
            self.view.close()


def time_of(op: Operation) -> Timestamp | None:
    """Return the `atClusterTime` for a reply, or None."""
    return None if op.snapshot is None else op.snapshot.time


def first_reply(op: Operation, cursor_id: int, batch: list[bytes]) -> RawReply:
    """Return the first reply of a cursor, with `atClusterTime` for a snapshot read."""
    op.returned = len(batch)
    return RawReply(cursor_elements(cursor_id, op.ns, batch, b"firstBatch", at=time_of(op)))


class History:
    """Enables the retention of old versions while snapshot reads are in use."""

    def __init__(self, storage: Storage, parameters: Parameters, clock: Clock) -> None:
        self._storage = storage
        self._parameters = parameters
        self._clock = clock
        self._used: float | None = None

    @property
    def milliseconds(self) -> int:
        """The retention period while retention is enabled."""
        seconds: int = self._parameters[WINDOW]
        return seconds * 1000

    def note_read(self) -> None:
        """Record a snapshot read and enable retention."""
        self._used = self._clock.monotonic()
        versions = self._storage.engine.versions
        versions.held_ms = self._parameters["transactionLifetimeLimitSeconds"] * 1000
        if versions.history_ms != self.milliseconds:
            self._storage.engine.set_history_window(self.milliseconds)

    def tidy(self) -> None:
        """Disable retention after a full period without a snapshot read."""
        now = self._clock.monotonic()
        if self._used is not None and (now - self._used) * 1000 > self.milliseconds:
            self._used = None
            self._storage.engine.set_history_window(self._storage.options.history_ms)


class SnapshotReads:
    """Runs reads with `readConcern: snapshot` outside transactions."""

    def __init__(
        self, storage: Storage, history: History, role: ReplicationRole, identity: ShardIdentity
    ) -> None:
        self._storage = storage
        self._history = history
        self._role = role
        self._identity = identity

    async def run(self, request: Request, run: Run) -> Reply:
        """Run a read command on a snapshot."""
        if not self._role.is_replicated and self._identity.shard_name is None:
            raise MongoError(
                Code.NOT_A_REPLICA_SET,
                "node needs to be a replica set member to use readConcern: snapshot",
            )
        requested = request.generic.read_concern.get("atClusterTime")
        self._history.note_read()
        read = SnapshotRead(
            self._storage.engine, requested or self._storage.engine.versions.committed_time
        )
        request.op.snapshot = read
        try:
            await decided(self._storage.engine, request, read.view.at)
            reply: Reply = await run(request)
        finally:
            read.unpin()
        return reply
