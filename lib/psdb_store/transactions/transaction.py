"""A multi-document transaction on one member, with snapshot isolation.

A transaction reads from a read view and stages its writes; other operations see only its write
intents. The commit applies the staged writes in order, in one event loop iteration and one write
unit, so they form a single log entry that can be undone like any other. Conflicts are detected when
a write is staged and the intents prevent later ones, so the commit itself cannot conflict. A
large commit first computes its `ChangeSet` in slices (`compute_commit`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from itertools import repeat
from typing import Any, Final, Self

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import LARGE_BYTES, hosted, pausable, uninterrupted
from psdb_base.scheduling.scheduler import Release, awaited
from psdb_store.log.commands import LoggedCommand
from psdb_store.log.entry import SessionPart
from psdb_store.log.log_writer import LogWriter
from psdb_store.records.change_set import ATTEMPTS_MAX, ChangeSet
from psdb_store.records.changes import key_fields
from psdb_store.records.collection import Collection
from psdb_store.records.read_view import ReadView
from psdb_store.records.record import Record
from psdb_store.records.rows import Rows, RowWriter
from psdb_store.records.stubs import IntermediateVersions, indexes_of_stubs
from psdb_store.state_machine import StateMachine
from psdb_store.transactions.created_collections import CollectionCreator, namespace_conflict
from psdb_store.transactions.prepared import OUTCOME, PreparedTransaction, Writes, writes_of
from psdb_store.transactions.prepared_versions import PreparedVersions
from psdb_store.transactions.quota import StagingQuota
from psdb_store.transactions.staged import FIRST_TEMPORARY_RID, StagedCollection
from psdb_store.transactions.write_intents import write_conflict
from psdb_store.write_unit import WriteUnit, check_writable
from psdb_world.collector import release_later

_SMALL_STEPS: Final = 500
_DECODED_BYTES_MAX: Final = 64 * 1024
"""The BSON whose decoded documents are kept for the commit. They take much more memory."""
_BATCH_SPEEDUP: Final = 4
"""A batch is committed about this much faster than as many single writes."""


class Claim(Struct):
    """A large write that has been checked and holds its intents, but is not staged yet.

    Attributes:
        id_key, entries: The arguments of `StagedCollection.stage`.
        version: The `Transaction.version_of` its collection at the start.
    """

    transaction: Transaction
    rows: Rows
    id_key: bytes
    entries: dict[str, Any]
    version: object

    @property
    def is_current(self) -> bool:
        return self.version == self.transaction.version_of(self.rows.collection)


class Transaction(RowWriter):
    """A transaction's snapshot and staged writes. Created by `OpenTransactions.begin`.

    Attributes:
        view: The read view of its snapshot.
        reads_at_time: Whether the snapshot's time was given, as for read concern `snapshot`.
        ended: Opens when it commits, aborts or is prepared.
        is_open: Whether it is still active.
        is_prepared: Always false. Preparing ends this object and sets `prepared`.
        is_committed: Whether it ended by committing.
        prepared: The prepared transaction that replaced it, if any.
        overtaken: The stalled prepared transactions that its first statement has not waited for,
            each with its versions by namespace.
        on_end: Called when it ends for any reason.
        quota: Limits its staged documents, if it is a client's transaction.
        steps: The staged writes, in order.
        has_large_steps: Whether it has staged a large document.
        made: The collections that it created, by namespace.
        undo_mark: If it belongs to an undo, the mark for the entry that commits or prepares it.
        time: Always None: unlike a snapshot read, it adds no `atClusterTime` to replies.
    """

    undo_mark = ""
    time = None
    is_prepared = False

    def __init__(
        self,
        writer: LogWriter,
        state: StateMachine,
        creator: CollectionCreator,
        view: ReadView,
        check_use: Callable[[Collection], None],
        on_end: Callable[[Transaction], None],
    ) -> None:
        self._writer, self._shared_state, self._creator = writer, state, creator
        self._check_use, self._on_end = check_use, on_end
        self.view = view
        self.reads_at_time = False
        self.quota: StagingQuota | None = None
        self.ended = Release()
        self.is_open = True
        self.is_committed = False
        self.prepared: PreparedTransaction | None = None
        self.overtaken: dict[PreparedTransaction, dict[str, PreparedVersions]] = {}
        self.on_end: Callable[[], None] = _noop
        self.steps: list[Rows] = []
        self._times: list[int] = []  # when each row was staged
        self.made: dict[str, Collection] = {}
        self._states: dict[Collection, StagedCollection] = {}
        self._next_rid = FIRST_TEMPORARY_RID
        self.has_large_steps = False
        self._decoded_bytes = 0
        # The cost of the commit, as that of so many single writes with so many bytes.
        self._commit_writes, self._commit_bytes = 0.0, 0
        self._computed: Writes | None = None
        self._intermediate, self._settled = IntermediateVersions(), 0
        self._stubbed: dict[Collection, object] = {}  # the `_needed_keys` that its stubs have

    def may_commit_by(self, _at: int, /) -> bool:
        """Return False: its commit is later than every existing snapshot."""
        return False

    def check(self) -> None:
        """Raise NoSuchTransaction (251) if it has ended, which can happen at any `await`."""
        if not self.is_open:
            raise MongoError(Code.NO_SUCH_TRANSACTION, "Transaction has been aborted.")

    def state(self, c: Collection) -> StagedCollection:
        """Return a collection as the transaction sees it."""
        state = self._states.get(c)
        if state is None:
            self.check()
            self._check_use(c)
            state = self._states[c] = StagedCollection(c, self)
        return state

    def pin(self) -> None:
        """Do nothing when a cursor opens: cursors do not outlive the transaction."""

    def unpin(self) -> None:
        """Do nothing when a cursor closes; see `pin`."""

    @property
    def touched(self) -> Mapping[Collection, StagedCollection]:
        """The collections that it has read or written."""
        return self._states

    def make(self, db: str, name: str, options: Document) -> Collection:
        """Create a collection that becomes visible to others at the commit."""
        self.check()
        c = self.made[f"{db}.{name}"] = self._creator.make(db, name, options)
        self._states[c] = StagedCollection(c, self)
        return c

    def add_index(self, c: Collection, spec: Document) -> None:
        """Add an index to a collection that this transaction created and that is still empty."""
        self._creator.add_index(c, spec)

    # -- staging ---------------------------------------------------------------------------------

    def write(self, rows: Rows) -> list[Record]:
        """Stage rows; see `RowWriter.write`."""
        state, news = self._begin(rows)
        docs = rows.docs if rows.fields is None else ()
        for at, rid in enumerate(rows.rids):
            try:
                id_key = state.claim(rows, at)
            except MongoError:
                self._undo(rows, at)
                raise
            state.stage(rid, news[at] if news else None, docs[at] if docs else None, id_key)
        self._add(rows)
        return news

    @pausable
    def claim(self, rows: Rows) -> Claim:
        """Do the work of `write` for one large row, with pause points. `apply` then stages it."""
        version = self.version_of(rows.collection)
        state, news = self._begin(rows)
        id_key = state.claim(rows, 0)
        doc = rows.docs[0] if news and rows.fields is None else None
        entries = state.entries_after(rows.rids[0], news[0] if news else None, doc)
        return Claim(self, rows, id_key, entries, version)

    def version_of(self, c: Collection) -> object:
        """Return a value that changes with the staged writes and a collection's definition."""
        return len(self.steps), c.secondary, c.options

    def apply(self, claim: Claim) -> None:
        """Stage a large write, whose claim must be current."""
        rows, state = claim.rows, self.writable(claim.rows.collection)
        new = next(iter(rows.records(self.view.at)), None)
        state.stage(rows.rids[0], new, None, claim.id_key, claim.entries)
        self._add(rows)
        self.has_large_steps = True

    @pausable
    def _begin(self, rows: Rows) -> tuple[StagedCollection, list[Record]]:
        """Return the state to which rows are written, and their new records."""
        state = self.writable(rows.collection)
        if self.quota is not None:
            self.quota.check(self)
        if not rows.olds:
            rows.rids = list(range(self._next_rid, self._next_rid + len(rows.raws)))
        elif (data := rows.collection.data) is not None:
            data.cached_file.verify_lines(rows.olds)
        if rows.raws and rows.fields is not None:
            rows.decode(key_fields(rows.collection.secondary, rows))
        return state, rows.records(self.view.at)

    def _add(self, rows: Rows) -> None:
        """Append a step whose writes have been staged."""
        # The timestamp orders staged writes within and across shards.
        self._writer.clock.advance(at := self._writer.clock.next())
        count = len(rows.rids)
        size = sum(map(len, rows.raws or [old.raw for old in rows.olds]))
        if self.quota is not None and rows.raws:
            self.quota.add(self, size)
        speedup = _BATCH_SPEEDUP if count > 1 or rows.fields is not None else 1
        self._commit_writes += count / speedup
        self._commit_bytes += size if size >= LARGE_BYTES else size // speedup
        if self._decoded_bytes + size < _DECODED_BYTES_MAX:
            self._decoded_bytes += size
        else:
            rows.forget_documents()
        if not rows.olds:
            self._next_rid += count
        self.steps.append(rows)
        self._times += repeat(at, count)

    def _settle(self) -> None:
        """Free the staged versions that the latest steps superseded, which prevents their undo."""
        steps, first, self._settled = self.steps, self._settled, len(self.steps)
        for at in range(first, len(steps)):
            step, c = steps[at], steps[at].collection
            if (keys := self._needed_keys(c)) is None:
                continue
            # The statement that has written the step still reads its lists.
            steps[at] = replace(step, olds=step.olds[:], raws=step.raws[:], plain=step.plain[:])
            freed = self._intermediate.add(steps[at], self._writer.shard_key(c))
            if steps[at].olds != step.olds:
                self._stubbed.setdefault(c, keys)
                if self.quota is not None:
                    self.quota.add(self, -freed)

    def _needed_keys(self, c: Collection) -> object:
        """Return the keys that a commit takes from an old version, or None if it logs it whole."""
        if c.keeps_pre_images:
            return None
        pattern = self._writer.shard_key(c)
        return () if pattern is None else pattern.names, indexes_of_stubs(c.secondary)

    def savepoint(self) -> int:
        """Return a savepoint for `rollback_to`. It lasts until the next one, or `__exit__`."""
        self._settle()
        return len(self.steps)

    def rollback_to(self, mark: int) -> None:
        """Undo the writes that were staged since a savepoint."""
        while len(self.steps) > mark:
            rows = self.steps.pop()
            if self.quota is not None:
                self.quota.add(self, -sum(map(len, rows.raws)))
            del self._times[-len(rows.rids) :]
            self._undo(rows, len(rows.rids))

    def _undo(self, rows: Rows, done: int) -> None:
        """Undo the first writes of the latest step."""
        undo = StagedCollection.restore if rows.olds else StagedCollection.withdraw
        for record in reversed((rows.olds or rows.records(0))[:done]):
            undo(self._states[rows.collection], record)

    def has_written(self, _record: Record) -> bool:
        """Return False: unlike a write unit, it may write a record any number of times."""
        return False

    def writable(self, c: Collection) -> StagedCollection:
        """Return a collection's state for a write. Raises like `check_writable`."""
        self.check_writable(c)
        return self.state(c)

    def check_writable(self, c: Collection) -> None:
        """Raise unless the collection's kind and catalog history allow writes to it."""
        self.check()
        if c.is_capped or c.is_timeseries:
            kind = "a capped collection" if c.is_capped else "a time-series collection"
            raise MongoError(
                Code.OPERATION_NOT_SUPPORTED_IN_TRANSACTION,
                f"Collection '{c.ns}' is {kind}. Writes in transactions are not allowed on "
                f"{kind.removeprefix('a ')}s.",
            )
        if c.changed_at > self.view.at or c.dropped:
            raise MongoError(
                Code.WRITE_CONFLICT,
                f"Caused by :: Unable to write to collection '{c.ns}' due to catalog changes; "
                "please retry the operation :: Please retry your operation or multi-document "
                "transaction.",
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._settle()

    # -- commit, prepare and abort ---------------------------------------------------------------

    async def commit_with_collections(self, by: str, lsid: SessionId, txn_number: int) -> int:
        """Commit a transaction that created collections, as a single log entry."""
        await self._compute_writes()
        async with self._creator.catalog_lock:
            self.check()
            try:
                self._check_names()
                with self._marked():
                    index = self._writer.append_commit(lsid, txn_number, self._writes(), by)
                self.is_committed = True
                return index
            finally:
                self.end()

    @property
    def is_large(self) -> bool:
        """Whether `commit` would block other requests noticeably without `compute_commit`."""
        return self._commit_writes > _SMALL_STEPS or self._commit_bytes >= LARGE_BYTES

    @pausable
    async def compute_commit(self) -> ChangeSet | None:
        """Do most of the work of `commit` in slices. Return None if the catalog keeps changing."""
        for _ in range(ATTEMPTS_MAX):
            with awaited(self.ended.has_waiters):
                changes = ChangeSet(self._writer, is_large=True).compute(self._final_rows())
            if changes.is_current:
                return changes
            release_later([changes])
        return None

    @pausable
    def _final_rows(self) -> Iterator[Rows]:
        """Yield copies of the steps, with the record ids that `Changes` gives to the inserts."""
        if any(self._needed_keys(c) != keys for c, keys in self._stubbed.items()):
            raise write_conflict()
        self._settled = len(self.steps)  # no version may become a stub during a pause
        final: dict[int, int] = {}
        for step in self.steps:
            self.check()
            rids = list(map(final.get, step.rids, step.rids)) if final else step.rids
            yield (rows := replace(step, rids=rids))
            if not step.olds:
                final.update(zip(step.rids, rows.rids, strict=True))

    def _changes(self, computed: ChangeSet | None) -> ChangeSet:
        """Return the changes of the commit, which are computed now unless those are current."""
        self._release()
        if computed is not None and computed.is_current:
            if len(computed.effects) == len(self._times):  # no write was staged during a pause
                return computed
        return uninterrupted(lambda: ChangeSet(self._writer).compute(self._final_rows()))

    def commit(
        self, by: str, lsid: SessionId, txn_number: int, computed: ChangeSet | None = None
    ) -> int:
        """Apply the staged writes as one log entry; return the log index to wait for.

        The transaction ends whether or not this succeeds. A read-only transaction logs nothing.
        """
        self.check()
        try:
            index = self._writer.end
            if self.steps:
                at = self._writer.transaction_time(len(self._times))
                with self._marked(), WriteUnit(self._writer, by, at=at) as unit:
                    unit.apply(self._changes(computed))
                    unit.statement(OUTCOME, {"committed": True})
                    index = unit.commit(lsid=lsid, txn_number=txn_number)
            self.is_committed = True
            return index
        finally:
            if computed is not None:
                release_later([computed])
            self.end()

    async def prepare(self, by: str, lsid: SessionId, txn_number: int) -> PreparedTransaction:
        """Prepare the transaction, taking the catalog lock first if it created collections."""
        await self._compute_writes()
        async with self._creator.catalog_lock if self.made else nullcontext():
            return self.prepare_now(by, lsid, txn_number)

    def prepare_now(self, by: str, lsid: SessionId, txn_number: int) -> PreparedTransaction:
        """Log the staged writes in a `prepare` entry, leaving the outcome to the coordinator.

        This object ends whether or not that succeeds.
        """
        self.check()
        try:
            self._check_names()
            writes = self._writes()
            session = SessionPart(lsid, txn_number, [])
            with self._marked():
                self.prepared = self._writer.append_prepare(session, writes, by)
            return self.prepared
        finally:
            self.end()

    def _marked(self) -> AbstractContextManager[object]:
        return LoggedCommand(undo_mark=self.undo_mark) if self.undo_mark else nullcontext()

    def _check_names(self) -> None:
        """Raise WriteConflict (112) if a created namespace was also created concurrently."""
        state = self._shared_state
        for c in self.made.values():
            known = c.name in state.catalog.by_name.get(c.db, ())
            if known or state.prepared.undecided(c.ns) is not None:
                raise namespace_conflict(c)

    async def _compute_writes(self) -> None:
        """Do most of the work of `_writes` in slices, if the transaction is large."""

        @pausable
        async def compute() -> None:
            if (changes := await self.compute_commit()) is not None:
                self.check()
                times = self._times[: len(changes.effects)]
                self._computed = writes_of(self.made.values(), changes, times)
                self.check()

        if self.is_large:
            await hosted(compute())

    def _writes(self) -> Writes:
        """Return the writes to log, leaving the records unchanged."""
        known = self._computed
        changes = self._changes(None if known is None else known.changes)
        for part in changes:
            check_writable(part.collection)
        if known is not None and changes is known.changes:
            return known
        return writes_of(self.made.values(), changes, self._times)

    def _release(self) -> None:
        for state in self._states.values():
            state.release()

    def end(self) -> None:
        """Release the write intents and the view, and discard any uncommitted writes."""
        if not self.is_open:
            return
        self.is_open = False
        self._release()
        # Free the staged data: the session refers to this object until its next transaction.
        if self._commit_writes > _SMALL_STEPS or self.has_large_steps:
            release_later([self._states, self.steps, self._computed, self._intermediate])
        self._states, self.steps, self.made = {}, [], {}
        self._times, self._computed, self.overtaken = [], None, {}
        self._intermediate, self._stubbed = IntermediateVersions(), {}
        if self.quota is not None:
            self.quota.release(self)
            self.quota = None
        self.view.close()
        self._on_end(self)
        self.ended.set()
        on_end, self.on_end = self.on_end, _noop
        on_end()


def _noop() -> None:
    """Default callback."""
