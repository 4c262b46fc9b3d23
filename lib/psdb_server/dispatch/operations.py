"""Operations: what runs now, for how long, and how it is stopped.

Every command runs as an `Operation`. Long work calls `checkpoint(n)` after n documents; there
the loop gets a turn, and `maxTimeMS`, `killOp` and a closed connection take effect. The count
that triggers a turn is `limits.YIELD_DOCUMENTS`, never elapsed time: in virtual time work
costs nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Generic, Protocol, TypeVar

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_server.auth.secrets import without_secrets
from psdb_server.diagnostics.counters import Counters


class Execution(Protocol):
    """What an operation knows of a plan that it runs."""

    def examined(self) -> tuple[int, int]:
        """Return how many keys and documents were looked at so far."""
        ...


if TYPE_CHECKING:
    import typing_extensions

    from psdb_server.auth.grants import Grants
    from psdb_wire.connection import Connection
    from psdb_world.ports import Clock

    SnapshotT = typing_extensions.TypeVar("SnapshotT", default=Any)
    TransactionT = typing_extensions.TypeVar("TransactionT", default=Any)
    ExecutionT = typing_extensions.TypeVar("ExecutionT", bound=Execution, default=Any)
else:  # `typing.TypeVar` takes a default only from Python 3.13 on
    SnapshotT = TypeVar("SnapshotT")
    TransactionT = TypeVar("TransactionT")
    ExecutionT = TypeVar("ExecutionT")


T = TypeVar("T")

_CHECK_SECONDS: Final = 0.1


@dataclass(slots=True)
class Statement:
    """What one statement of a profiled update or delete did; times in microseconds."""

    command: Document
    result: Document
    keys: int
    docs: int
    micros: int
    error: MongoError | None
    plan: Document


INTERRUPTION_CODES: Final = frozenset(
    {
        int(Code.CLIENT_DISCONNECT),
        int(Code.INTERRUPTED),
        int(Code.MAX_TIME_MS_EXPIRED),
        int(Code.LOCK_TIMEOUT),
        int(Code.NO_SUCH_TRANSACTION),
        int(Code.SNAPSHOT_UNAVAILABLE),
        int(Code.WRITE_CONFLICT),
    }
)
"""What `check` raises, and what ends a transaction for the sake of others: a command of several
statements ends with it, it is not one statement's."""
STEPS_MAX: Final = 2_000_000
"""Steps of loops inside expressions between two turns of the event loop: about two seconds."""


_NO_COMMAND: Final[Document] = {}


def _hear(done: asyncio.Future[Any]) -> None:
    """Take in the end of what nobody waits for any more: else its error is reported as lost."""
    if not done.cancelled():
        done.exception()


class Operation(Generic[SnapshotT, TransactionT, ExecutionT]):
    """One running command.

    The type parameters name classes of higher layers; each role defines an alias that fills them.

    Attributes:
        opid: Number shown by `currentOp` and taken by `killOp`.
        grants: What it may open on behalf of its user; None if it is not restricted.
        away: What it evaluates now is evaluated on another thread than the event loop's.
        deadline: Monotonic seconds after which `check` raises 50, None without limit.
        progress: `{msg, done, total}` of an index build or the like, for `currentOp`.
        waiting: It waits for a lock.
        execution: The plan it runs, or ran last.
        by_id: It looked one document up by `_id`, without a plan.
        counted: It told the number of all documents, without a plan.
        returned: Documents in its reply, None for a command that returns none.
        origin: The command that opened the cursor of a getMore.
        committed: It reads nothing but what is committed.
        snapshot: What it reads instead of the latest state: a transaction's, or one of the past.
        transaction: On a router: the one that it is a part of.
        forwarded: A shard runs it, as a whole; the router waits.
        profiled: Its statements are to be noted.
        statements: What they did.
        report: Returns more fields of its row of `currentOp`, or others in their place.
        on_kill: Called when it is killed, for what waits and looks at nothing meanwhile.
        moment: What `$$NOW` and `$$CLUSTER_TIME` are throughout the command, once it was asked; a
            router tells the shards that it sends parts to.

    """

    # What most operations never set stands here: one is made for every command.
    ns: str
    lsid: SessionId | None = None
    grants: Grants | None = None
    deadline: float | None = None
    progress: Document | None = None
    waiting = False
    execution: ExecutionT | None = None
    by_id = False
    counted = False
    returned: int | None = None
    origin: Document | None = None
    profiled = False
    committed = False
    snapshot: SnapshotT | None = None
    transaction: TransactionT | None = None
    forwarded = False
    statements: tuple[Statement, ...] = ()
    report: Callable[[], Document] | None = None
    on_kill: Callable[[], None] | None = None
    moment: tuple[DatetimeMS, Timestamp] | None = None
    yields = 0
    away = False
    _keys = 0
    _docs = 0
    _countdown = YIELD_DOCUMENTS
    _steps = 0
    _killed: MongoError | None = None

    def __init__(
        self, opid: int, clock: Clock, connection: Connection | None, name: str, db: str
    ) -> None:
        self.opid = opid
        self._clock = clock
        self.connection = connection
        self.name = name
        self.db = self.ns = db
        self.command: Document = _NO_COMMAND
        self.started = clock.monotonic()

    def limit(self, max_time_ms: int) -> None:
        """Set the deadline of `maxTimeMS`, counted from the operation's start; 0 is none."""
        if max_time_ms:
            self.deadline = self.started + max_time_ms / 1000

    def kill(self, error: MongoError | None = None) -> None:
        """Make the next `check` raise 11601, or another error."""
        if self._killed is None:
            self._killed = error or MongoError(Code.INTERRUPTED, "operation was interrupted")
            if self.on_kill is not None:
                self.on_kill()

    @property
    def killed(self) -> MongoError | None:
        """What it was killed with."""
        return self._killed

    def check(self) -> None:
        """Raise when the operation was killed, ran out of time, or lost its client."""
        if self._killed is not None:
            raise self._killed.copy()
        if self.deadline is not None and self._clock.monotonic() >= self.deadline:
            raise MongoError(Code.MAX_TIME_MS_EXPIRED, "operation exceeded time limit")
        if self.connection is not None and self.connection.closed:
            raise MongoError(Code.CLIENT_DISCONNECT, "operation was interrupted")

    def spend(self, steps: int) -> None:
        """Count steps of loops inside one evaluation; see `psdb_query.steps`.

        Raises what `check` does, and 11601 when the event loop stood still for too many.
        """
        self.check()
        self._steps += steps
        if self._steps > STEPS_MAX and not self.away:
            raise MongoError(
                Code.INTERRUPTED,
                "operation was interrupted: an expression took too many steps in a place where "
                "others have to wait for it",
            )

    async def checkpoint(self, documents: int) -> None:
        """Count `documents` of work; give the loop a turn when enough were done."""
        self._countdown -= documents
        if self._countdown <= 0:
            self._countdown = YIELD_DOCUMENTS
            self.yields += 1
            self._steps = 0
            await asyncio.sleep(0)
            self.check()

    async def watch(self, done: asyncio.Future[T]) -> T:
        """Wait for what happens elsewhere, looking at the limits now and then.

        Raises what `check` does; the future goes on then.
        """
        try:
            while True:
                left = self.remaining_seconds()
                patience = _CHECK_SECONDS if left is None else min(_CHECK_SECONDS, max(left, 0.001))
                try:
                    # Not `asyncio.wait_for`, whose frame has the future in a variable.
                    async with asyncio.timeout(patience):
                        return await asyncio.shield(done)
                except TimeoutError:
                    if done.done():
                        return done.result()
                    self.check()
        finally:
            if not done.done():
                done.add_done_callback(_hear)
            del done  # it keeps its error, whose traceback refers to this frame

    async def wait(self, work: Coroutine[Any, Any, T]) -> T:
        """Do work that waits for others; it is cancelled when a limit is reached."""
        task = asyncio.get_running_loop().create_task(work)
        try:
            return await self.watch(task)
        except BaseException:
            if not task.done():
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
            raise
        finally:
            del task  # it keeps its error, whose traceback refers to this frame

    def ran(self, execution: ExecutionT) -> None:
        """Note that a plan is run from here on."""
        earlier = self.execution
        if earlier is not None and earlier is not execution:
            keys, docs = earlier.examined()
            self._keys += keys
            self._docs += docs
        self.execution = execution

    def examined(self) -> tuple[int, int]:
        """Return how many keys and documents its plans looked at."""
        if self.execution is None:
            return self._keys + self.by_id, self._docs + self.by_id
        keys, docs = self.execution.examined()
        return self._keys + keys, self._docs + docs

    def remaining_seconds(self) -> float | None:
        """Seconds left until the deadline (not below 0), None without one."""
        if self.deadline is None:
            return None
        return max(0.0, self.deadline - self._clock.monotonic())

    def elapsed_seconds(self) -> float:
        """Seconds since the start."""
        return self._clock.monotonic() - self.started

    def elapsed_ms(self) -> int:
        """Milliseconds since the start."""
        return int((self._clock.monotonic() - self.started) * 1000)

    def describe(self, host: str) -> Document:
        """Return the operation's row of `currentOp`."""
        micros = int((self._clock.monotonic() - self.started) * 1_000_000)
        row: Document = {
            "type": "op",
            "host": host,
            "desc": f"conn{self.connection.id}" if self.connection is not None else "internal",
        }
        if self.connection is not None:
            row["connectionId"] = self.connection.id
            row["client"] = self.connection.peer_name
            metadata = self.connection.client
            if metadata:
                row["clientMetadata"] = metadata
                row["appName"] = metadata.get("application", {}).get("name", "")
            if self.connection.account is not None:
                row["effectiveUsers"] = [self.connection.account.user_document]
        row |= {
            "active": True,
            "currentOpTime": _iso(self._clock.now_ms()),
            "threaded": False,
            "opid": self.opid,
            "secs_running": Int64(micros // 1_000_000),
            "microsecs_running": Int64(micros),
            "op": _OP_KINDS.get(self.name, "command"),
            "ns": self.ns,
            "redacted": False,
            "command": without_secrets(self.command),
            "numYields": self.yields,
            "waitingForLock": self.waiting,
            "locks": {},
            "lockStats": {},
            "waitingForFlowControl": False,
            "flowControlStats": {},
        }
        if self.lsid is not None:
            row["lsid"] = self.lsid.document
        if self.progress is not None:
            row["msg"] = self.progress["msg"]
            row["progress"] = {name: self.progress[name] for name in ("done", "total")}
        if self._killed is not None:
            row["killPending"] = True
        if self.report is not None:
            row |= self.report()
        return row


_OP_KINDS = {
    "aggregate": "command",
    "delete": "remove",
    "find": "query",
    "getMore": "getmore",
    "insert": "insert",
    "update": "update",
}


def _iso(now_ms: int) -> str:
    from datetime import UTC, datetime

    moment = datetime.fromtimestamp(now_ms / 1000, UTC)
    return moment.isoformat(timespec="milliseconds")


class Operations:
    """All running operations of a node.

    Attributes:
        counters: What ran since the start.
        wait_elsewhere: What is killed mostly waits for other servers, and does not look whether it
            was: its task is cancelled, as when its client goes away.

    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._next = 0
        self.wait_elsewhere = False
        self.running: dict[int, Operation] = {}
        self.counters = Counters()

    def begin(self, connection: Connection | None, name: str, db: str) -> Operation:
        """Register an operation; the caller ends it with `end`."""
        if connection is not None:
            self.counters.begun[name] += 1
        return self.show(connection, name, db)

    def show(self, connection: Connection | None, name: str, db: str) -> Operation:
        """Register an operation that the caller counts itself."""
        self._next += 1
        op = Operation(self._next, self._clock, connection, name, db)
        self.running[self._next] = op
        return op

    def end(self, op: Operation, micros: int | None = None) -> None:
        """Forget a finished operation, which took so long.

        Timers and tasks that it began have its context, and with that the operation, for as long as
        they last; its command may be large.
        """
        self.running.pop(op.opid, None)
        if op.connection is not None:
            if micros is None:
                micros = int((self._clock.monotonic() - op.started) * 1_000_000)
            self.counters.micros[op.name] += micros
        op.command, op.execution, op.statements, op.report = _NO_COMMAND, None, (), None

    def kill(self, opid: int) -> bool:
        """Kill an operation by number; False when there is none."""
        op = self.running.get(opid)
        if op is None:
            return False
        self._interrupt(op)
        return True

    def _interrupt(self, op: Operation) -> None:
        op.kill()
        task = None if op.connection is None else op.connection.task
        if self.wait_elsewhere and task is not None:
            task.cancel()

    def kill_all(self, error: MongoError) -> None:
        """Have every running operation end with this error at its next yield."""
        for op in list(self.running.values()):
            op.kill(error)

    def kill_session(self, lsid: SessionId) -> None:
        """Kill every operation of a session."""
        for op in list(self.running.values()):
            if op.lsid == lsid:
                self._interrupt(op)

    def describe(self, host: str, *, skip: Operation | None = None) -> list[Document]:
        """Rows for `currentOp`, oldest first."""
        return [op.describe(host) for op in self.running.values() if op is not skip]


def shutting_down(extra: Document | None = None) -> MongoError:
    """Return what those are told whose server stops, with more fields for the reply."""
    return MongoError(
        Code.SHUTDOWN_IN_PROGRESS, "The server is in quiesce mode and will shut down", extra=extra
    )
