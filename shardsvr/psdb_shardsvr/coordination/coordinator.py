"""Changes that are made over several servers: a document with a phase for each, and what runs them.

To move a chunk, to shard or drop a collection takes steps on several servers, and any server may be
lost between two of them. The server that drives such a change (a shard, or the config server, which
is a member too) keeps a document of it in its own log. A kind of change is a row, `Kind`: its
phases in their order, each a function, and what takes back an attempt that failed.

What holds for all of them:

- **Written first.** The document is committed before another server hears of the change, and each
  phase before its first step. So a new primary knows of all that somebody may have been told.
- **A phase may run again**, from its beginning: after an error, a crash, a failover. Each of its
  steps finds out whether it is done, or has the same result once more.
- **One entry.** Where a phase ends with an effect on this server, the effect and the next phase
  are one entry of the log (`Coordinator.end_phase`). The one that ends the change removes the
  document.
- **The fence.** What two servers must agree on has an id, and the config servers decide it once
  for ever (`config.migrationOutcomes`): a commit and a fence exclude each other. Who has lost sight
  of the other side writes the fence, and knows the outcome then. So every attempt has an id of its
  own, and of all attempts one is committed at most.
- **A new primary** takes up every document that it finds, before it serves. An attempt that was
  under way counts as one that failed: `Phase.undo` takes back what it has left, and the phase
  begins again if it has attempts left.
- **What is decided is carried through**: a phase without a limit of attempts is repeated as long as
  it takes. In another one an error that waiting does not mend ends the change: it is undone, the
  document goes, and who asked for the change is told.
- **Who waits** does not matter to the change: it goes on without its client, after `maxTimeMS` and
  `killOp`. Who asks for the same change (`_id` and all fields) joins it. Where a shard may be away
  for long, clients wait for 20 seconds and are told then that the rest is still to be done.
- **Leadership.** What runs here ends with the primary's term. Those who wait are told 11602,
  which drivers and routers send again: to the next primary, which goes on with the change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, Final, Generic, TypeVar
from weakref import WeakValueDictionary

from bson.binary import Binary
from msgspec import Struct

from psdb_base import bson_codec, order
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_server.dispatch.operations import Operation, Operations
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.core.tasks import BackgroundTasks
from psdb_world.log import Logger
from psdb_world.ports import World

ContextT = TypeVar("ContextT")
_PAUSE_SECONDS: Final = 0.2
_OTHERS_SECONDS: Final = 5.0
"""How long a change waits for another one of the same name that waits for a shard itself."""

Step = Callable[[Any], Awaitable[None]]


class Phase(Struct, frozen=True):
    """One phase of a kind of change.

    Attributes:
        name: As the document says it.
        run: Does all of it. It may write its end itself, together with its effect.
        undo: Takes back what an attempt has left that failed or was cut off; it is repeated until
            it works. When it finds the attempt's effect made it may write the phase's end.
        attempts: How many there are; None for a phase that is repeated until it works.

    """

    name: str
    run: Step
    undo: Step | None = None
    attempts: int | None = None


class GivenUpError(MongoError):
    """A shard did not wait for this attempt any longer, or failed over."""

    def __init__(self) -> None:
        super().__init__(
            Code.CONFLICTING_OPERATION_IN_PROGRESS, "the change took too long and was given up"
        )


class Coordinator(Generic[ContextT]):
    """One change under way.

    Attributes:
        service: The service that runs it.
        context: The components that the phases of its kind work with.
        kind: Its kind.
        document: Its document, as it was when the phase under way began.
        is_new: It was begun here, not taken up from an earlier primary.
        answer: What those who wait for it get: by default `result`, at the end.
        result: What the change was.
        op: The operation that it is for `currentOp` and `killOp`.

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
        self._held: list[asyncio.Lock] = []

    @property
    def ns(self) -> str:
        """The collection or database that is changed."""
        return str(self.document.get("ns", self.document["_id"]))

    # -- the document ----------------------------------------------------------------------------

    def stored(self) -> Document | None:
        """Return its document as it is now; None before the beginning and after the end."""
        collection = self.service.storage.engine.collection("config", self.kind.collection)
        record = None if collection is None else collection.by_id(self._key)
        return None if record is None else record.document()

    async def write(self, **fields: Any) -> None:
        """Write the document, with these fields changed, and wait until it is committed."""
        await self._ready()
        self.document = {**self.document, **fields}
        self._write([(self.kind.collection, self.document)], [])
        await self.settled()

    async def new_attempt(self, **fields: Any) -> Binary:
        """Return an id for one more attempt; it is written down before somebody hears of it."""
        identifier = Binary(self.service.world.random.uuid(), 4)
        await self.write(attempt=identifier, **fields)
        return identifier

    def begin_with(
        self,
        changes: Iterable[tuple[str, Document]] = (),
        removed: Iterable[tuple[str, Any]] = (),
        **fields: Any,
    ) -> None:
        """Write the document for the first time, and an effect as the same entry (`end_phase`)."""
        self.document = {**self.document, "phase": self.kind.phases[0].name, **fields}
        self._write([*changes, (self.kind.collection, self.document)], removed)

    def end_phase(
        self,
        changes: Iterable[tuple[str, Document]] = (),
        removed: Iterable[tuple[str, Any]] = (),
        **fields: Any,
    ) -> None:
        """Write the phase's end and its effect as one entry, without an await.

        Args:
            changes: Documents to be put, with their collections in `config`.
            removed: `_id`s to be removed, with their collections.
            fields: What changes in the coordinator's own document.

        """
        number, own = self.kind.phase(self.document) + 1, self.kind.collection
        if number == len(self.kind.phases):
            self._write(changes, [*removed, (own, self.document["_id"])])
            return
        following = {**self.document, **fields, "phase": self.kind.phases[number].name}
        self._write([*changes, (own, following)], removed)

    async def settled(self) -> None:
        """Wait until what was written is committed; raise when the primary steps down."""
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
                assert collection is not None, "it is made ready first"
                unit.put(collection, document)
            unit.commit()

    # -- those who wait --------------------------------------------------------------------------

    def tell(self, answer: Document) -> None:
        """Answer those who wait; the change itself may go on."""
        if not self.answer.done():
            self.answer.set_result(answer)

    def fail(self, error: Exception) -> None:
        """Tell those who wait of an error."""
        if not self.answer.done():
            self.answer.set_exception(error)
            self.answer.exception()  # nobody may be waiting

    # -- running ---------------------------------------------------------------------------------

    async def run(self) -> None:
        """Carry the change out, from its beginning or from where it was taken up."""
        try:
            await self._lock()
            if not self.is_new or await self._begin():
                await self._go_through()
        except MongoError as error:
            self.fail(error)
        except Exception as error:
            self.fail(error)
            raise
        else:
            self.tell(self.result)
        finally:
            self._unlock()
            self.service.forget(self)

    async def _begin(self) -> bool:
        """Write the document, unless there is nothing to do or somebody else does it."""
        end = self.service.world.clock.monotonic() + _OTHERS_SECONDS
        while self.stored() is not None:  # of one that lends its locks
            self._unlock()
            other = self.service.joinable(self.kind, self.document)
            if other is not None:
                self.tell(await asyncio.shield(other.answer))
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

    async def _go_through(self) -> None:
        failure = None if self.is_new else stepped_down_meanwhile()
        while (found := self.stored()) is not None:
            self.document = found
            await self._carry_out(self.kind.phases[self.kind.phase(found)], failure)
            failure = None
            if not self._has_moved_on():
                await self._ready()
                self.end_phase()
            await self.settled()

    def _has_moved_on(self) -> bool:
        """Tell whether the end of the phase under way is written."""
        found = self.stored()
        return found is None or found.get("phase") != self.document.get("phase")

    async def _carry_out(self, phase: Phase, failure: MongoError | None) -> None:
        """Run a phase until it works, or has no attempts left.

        Args:
            phase: The phase.
            failure: Why an attempt before has ended, which was another primary's.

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
            if phase.undo is not None and not self._has_moved_on():
                await self._until_done(phase.undo)
            if self._has_moved_on():
                return
            if attempts is not None:
                attempts -= 1
                if not attempts or not _may_pass(failure):
                    await self._until_done(Coordinator._forget)
                    raise failure
            await self._pause(failure)
            failure = None

    async def _until_done(self, step: Step) -> None:
        while True:
            try:
                await step(self)
            except MongoError as error:
                await self._pause(error)
            else:
                return

    async def _forget(self) -> None:
        """Remove the document of a change that is given up."""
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
        if self.kind.lends_locks:
            self._unlock()
        await asyncio.sleep(_PAUSE_SECONDS)
        if self.kind.lends_locks:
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
        """Return its own fields of a `currentOp` row."""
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


class Kind(Struct, frozen=True):
    """A kind of change.

    Attributes:
        name: The field `op` of its documents.
        title: What `currentOp` calls it.
        collection: Where in `config` its documents are.
        phases: In their order.
        begin: Looks whether there is something to do, with the locks held; False when not.
        locks: The collections and databases that nobody else changes meanwhile.
        lends_locks: Others may have the locks while it waits for a shard that is away.
        late: What a client is told that has waited for long; empty when it goes on waiting.
        make: The class of its changes under way.

    """

    name: str
    title: str
    collection: str
    phases: tuple[Phase, ...]
    begin: Callable[[Any], Awaitable[bool]] = _always
    locks: Callable[[Document], tuple[str, ...]] = lambda _document: ()
    lends_locks: bool = False
    late: str = ""
    make: type[Coordinator[Any]] = Coordinator

    def phase(self, document: Document) -> int:
        """Return the number of a document's phase; earlier releases wrote none where one is all."""
        names = [phase.name for phase in self.phases]
        return names.index(document["phase"]) if "phase" in document else 0

    def has(self, document: Document) -> bool:
        """Tell whether a document is of this kind; earlier releases wrote some without `op`."""
        if "op" in document:
            return bool(document["op"] == self.name)
        return any(phase.name == document.get("phase") for phase in self.phases)


def stepped_down_meanwhile() -> MongoError:
    """Return what those are told who wait for a change when its primary is none any more."""
    return MongoError(
        Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
        "the primary that carried the change out has left office; the next one goes on with it",
    )


def _may_pass(error: MongoError) -> bool:
    return isinstance(error, GivenUpError) or error.code in RETRYABLE_CODES


class PrimaryOnlyService:
    """The work of one member's term as primary.

    Attributes:
        running: The coordinators under way, oldest first.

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
        """Run something in the background that ends with this term as primary."""
        task = self._background.keep(work)
        self._tasks.append(task)
        task.add_done_callback(self._note_end)
        return task

    def _note_end(self, task: asyncio.Task[None]) -> None:
        if task in self._tasks:
            self._tasks.remove(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            say = self.log.warning if isinstance(error, MongoError) else self.log.error
            say(7200010, "Work of a shard's primary has failed", error=repr(error))

    def end(self) -> None:
        """End everything: a later primary recovers it from the log."""
        for task in self._tasks:
            task.cancel()
        self._tasks = []
        for change in list(self.running):  # some have not even begun
            self.forget(change)

    def start(
        self, kind: Kind, context: object, document: Document, *, is_new: bool = True
    ) -> Coordinator[Any]:
        """Begin a change, or go on with one that another primary began."""
        change = kind.make(self, context, kind, document, is_new=is_new)
        self.running.append(change)

        self.spawn(change.run())
        return change

    def forget(self, change: Coordinator[Any]) -> None:
        """Take note that a change has ended here; those who wait still have been told already."""
        change.fail(stepped_down_meanwhile())
        self.operations.end(change.op)
        if change in self.running:
            self.running.remove(change)

    def joinable(self, kind: Kind, document: Document) -> Coordinator[Any] | None:
        """Return the same change where it is under way, with all that was asked for.

        Only as long as its document is there: after that somebody may have undone its effect.
        """
        for change in self.running:
            known = {name: change.document.get(name) for name in document}
            if (
                change.kind is kind
                and change.stored() is not None
                and (bson_codec.encode(known) == bson_codec.encode(document))
            ):
                return change
        return None

    async def carry_out(self, kind: Kind, context: object, document: Document) -> Document:
        """Have a change made as a part of another one; return its answer."""
        change = self.joinable(kind, document) or self.start(kind, context, document)
        return await asyncio.shield(change.answer)

    def resume(self, kinds: tuple[Kind, ...], context: object) -> None:
        """Go on with all changes of these kinds that the log tells of."""
        for name in dict.fromkeys(kind.collection for kind in kinds):
            collection = self.storage.engine.collection("config", name)
            for record in [] if collection is None else collection.scan(None, collection.count):
                document = record.document()
                kind = next(kind for kind in kinds if kind.has(document))
                self.start(kind, context, document, is_new=False)
