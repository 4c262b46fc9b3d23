"""Recoverable coordinators: persistent state machines for operations that span servers.

Moving a chunk, or sharding or dropping a collection, takes steps on several servers, and any server
may fail between two steps. The driving server (a shard or the config server) therefore keeps a
state document in its own log. A `Kind` declares an operation's phases in order, each with a
function that runs it and optionally one that undoes a failed attempt.

Every coordinator has these properties:

- **Write-ahead state.** The document is committed before another server is contacted, and each
  phase before its first step. A new primary thus knows of every message that may have been sent.
- **Idempotent phases.** A phase may restart after an error, a crash or a failover. Each step either
  detects that it is done or produces the same result again.
- **Atomic transitions.** If a phase ends with a local effect, the effect and the next phase are one
  log entry (`Coordinator.end_phase`). The final entry removes the document.
- **Fencing.** A decision that two servers must agree on has an id, and the config servers decide
  each id exactly once (`config.migrationOutcomes`). A participant that loses contact writes an
  abort record, the fence. If the commit came first, the write returns that outcome. Each attempt
  has its own id, and at most one attempt commits.
- **Recovery.** A new primary resumes every stored document before it serves requests. An
  interrupted attempt counts as failed: `Phase.undo` cleans up, and the phase restarts if it has
  attempts left.
- **Retries.** A phase without an attempt limit is retried until it succeeds. In other phases, a
  non-retryable error aborts the operation: it is undone, the document is removed, and the caller
  receives the error.
- **Independence from clients.** The operation continues after a disconnect, `maxTimeMS` or
  `killOp`. An identical request (`_id` and all fields) joins it. If a shard may be unreachable for
  long, a client waits for 20 seconds without progress and then receives an error saying that work
  remains.
- **No late destruction.** A client may write again as soon as it has an answer, even an error. An
  operation that destroys documents (`Kind.destroys`) therefore either holds back their writes by
  then, or is abandoned without effect.
- **Leadership.** Coordinators stop when the primary's term ends. Waiting clients receive
  InterruptedDueToReplStateChange (11602), so drivers and routers retry on the next primary, which
  continues the operation.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from math import inf
from typing import Any, Final
from weakref import WeakValueDictionary

from bson.binary import Binary
from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_server.dispatch.operations import Operation, Operations
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.core.storage import Storage
from psdb_world.background import BackgroundTasks
from psdb_world.futures import shield
from psdb_world.log import Logger
from psdb_world.ports import World

_PAUSE_SECONDS: Final = 0.2
_CONFLICT_WAIT_SECONDS: Final = 5.0
"""How long to wait for an operation with the same `_id` that is itself waiting for a shard."""

Step = Callable[[Any], Awaitable[None]]


class Phase(Struct, frozen=True):
    """One phase of a coordinator.

    Attributes:
        name: The value of the state document's `phase` field.
        run: Runs the phase. It may call `end_phase` itself to commit its effect atomically.
        undo: Cleans up after a failed or interrupted attempt, and is retried until it succeeds. It
            may end the phase if it finds that the attempt took effect.
        attempts: The maximum number of attempts, or None to retry until the phase succeeds.
    """

    name: str
    run: Step
    undo: Step | None = None
    attempts: int | None = None


class AttemptAbortedError(MongoError):
    """A participant abandoned this attempt, because it timed out or failed over."""

    def __init__(self) -> None:
        super().__init__(
            Code.CONFLICTING_OPERATION_IN_PROGRESS, "the operation timed out and was aborted"
        )


class Coordinator[ContextT]:
    """One running multi-phase operation.

    Attributes:
        context: The components that the phases use.
        document: The state document as of the start of the current phase.
        is_new: The operation started on this primary and was not resumed from an earlier one.
        answer: The reply for waiting clients. By default it is set to `result` at the end.
        result: The outcome of the operation.
        op: The entry for `currentOp` and `killOp`.
        clients: The number of commands that are waiting for the answer.
        advanced_at: The monotonic time of its latest progress.
        task: The task that runs it.
        is_abandoned: Whether it was canceled before it began.
    """

    def __init__(
        self,
        service: PrimaryOnlyService,
        context: ContextT,
        kind: Kind,
        document: Document,
        *,
        is_new: bool,
    ) -> None:
        self.service = service
        self.context = context
        self.kind = kind
        self.document = document if "op" in document else {"op": kind.name, **document}
        self.is_new = is_new
        self._key = order.key(document["_id"])
        self.result: Document = {}
        self.answer: asyncio.Future[Document] = asyncio.get_running_loop().create_future()
        self.op: Operation = service.operations.begin(None, kind.title, self.ns.partition(".")[0])
        self.op.ns, self.op.report = self.ns, self.describe
        self.clients = 0
        self.advanced_at = -inf
        self.task: asyncio.Task[None] | None = None
        self.is_abandoned = False
        self._held: list[asyncio.Lock] = []

    @property
    def ns(self) -> str:
        """The collection or database that the operation changes."""
        return str(self.document.get("ns", self.document["_id"]))

    @property
    def is_preparing(self) -> bool:
        """Whether it has yet to write its state document."""
        return self.is_new and "phase" not in self.document

    @property
    def has_begun(self) -> bool:
        """Whether the stored state document is its own, and not that of another operation."""
        return not self.is_preparing and self.stored() is not None

    # -- state document --------------------------------------------------------------------------

    def stored(self) -> Document | None:
        """Return the stored state document, or None before the start and after the end."""
        collection = self.service.storage.engine.collection("config", self.kind.collection)
        record = None if collection is None else collection.by_id(self._key)
        return None if record is None else record.document()

    async def write(self, **fields: Any) -> None:
        """Update fields of the state document and wait for the commit."""
        await self._ready()
        self.document = {**self.document, **fields}
        self._write([(self.kind.collection, self.document)], [])
        await self.settled()

    async def new_attempt(self, **fields: Any) -> Binary:
        """Return a new attempt id, which is committed before any other server can see it."""
        identifier = Binary(self.service.world.random.uuid(), 4)
        await self.write(attempt=identifier, **fields)
        return identifier

    def begin_with(
        self,
        changes: Iterable[tuple[str, Document]] = (),
        removed: Iterable[tuple[str, Any]] = (),
        **fields: Any,
    ) -> None:
        """Write the initial state document and an effect as one log entry (see `end_phase`)."""
        self.document = {**self.document, "phase": self.kind.phases[0].name, **fields}
        self._write([*changes, (self.kind.collection, self.document)], removed)
        self.note_progress()

    def end_phase(
        self,
        changes: Iterable[tuple[str, Document]] = (),
        removed: Iterable[tuple[str, Any]] = (),
        **fields: Any,
    ) -> None:
        """Advance to the next phase and apply an effect in one log entry, without awaiting.

        Args:
            changes: Documents to upsert, each with its collection in `config`.
            removed: The `_id`s to delete, each with its collection.
            fields: Updates to the state document.
        """
        number, own = self.kind.phase(self.document) + 1, self.kind.collection
        if number == len(self.kind.phases):
            self._write(changes, [*removed, (own, self.document["_id"])])
            return
        following = {**self.document, **fields, "phase": self.kind.phases[number].name}
        self._write([*changes, (own, following)], removed)

    async def settled(self) -> None:
        """Wait until all writes so far are committed. Raises if the primary steps down."""
        engine = self.service.storage.engine
        engine.writer.check_writable()
        await engine.committed(engine.log_end)

    async def _ready(self) -> None:

        await self.service.catalog.for_write("config", self.kind.collection)

    def _write(
        self, changes: Iterable[tuple[str, Document]], removed: Iterable[tuple[str, Any]]
    ) -> None:
        engine = self.service.storage.engine
        with engine.unit(unsharded=engine.collection("config", self.kind.collection)) as unit:
            for name, identifier in removed:
                collection = engine.collection("config", name)
                if collection is not None:
                    unit.remove(collection, identifier)
            for name, document in changes:
                collection = engine.collection("config", name)
                assert collection is not None, "the collection is created beforehand"
                unit.put(collection, document)
            unit.commit()

    # -- waiting clients -------------------------------------------------------------------------

    def note_progress(self) -> None:
        """Keep the clients waiting, because the operation is not stalled."""
        self.advanced_at = self.service.world.clock.monotonic()

    def respond(self, answer: Document) -> None:
        """Reply to the waiting clients. The operation itself may continue."""
        if not self.answer.done():
            self.answer.set_result(answer)

    def fail(self, error: Exception) -> None:
        """Report an error to the waiting clients."""
        if not self.answer.done():
            self.answer.set_exception(error)
            self.answer.exception()  # mark it retrieved: there may be no waiter

    # -- running ---------------------------------------------------------------------------------

    async def run(self) -> None:
        """Run the operation from the start, or from the stored phase if it is resumed."""
        try:
            await self._lock()
            if not self.is_new or await self._begin():
                await self._run_phases()
        except MongoError as error:
            self.fail(error)
        except Exception as error:
            self.fail(error)
            raise
        else:
            self.respond(self.result)
        finally:
            self._unlock()
            self.service.forget(self)

    async def _begin(self) -> bool:
        """Write the state document. Return False if there is no work, or a duplicate did it."""
        end = self.service.world.clock.monotonic() + _CONFLICT_WAIT_SECONDS
        while self.stored() is not None:  # it belongs to a coordinator that released its locks
            self._unlock()
            other = self.service.joinable(self.kind, self.document)
            if other is not None:
                self.respond(await shield(other.answer))
                return False
            if self.service.world.clock.monotonic() > end:
                raise MongoError(
                    Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{self.ns} is being changed already"
                )
            await asyncio.sleep(_PAUSE_SECONDS)
            await self._lock()
        if not await self.kind.begin(self):
            return False
        if self.stored() is None:
            await self._ready()
            self.begin_with()
            await self.settled()
        return True

    async def _run_phases(self) -> None:
        failure = None if self.is_new else stepped_down_error()
        while (found := self.stored()) is not None:
            self.document = found
            await self._run_phase(self.kind.phases[self.kind.phase(found)], failure)
            failure = None
            if not self._phase_ended():
                await self._ready()
                self.end_phase()
            await self.settled()

    def _phase_ended(self) -> bool:
        """Return whether the end of the current phase has been written."""
        found = self.stored()
        return found is None or found.get("phase") != self.document.get("phase")

    async def _run_phase(self, phase: Phase, failure: MongoError | None) -> None:
        """Run a phase until it succeeds or has no attempts left.

        `failure` is set if an attempt by an earlier primary was interrupted and must be undone.
        """
        attempts = phase.attempts
        while True:
            if failure is None:
                try:
                    await phase.run(self)
                except MongoError as error:
                    failure = error
                else:
                    return
            if phase.undo is not None and not self._phase_ended():
                await self._retry_until_done(phase.undo)
            if self._phase_ended():
                return
            if attempts is not None:
                attempts -= 1
                if not attempts or not _is_retryable(failure):
                    await self._retry_until_done(Coordinator.finish)
                    raise failure
            await self._pause(failure)
            failure = None

    async def _retry_until_done(self, step: Step) -> None:
        while True:
            try:
                await step(self)
            except MongoError as error:
                await self._pause(error)
            else:
                return

    async def finish(self) -> None:
        """Remove the state document, so that no further phase runs."""
        self._write([], [(self.kind.collection, self.document["_id"])])
        await self.settled()

    async def _pause(self, error: MongoError) -> None:
        self.service.log.warning(
            5656000,
            "Re-executing sharding DDL coordinator",
            coordinator=self.kind.title,
            namespace=self.ns,
            phase=self.document.get("phase"),
            reason=str(error),
        )
        if self.kind.releases_locks:
            self._unlock()
        await asyncio.sleep(_PAUSE_SECONDS)
        if self.kind.releases_locks:
            await self._lock()

    async def _lock(self) -> None:
        for name in self.kind.locks(self.document):
            lock = self.service.lock(name)
            await lock.acquire()
            self._held.append(lock)

    def _unlock(self) -> None:
        while self._held:
            self._held.pop().release()

    def describe(self) -> Document:
        """Return the coordinator's fields for `currentOp`."""
        left = ("_id", "op", "phase", "ns", "attempt", "blocked")
        return {
            "desc": self.kind.title,
            "op": "command",
            "ns": self.ns,
            "command": {key: value for key, value in self.document.items() if key not in left},
            "currentPhase": self.document.get("phase", self.kind.phases[0].name),
        }


async def _always(_change: Coordinator[Any]) -> bool:
    return True


def own_lock(document: Document) -> tuple[str, ...]:
    """The `Kind.locks` of an operation that locks only what its `_id` names."""
    return (document["_id"],)


def database_and_own_lock(document: Document) -> tuple[str, ...]:
    return document["_id"].partition(".")[0], document["_id"]


class Kind(Struct, frozen=True):
    """The declaration of a type of coordinator.

    Attributes:
        name: The `op` field of its state documents.
        title: Its description in `currentOp`.
        collection: The collection in `config` that holds its state documents.
        phases: The phases, in order.
        begin: Checks preconditions with the locks held. Returns False if there is nothing to do.
        locks: The namespaces whose DDL locks the operation holds.
        releases_locks: The locks are released while the operation waits for an unreachable shard.
        late: The error message for a client that has waited too long. If empty, clients keep
            waiting.
        barrier: The kind of write barrier that it raises on shards, if any.
        destroys: It drops documents, so it does not begin after its client has left.
        make: The `Coordinator` class to instantiate.
    """

    name: str
    title: str
    collection: str
    phases: tuple[Phase, ...]
    begin: Callable[[Any], Awaitable[bool]] = _always
    locks: Callable[[Document], tuple[str, ...]] = lambda _document: ()
    releases_locks: bool = False
    late: str = ""
    barrier: str = ""
    destroys: bool = False
    make: type[Coordinator[Any]] = Coordinator

    def phase(self, document: Document) -> int:
        """Return the index of a document's phase. Older single-phase documents have no `phase`."""
        names = [phase.name for phase in self.phases]
        return names.index(document["phase"]) if "phase" in document else 0

    def has(self, document: Document) -> bool:
        """Return whether a state document is of this kind. Some older documents have no `op`."""
        if "op" in document:
            return bool(document["op"] == self.name)
        return any(phase.name == document.get("phase") for phase in self.phases)


def stepped_down_error() -> MongoError:
    """Return the error for clients that are waiting when the primary steps down."""
    return MongoError(
        Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
        "the primary running this operation stepped down; the next primary continues it",
    )


def _is_retryable(error: MongoError) -> bool:
    return isinstance(error, AttemptAbortedError) or error.code in RETRYABLE_CODES


class PrimaryOnlyService:
    """Runs coordinators and background tasks for the duration of one term as primary.

    Attributes:
        running: The active coordinators, oldest first.
    """

    def __init__(
        self,
        storage: Storage,
        catalog: LocalCatalog,
        operations: Operations,
        world: World,
        log: Logger,
        background: BackgroundTasks,
    ) -> None:
        self.storage = storage
        self.catalog = catalog
        self.operations = operations
        self.world = world
        self.log = log
        self._background = background
        self.running: list[Coordinator[Any]] = []
        self._tasks: list[asyncio.Task[Any]] = []
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def lock(self, name: str) -> asyncio.Lock:
        """Return the DDL lock of a collection or database."""
        return self._locks.setdefault(name, asyncio.Lock())

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start a background task that is canceled when this term as primary ends."""
        task = self._background.keep(work)
        self._tasks.append(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        if task in self._tasks:
            self._tasks.remove(task)
        error = None if task.cancelled() else task.exception()
        if isinstance(error, MongoError):
            self.log.warning(7200033, "A primary-only task ended early", error=str(error))

    def end(self) -> None:
        """Cancel all work. The next primary recovers it from the log."""
        for task in self._tasks:
            task.cancel()
        self._tasks = []
        for change in list(self.running):  # a task canceled before it starts runs no cleanup
            self.forget(change)

    def start(
        self, kind: Kind, context: object, document: Document, *, is_new: bool = True
    ) -> Coordinator[Any]:
        """Start a coordinator, or resume one that an earlier primary started."""
        change = kind.make(self, context, kind, document, is_new=is_new)
        self.running.append(change)
        change.task = self.spawn(self._supervise(change))
        return change

    def abandon(self, change: Coordinator[Any]) -> None:
        """Cancel a coordinator, unless it has written its state document."""
        if change.is_preparing and change.task is not None and not change.answer.done():
            change.is_abandoned = True
            change.task.cancel()
            self.forget(change)

    async def _supervise(self, change: Coordinator[Any]) -> None:
        """Run a coordinator. If it crashes, resume it from its state document, as a primary would.

        The successor is created at once, so that it inherits the critical section.
        """
        kind = change.kind
        while True:
            try:
                return await change.run()
            except Exception as error:  # noqa: BLE001 -- reported like that of any background task
                self._background.report(kind.title, error)
            if (document := change.stored()) is None:
                return None
            change = kind.make(self, change.context, kind, document, is_new=False)
            self.running.append(change)
            await self._background.before_restart(kind.title)

    def forget(self, change: Coordinator[Any]) -> None:
        """Unregister a coordinator, and fail any client that is still waiting for it."""
        change.fail(stepped_down_error())
        self.operations.end(change.op)
        if change in self.running:
            self.running.remove(change)

    def joinable(self, kind: Kind, document: Document) -> Coordinator[Any] | None:
        """Return the running coordinator for an identical request, if there is one.

        It can be joined only while its state document exists. After that, another operation may
        already have undone its effect.
        """
        for change in self.running:
            known = {name: change.document.get(name) for name in document}
            if (
                change.kind is kind
                and change.has_begun
                and (bson_codec.encode(known) == bson_codec.encode(document))
            ):
                return change
        return None

    async def execute(self, kind: Kind, context: object, document: Document) -> Document:
        """Start or join a coordinator as a step of another operation, and return its reply."""
        change = self.joinable(kind, document) or self.start(kind, context, document)
        return await shield(change.answer)

    def resume(self, kinds: tuple[Kind, ...], context: object) -> None:
        """Resume a coordinator for every stored state document of these kinds."""
        for name in dict.fromkeys(kind.collection for kind in kinds):
            collection = self.storage.engine.collection("config", name)
            for record in [] if collection is None else collection.scan(None, collection.count):
                document = record.document()
                kind = next(kind for kind in kinds if kind.has(document))
                self.start(kind, context, document, is_new=False)
