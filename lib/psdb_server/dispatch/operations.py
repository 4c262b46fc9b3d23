"""Running operations: their registry, time limits, interruption and cooperative yielding.

Every command runs as an `Operation`. Long-running work calls `yield_point`, which yields to the
event loop and applies `maxTimeMS`, `killOp` and client disconnects. It yields after a count of
steps, never after elapsed time, because CPU work takes no time in the simulator.

An operation that waits for another server calls nothing, so a watchdog backs up the checks. If an
operation is still running `GRACE_SECONDS` after its deadline or after `killOp`, its task is
canceled. No wait therefore needs a time limit of its own, and work that must outlive an
interruption runs in another task.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, Protocol

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.timestamp import Timestamp
from msgspec import Struct

from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import yield_point
from psdb_server.auth.secrets import without_secrets
from psdb_server.declarations.table import declared
from psdb_server.diagnostics.counters import Counters
from psdb_world.futures import retrieve_error, shield


class Execution(Protocol):
    """The execution statistics of a query plan."""

    def examined(self) -> tuple[int, int]:
        """Return the numbers of keys and documents examined so far."""
        ...


if TYPE_CHECKING:
    from psdb_server.auth.grants import Grants
    from psdb_server.optimizations import Optimizations
    from psdb_wire.budget import Ticket
    from psdb_wire.connection import Connection
    from psdb_world.ports import Clock


_CHECK_SECONDS: Final = 0.1
GRACE_SECONDS: Final = 0.15
"""The time in which an interrupted operation may end by itself. It exceeds `_CHECK_SECONDS`."""


class Statement(Struct):
    """The profile of one update or delete statement, or of a run of inserts in `bulkWrite`."""

    ns: str
    command: Document
    result: Document
    keys: int
    docs: int
    micros: int
    error: MongoError | None
    plan: Document


COMMAND_ERROR_CODES: Final = frozenset(
    {
        int(Code.CLIENT_DISCONNECT),
        int(Code.INTERRUPTED),
        int(Code.MAX_TIME_MS_EXPIRED),
        int(Code.LOCK_TIMEOUT),
        int(Code.MIGRATION_CONFLICT),
        int(Code.NO_SUCH_TRANSACTION),
        int(Code.SNAPSHOT_UNAVAILABLE),
        int(Code.WRITE_CONFLICT),
    }
)
"""Errors that fail a whole multi-statement command instead of becoming one statement's error.

They are raised by `Operation.check`, or abort a transaction in favor of another.
"""
STEPS_MAX: Final = 2_000_000
"""The limit on loop steps in expressions between two yields. It takes about two seconds."""


_NO_COMMAND: Final[Document] = {}


class Operation[SnapshotT = Any, TransactionT = Any, ExecutionT: Execution = Any]:
    """One running command.

    The type parameters are classes of higher layers. Each server role defines an alias for them.

    Attributes:
        opid: The id that `currentOp` reports and `killOp` accepts.
        spelling: The client's name for the command, which may be an alias.
        optimizations: Those of its node.
        grants: The access granted to its user, or None if it is unrestricted.
        off_loop: It is currently evaluating on a thread other than the event loop's.
        has_paused: It has yielded at a pause point, so its admission checks may be stale.
        deadline: The monotonic time at which `maxTimeMS` expires, or None.
        task: The task that the watchdog cancels, or None for the server's own operations.
        progress: `{msg, done, total}` of a long task such as an index build, for `currentOp`.
        waiting: It is waiting for a lock.
        queued_with: The ticket that it waits for, if admission control has not let it start.
        awaited_concern: The `w` that it waits for after its write, or 0.
        idle_seconds: The time it spent in `idle`, which is not part of its reported duration.
        execution: Its current or most recent query plan.
        by_id: It looked up a document by `_id`, without a plan.
        may_look_up: It may use prepared lookups, since no report needs the stages of its plans.
        lookup: The prepared lookup that it used last, in place of a plan.
        counted: It returned the collection's document count, without a plan.
        returned: The number of documents in its reply, or None if the command returns none.
        origin: For a `getMore`, the command that opened the cursor.
        cursor_id: The cursor that it has opened or advanced, and left open.
        committed: It reads only committed data.
        snapshot: The transaction or historical snapshot that it reads, or None for the latest
            state.
        acquisition: On a shard, the collections that a routed read holds.
        has_effect: It has written, or its cursor has returned a batch, so it must not start again.
        transaction: On a router, the enclosing transaction.
        targeted: On a router, the shards to which it has sent requests.
        forwarded: A router has forwarded the whole command to a shard.
        profiled: Its statements are recorded for the profiler.
        statements: The recorded statements.
        keys_inserted, keys_deleted: The index entries that it changed, if it is profiled.
        profile_fields: What its handler adds to the profiler's entry, such as `nMatched`.
        write_conflicts: How often it has met a document that a transaction holds.
        report: Returns fields that extend or override its `currentOp` entry.
        on_kill: Called when it is killed, to wake a wait that does not call `check`.
        moment: The values of `$$NOW` and `$$CLUSTER_TIME`, fixed on first use. A router passes them
            to the shards.
        query_context: Created on first use, by `QueryContexts.of`.
        write_time: The cluster time of its last write, if it has read nothing newer since.
        is_write_blocked: A user write block applies to it.
        writes_user_data: For a running write, returns whether a new block must wait for it.
    """

    # Class-level defaults make construction cheap, and every command constructs an operation.
    ns: str
    optimizations: Optimizations
    lsid: SessionId | None = None
    grants: Grants | None = None
    deadline: float | None = None
    task: asyncio.Task[Any] | None = None
    _watchdog: asyncio.TimerHandle | None = None
    _is_canceling = False
    _cancels_when_killed = False
    progress: Document | None = None
    waiting = False
    awaited_concern: Any = 0
    queued_with: Ticket | None = None
    execution: ExecutionT | None = None
    by_id = False
    counted = False
    may_look_up = False
    lookup: Any = None
    returned: int | None = None
    origin: Document | None = None
    cursor_id = 0
    profiled = False
    committed = False
    snapshot: SnapshotT | None = None
    acquisition: Any = None
    has_effect = False
    transaction: TransactionT | None = None
    targeted: frozenset[object] = frozenset()
    forwarded = False
    spelling = ""
    statements: tuple[Statement, ...] = ()
    keys_inserted = keys_deleted = write_conflicts = 0
    profile_fields: Document | None = None
    report: Callable[[], Document] | None = None
    on_kill: Callable[[], None] | None = None
    moment: tuple[DatetimeMS, Timestamp] | None = None
    query_context: Any = None
    idle_seconds = 0.0
    yields = 0
    off_loop = False
    has_paused = False
    _keys = 0
    _docs = 0
    write_time: int | None = None
    is_write_blocked = False
    writes_user_data: Callable[[], bool] | None = None
    _was_cut_short = False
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

    def check_write_block(self, db: str) -> None:
        """Raise UserWritesBlocked (371) if the operation may not change a database."""
        if self.is_write_blocked and db not in INTERNAL_DATABASES:
            raise MongoError(Code.USER_WRITES_BLOCKED, "User writes blocked")

    def limit(self, max_time_ms: int) -> None:
        """Set the deadline to `max_time_ms` after the start. 0 means no limit."""
        if max_time_ms:
            self.limit_seconds(max_time_ms / 1000)

    def limit_seconds(self, seconds: float) -> None:
        """Set the deadline. It may be postponed or cleared later, by assigning `deadline`."""
        self.deadline = self.started + seconds
        self._set_watchdog(self.deadline - self._clock.monotonic(), self._on_deadline)

    def count_wait(self, seconds: float) -> None:
        """Count a wait before the start against the deadline. Raises if that has then passed."""
        if self.deadline is not None and self.name != "getMore":
            self.limit_seconds(self.deadline - self.started - seconds)
            self.check()

    def _set_watchdog(self, seconds: float, action: Callable[[], None]) -> None:
        if self._watchdog is not None:
            self._watchdog.cancel()
        if self.task is not None:
            self._watchdog = self.task.get_loop().call_later(seconds, action)

    def _on_deadline(self) -> None:
        # The grace period starts only now, since a busy event loop may have fired this timer late.
        if left := self.remaining_seconds():
            self._set_watchdog(max(left, 0.001), self._on_deadline)
        elif left is not None:
            self.grant_grace()

    def grant_grace(self) -> None:
        """Start or restart the grace period of an operation that has been interrupted."""
        self._set_watchdog(GRACE_SECONDS, self._cancel)

    def cancel_when_killed(self) -> None:
        """Let every `kill` start the grace period, since the operation waits for other servers."""
        self._cancels_when_killed = True

    def _cancel(self) -> None:
        if self._killed is None and self.remaining_seconds() != 0:
            self._on_deadline()  # the deadline has changed
        elif self.task is not None:
            self.kill(_time_limit_error())
            self._is_canceling = True
            self.task.cancel()
            self.grant_grace()  # its cleanup may wait for the same server

    def cause_of(self, canceled: asyncio.CancelledError) -> MongoError:
        """Return the error for which the watchdog canceled the task, or else raise `canceled`."""
        if not self._is_canceling or (self.connection is not None and self.connection.closed):
            try:
                raise canceled
            finally:
                del canceled  # avoid a reference cycle through the exception's traceback
        assert self.task is not None
        assert self._killed is not None
        self._is_canceling = False
        self.task.uncancel()
        return self._killed.copy()

    def release_task(self) -> None:
        """Stop the watchdog, because the task goes on to other work."""
        self.task = None
        if self._watchdog is not None:
            self._watchdog.cancel()
            self._watchdog = None

    def kill(self, error: MongoError | None = None) -> None:
        """Make the next `check` raise `error`, by default Interrupted (11601)."""
        if self._killed is None:
            self._killed = error or MongoError(Code.INTERRUPTED, "operation was interrupted")
            if self.on_kill is not None:
                self.on_kill()
            if self._cancels_when_killed:
                self.grant_grace()

    def check(self) -> None:
        """Raise if the operation was killed, exceeded its deadline, or lost its client."""
        if self._killed is not None:
            raise self._killed.copy()
        if self.deadline is not None and self._clock.monotonic() >= self.deadline:
            raise _time_limit_error()
        if self.connection is not None and self.connection.closed:
            raise MongoError(Code.CLIENT_DISCONNECT, "operation was interrupted")

    def on_steps(self, steps: int) -> None:
        """Account for loop steps within one expression evaluation; see `psdb_query.steps`.

        Raises the errors of `check`, and Interrupted (11601) if the event loop is blocked for more
        than `STEPS_MAX` steps. 0 steps report a pause; see `psdb_base.scheduling.pausing`.
        """
        if not steps:
            self.yields += 1
            self._steps, self.has_paused = 0, True
        self._steps += steps
        if self._steps > STEPS_MAX and not self.off_loop:
            self.kill(
                MongoError(
                    Code.INTERRUPTED,
                    "operation was interrupted: an expression took too many steps in a place where "
                    "others have to wait for it",
                )
            )
        try:
            self.check()
        except MongoError:
            self._was_cut_short = True
            raise

    def verify_acquisition(self) -> None:
        """Raise if a change of placement may have hidden documents from what it has read."""
        if self.acquisition is not None:
            self.acquisition.verify(self)

    def check_complete(self) -> None:
        """Raise the interruption again if `on_steps` has raised one.

        Code that falls back on any error may have caught it, and continued with a wrong result.
        That result must be neither stored nor returned.
        """
        if self._was_cut_short:
            self.check()

    async def yield_point(self, documents: int | None = None, *, holds_batch: bool = False) -> None:
        """Like `pausing.yield_point`, but raise the errors of `check` after a yield."""
        if await yield_point(documents, holds_batch=holds_batch):
            self.yields += 1
            self._steps = 0
            self.check()

    async def watch[T](self, done: asyncio.Future[T]) -> T:
        """Wait for a future, periodically calling `check`. An interruption does not cancel it."""
        try:
            while True:
                left = self.remaining_seconds()
                interval = _CHECK_SECONDS if left is None else min(_CHECK_SECONDS, max(left, 0.001))
                try:
                    # Not `asyncio.wait_for`: its frame would keep a reference to the future.
                    async with asyncio.timeout(interval):
                        return await shield(done)
                except TimeoutError:
                    if done.done():
                        return done.result()
                    self.check()
        finally:
            if not done.done():
                done.add_done_callback(retrieve_error)
            del done  # avoid a reference cycle through the exception's traceback

    async def wait[T](self, work: Awaitable[T]) -> T:
        """Await `work` in a task of its own, which is canceled if the operation is interrupted."""
        task = asyncio.ensure_future(work)
        try:
            return await self.watch(task)
        except BaseException:
            if not task.done():
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
            raise
        finally:
            del task  # avoid a reference cycle through the exception's traceback

    async def idle[T](self, waiting: Awaitable[T]) -> T:
        """Wait for new data on behalf of an `awaitData` cursor."""
        started = self._clock.monotonic()
        try:
            return await waiting
        finally:
            self.idle_seconds += self._clock.monotonic() - started

    def ran(self, execution: ExecutionT) -> None:
        """Make `execution` the current plan, keeping the statistics of the previous one."""
        earlier = self.execution
        if earlier is not None and earlier is not execution:
            self.add_examined(*earlier.examined())
        self.execution = execution

    def resume(self, execution: ExecutionT) -> None:
        """Continue a cursor's plan, without the work that earlier operations have reported."""
        self.ran(execution)
        keys, docs = execution.examined()
        self.add_examined(-keys, -docs)

    def add_examined(self, keys: int, docs: int) -> None:
        """Count keys and documents that were examined outside the current plan."""
        self._keys += keys
        self._docs += docs

    def looked_up(self, *, found: bool) -> None:
        """Count a lookup by `_id` that needed no plan."""
        self.by_id = True
        self._keys += found
        self._docs += found

    def examined(self) -> tuple[int, int]:
        """Return the numbers of keys and documents examined by all its plans."""
        if self.execution is None:
            return self._keys, self._docs
        keys, docs = self.execution.examined()
        return self._keys + keys, self._docs + docs

    def remaining_seconds(self) -> float | None:
        """Return the seconds until the deadline, at least 0, or None without a deadline."""
        if self.deadline is None:
            return None
        return max(0.0, self.deadline - self._clock.monotonic())

    def elapsed_seconds(self) -> float:
        return self._clock.monotonic() - self.started

    def elapsed_ms(self) -> int:
        return int((self._clock.monotonic() - self.started) * 1000)

    def shown_command(self) -> Document:
        """Return the command as the client spelled it, without secrets."""
        shown = without_secrets(self.command)
        if self.spelling and self.name in shown:
            return {self.spelling: shown.pop(self.name)} | shown
        return shown

    def describe(self, host: str) -> Document:
        """Return the operation's `currentOp` entry."""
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
            "op": declared(self.name).op,
            "ns": self.ns,
            "redacted": False,
            "command": self.shown_command(),
            "numYields": self.yields,
            "waitingForLock": self.waiting,
            "locks": {},
            "lockStats": {},
            "waitingForFlowControl": False,
            "flowControlStats": {},
        }
        if self.lsid is not None:
            row["lsid"] = self.lsid.reported
        if self.write_conflicts:
            row["writeConflicts"] = Int64(self.write_conflicts)
        if self.progress is not None:
            row["msg"] = self.progress["msg"]
            row["progress"] = {name: self.progress[name] for name in ("done", "total")}
        if self._killed is not None:
            row["killPending"] = True
        if self.report is not None:
            row |= self.report()
        return row


def _time_limit_error() -> MongoError:
    return MongoError(Code.MAX_TIME_MS_EXPIRED, "operation exceeded time limit")


def _iso(now_ms: int) -> str:
    moment = datetime.fromtimestamp(now_ms / 1000, UTC)
    return moment.isoformat(timespec="milliseconds")


class Operations:
    """The registry of a node's running operations.

    Attributes:
        counters: Operation counters since startup.
    """

    def __init__(self, clock: Clock, optimizations: Optimizations) -> None:
        self._optimizations = optimizations
        self._clock = clock
        self._next = 0
        self.running: dict[int, Operation] = {}
        self.counters = Counters()

    def begin(self, connection: Connection | None, name: str, db: str) -> Operation:
        """Count and register an operation. The caller must call `end`."""
        if connection is not None:
            self.counters.started(name)
        return self.show(connection, name, db)

    def show(self, connection: Connection | None, name: str, db: str) -> Operation:
        """Register an operation without counting it."""
        self._next += 1
        op = Operation(self._next, self._clock, connection, name, db)
        op.optimizations = self._optimizations
        self.running[self._next] = op
        return op

    def end(self, op: Operation, micros: int | None = None) -> None:
        """Unregister a finished operation and account for its duration.

        Its large fields are cleared, because timers and tasks that it started keep it alive through
        their context.
        """
        self.running.pop(op.opid, None)
        op.release_task()
        if op.connection is not None:
            if micros is None:
                micros = int((self._clock.monotonic() - op.started) * 1_000_000)
            self.counters.finished(op.name, micros)
        op.command, op.execution, op.statements, op.report = _NO_COMMAND, None, (), None
        op.lookup = op.query_context = op.writes_user_data = None

    def kill(self, opid: int) -> bool:
        """Kill an operation by id, and return whether it exists."""
        op = self.running.get(opid)
        if op is None:
            return False
        self._interrupt(op)
        return True

    def _interrupt(self, op: Operation) -> None:
        op.kill()
        op.grant_grace()

    def kill_all(self, error: MongoError) -> None:
        """Make every running operation fail with this error at its next yield point."""
        for op in list(self.running.values()):
            op.kill(error)

    def kill_session(self, lsid: SessionId) -> None:
        """Kill every operation of a session."""
        for op in list(self.running.values()):
            if op.lsid == lsid:
                self._interrupt(op)

    def describe(self, host: str, *, skip: Operation | None = None) -> list[Document]:
        """Return the `currentOp` entries, oldest first."""
        return [op.describe(host) for op in self.running.values() if op is not skip]


def shutting_down(extra: Document | None = None) -> MongoError:
    """Return a ShutdownInProgress (91) error, with `extra` as additional reply fields."""
    return MongoError(
        Code.SHUTDOWN_IN_PROGRESS, "The server is in quiesce mode and will shut down", extra=extra
    )
