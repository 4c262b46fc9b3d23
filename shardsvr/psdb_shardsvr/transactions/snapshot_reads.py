"""Reads at one moment outside of transactions: read concern `snapshot`.

The moment is the client's `atClusterTime`, or the last that is committed; the reply tells it, and
the client's session asks for it again. Old versions are kept for that from the first such read on,
for `minSnapshotHistoryWindowInSeconds`: whoever has none of these pays nothing for them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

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
from psdb_shardsvr.transactions.waiting import decided
from psdb_store.records.collection import Collection
from psdb_store.transactions.snapshot import Snapshot
from psdb_world.ports import Clock

if TYPE_CHECKING:
    from psdb_store.engine import Engine

WINDOW: Final = "minSnapshotHistoryWindowInSeconds"


class PastRead:
    """What a read and its cursor see.

    Attributes:
        time: The moment, as the reply tells it.
        view: The state at it.
        made: Nothing: only a transaction makes collections for itself.

    """

    def __init__(self, engine: Engine, time: Timestamp) -> None:
        self._engine = engine
        self.time = time
        self.view = engine.view(time)
        self.made: dict[str, Collection] = {}
        self._users = 1

    def state(self, c: Collection) -> Snapshot:
        """Return a collection as it was."""
        if c.virtual:
            raise MongoError(
                Code.SNAPSHOT_UNAVAILABLE,
                "Reading from non replicated capped collections with readConcern snapshot is not "
                "supported",
            )
        self._engine.transactions.check_name(c.ns, self.view.at)
        return Snapshot(c, self.view)

    def hold(self) -> None:
        """Keep the view for one more user."""
        self._users += 1

    def let_go(self) -> None:
        """Close the view when nobody uses it any more."""
        self._users -= 1
        if not self._users:
            self.view.close()


def held(op: Operation) -> Any:
    """Return what an operation's cursor goes on reading, None where that is the latest state."""
    if op.snapshot is not None:
        op.snapshot.hold()
    return op.snapshot


def time_of(op: Operation) -> Timestamp | None:
    """Return the moment that a reply tells."""
    return None if op.snapshot is None else op.snapshot.time


def first_reply(op: Operation, cursor_id: int, batch: list[bytes]) -> RawReply:
    """Return the reply of a command that opens a cursor; a snapshot read tells its moment."""
    return RawReply(cursor_elements(cursor_id, op.ns, batch, b"firstBatch", at=time_of(op)))


class History:
    """Sees that old versions are kept while somebody reads them."""

    def __init__(self, storage: Storage, parameters: Parameters, clock: Clock) -> None:
        self._storage = storage
        self._parameters = parameters
        self._clock = clock
        self._used: float | None = None

    @property
    def milliseconds(self) -> int:
        """How long they are kept when they are."""
        seconds: int = self._parameters[WINDOW]
        return seconds * 1000

    def note_read(self) -> None:
        """Keep them from now on."""
        self._used = self._clock.monotonic()
        versions = self._storage.engine.versions
        versions.held_ms = self._parameters["transactionLifetimeLimitSeconds"] * 1000
        if versions.history_ms != self.milliseconds:
            self._storage.engine.keep_history(self.milliseconds)

    def tidy(self) -> None:
        """Keep none when nobody has read any for as long as they are kept."""
        now = self._clock.monotonic()
        if self._used is not None and (now - self._used) * 1000 > self.milliseconds:
            self._used = None
            self._storage.engine.keep_history(self._storage.options.history_ms)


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
        """Run a command that reads at a moment."""
        if not self._role.is_replicated and self._identity.shard_name is None:
            raise MongoError(
                Code.NOT_A_REPLICA_SET,
                "node needs to be a replica set member to use readConcern: snapshot",
            )
        asked = request.generic.read_concern.get("atClusterTime")
        self._history.note_read()
        read = PastRead(self._storage.engine, asked or self._storage.engine.versions.committed_time)
        request.op.snapshot = read
        try:
            await decided(self._storage.engine, request, read.view.at)
            reply: Reply = await run(request)
        finally:
            read.let_go()
        return reply
