"""A multi-document transaction on one member, with snapshot isolation.

A transaction reads from a read view and stages its writes; other operations see only its write
intents. The commit applies the staged writes in order, in one event loop iteration and one write
unit, so they form a single log entry that can be undone like any other. Conflicts are detected when
a write is staged and the intents prevent later ones, so the commit itself cannot conflict. A
large commit first computes its log effects and index entries in slices (`plan_commit`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import nullcontext
from itertools import count, repeat
from typing import Any, Final, Self

from psdb_base.documents.diff import WrittenPathsGetter
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import LARGE_BYTES, hosted, pausable
from psdb_store.latch import Latch
from psdb_store.log.effects import updated_version, whole_version
from psdb_store.log.entry import SessionPart
from psdb_store.log.log_writer import LogWriter
from psdb_store.log.segments import WITH_PREPARED
from psdb_store.records.change_set import NotPlannableError, Version
from psdb_store.records.collection import Collection
from psdb_store.records.read_view import ReadView
from psdb_store.records.record import Record
from psdb_store.state_machine import StateMachine
from psdb_store.transactions.apply import Step, apply_steps, effects_of, plan_steps, writes_of
from psdb_store.transactions.created_collections import CollectionCreator, namespace_conflict
from psdb_store.transactions.prepared import COMMITTED, OUTCOME, PreparedTransaction, Writes
from psdb_store.transactions.staged import FIRST_TEMPORARY_RID, StagedCollection
from psdb_store.transactions.staging_plan import StagingPlan
from psdb_store.write_plan import PLAN_ATTEMPTS_MAX, WritePlan, key_fields
from psdb_store.write_unit import WriteUnit
from psdb_world.collector import release_later

_SMALL_STEPS: Final = 500
_DECODED_BYTES_MAX: Final = 64 * 1024
"""The BSON whose decoded documents are kept for the commit. They take much more memory."""


class Transaction:
    """A transaction's snapshot and staged writes. Created by `OpenTransactions.begin`.

    Attributes:
        view: The read view of its snapshot.
        reads_at_time: Whether the snapshot's time was given, as for read concern `snapshot`.
        ended: Opens when it commits, aborts or is prepared.
        is_open: Whether it is still active.
        is_prepared: Always false. Preparing ends this object and sets `prepared`.
        is_committed: Whether it ended by committing.
        prepared: The prepared transaction that replaced it, if any.
        on_end: Called when it ends for any reason.
        steps: The staged writes, in order.
        has_large_steps: Whether it has staged a large document.
        next_rid: The temporary record id of its next insert.
        made: The collections that it created, by namespace.
        time: Always None: unlike a snapshot read, it adds no `atClusterTime` to replies.
    """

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
        self.ended = Latch()
        self.is_open = True
        self.is_committed = False
        self.prepared: PreparedTransaction | None = None
        self.on_end: Callable[[], None] = _noop
        self.steps: list[Step] = []
        self.made: dict[str, Collection] = {}
        self._in_catalog: dict[Collection, Collection] = {}
        self._states: dict[Collection, StagedCollection] = {}
        self.next_rid = FIRST_TEMPORARY_RID
        self.has_large_steps = False
        self._decoded_bytes = 0
        # The cost of the commit, as that of so many single writes with so many bytes.
        self._commit_writes, self._commit_bytes = 0.0, 0
        self._planned: tuple[WritePlan, Writes] | None = None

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

    # -- the `WriteUnit` interface ---------------------------------------------------------------

    def insert(
        self,
        c: Collection,
        raw: bytes,
        doc: Document | None = None,
        *,
        upsert: bool = False,
        line: bytes | None = None,
    ) -> Record:
        """Stage an insert; see `WriteUnit.insert`."""
        state, doc = self.writable(c), decode(raw) if doc is None else doc
        step = self.insertion(c, raw, doc, line, upsert=upsert)
        (record,) = step.news
        state.insert(record, doc)
        self._add(step, [doc])
        return record

    def insert_all(
        self, c: Collection, raws: list[bytes], docs: list[Document], lines: list[bytes]
    ) -> bool:
        """Stage inserts; see `WriteUnit.insert_all`."""
        news = list(map(Record, count(self.next_rid), raws, repeat(self.view.at)))
        step = Step(c, "insert", news, [], lines)
        return self._add_all(step, docs, StagedCollection.insert, news, docs)

    def update(
        self,
        c: Collection,
        record: Record,
        raw: bytes,
        doc: Document | None = None,
        old_doc: Document | None = None,
        *,
        kind: str = "replacement",
        along: WrittenPathsGetter | None = None,
    ) -> Record:
        """Stage an update; see `WriteUnit.update`."""
        state, doc = self.writable(c), decode(raw) if doc is None else doc
        old = Version.of(record, record.document() if old_doc is None else old_doc)
        step = Step.of_update(c, record, updated_version(raw, doc, old, kind, along), self.view.at)
        state.claim(record.rid, record, doc, old_doc=old.document)
        state.stage(record.rid, step.news[0], doc)
        self._add(step, [doc], [old.document])
        return step.news[0]

    def key_fields(self, c: Collection, changed: frozenset[str] | None = None) -> list[str] | None:
        """Return the collection's `key_fields`."""
        return key_fields(self._writer, c, self._writer.shard_key(c), changed)

    def update_all(
        self,
        c: Collection,
        records: list[Record],
        raws: list[bytes],
        docs: list[Document],
        old_docs: list[Document],
        names: frozenset[str],
        diffs: list[bytes],
    ) -> bool:
        """Stage updates; see `WriteUnit.update_all`."""
        news = list(map(Record, [record.rid for record in records], raws, repeat(self.view.at)))
        step = Step(c, "diff", news, records, diffs, names)
        return self._add_all(step, None, StagedCollection.patch, records, news, docs, old_docs)

    def delete(self, c: Collection, record: Record, by: str = "") -> None:
        """Stage a delete; see `WriteUnit.delete`."""
        del by
        self.writable(c).delete(record)
        self._add(Step(c, "delete", [], [record], []))

    def delete_all(self, c: Collection, records: list[Record]) -> bool:
        """Stage deletes; see `WriteUnit.delete_all`."""
        step = Step(c, "delete", [], records, [])
        return self._add_all(step, None, StagedCollection.delete, records)

    def apply(self, plan: StagingPlan) -> bool:
        """Stage a planned write. Return False, changing nothing, if the plan is stale."""
        if plan.write is None or not plan.is_current:
            return False
        step, id_key, entries = plan.write
        new = next(iter(step.news), None)
        self.writable(step.collection).stage(step.records[0].rid, new, None, id_key, entries)
        self._add(step)
        self.has_large_steps = True
        return True

    def savepoint(self) -> int:
        """Return a savepoint for `rollback_to`."""
        return len(self.steps)

    def rollback_to(self, mark: int) -> None:
        """Undo the writes that were staged since a savepoint."""
        while len(self.steps) > mark:
            step = self.steps.pop()
            self._undo(step, len(step.records))

    # -- staging ---------------------------------------------------------------------------------

    @pausable
    def insertion(
        self, c: Collection, raw: bytes, doc: Document, line: bytes | None, *, upsert: bool
    ) -> Step:
        """Return the step of the next insert, without staging it."""
        new = whole_version(raw, doc, line)
        assert new.line is not None
        record = new.record(self.next_rid, self.view.at)
        return Step(c, "upsert" if upsert else "insert", [record], [], [new.line])

    def _add_all(
        self, step: Step, docs: list[Document] | None, write: Callable[..., None], *columns: Any
    ) -> bool:
        """Stage a batch, calling `write` for each row. If one fails, undo all and return False."""
        done = 0
        try:
            state = self.writable(step.collection)
            for row in zip(*columns, strict=True):
                write(state, *row)
                done += 1
        except MongoError:
            self._undo(step, done)
            return False
        self._add(step, docs)
        return True

    def _add(
        self, step: Step, docs: list[Document] | None = None, old_docs: list[Document] | None = None
    ) -> None:
        """Append a step whose writes have been staged."""
        # The timestamp orders staged writes within and across shards.
        self._writer.clock.advance(at := self._writer.clock.next())
        step.at, records, speedup = at, step.records, step.speedup
        size = sum([len(record.raw) for record in records])
        self._commit_writes += len(records) / speedup
        self._commit_bytes += size // speedup
        if docs is not None and (kept := self._decoded_bytes + size) < _DECODED_BYTES_MAX:
            step.docs, step.old_docs, self._decoded_bytes = docs, old_docs, kept
        if not step.olds:
            self.next_rid += len(records)
        self.steps.append(step)

    def _undo(self, step: Step, done: int) -> None:
        """Undo the first writes of the latest step."""
        undo = StagedCollection.restore if step.olds else StagedCollection.withdraw
        for record in reversed((step.olds or step.news)[:done]):
            undo(self._states[step.collection], record)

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
        pass

    # -- commit, prepare and abort ---------------------------------------------------------------

    async def commit_with_collections(self, by: str, lsid: SessionId, txn_number: int) -> int:
        """Commit a transaction that created collections, as a single log entry.

        If a member of the replica set does not support such entries, each collection is first
        created by an entry of its own.
        """
        if self._writer.entry_format < WITH_PREPARED:
            await self._add_collections_to_catalog()
            return self.commit(by, lsid, txn_number)
        await self._plan_writes()
        async with self._creator.catalog_lock:
            self.check()
            try:
                self._check_names()
                session = SessionPart(lsid, txn_number, COMMITTED, self._writer.clock.tick())
                index = self._writer.append_decision(session, self._writes(by), by)
                self.is_committed = True
                return index
            finally:
                self.end()

    async def _add_collections_to_catalog(self) -> None:
        """Add the created collections to the catalog. Only the commit may follow."""
        try:
            in_catalog = await self._creator.add_to_catalog(list(self.made.values()))
            if not self.is_open:
                await self._creator.rollback(list(in_catalog.values()))
            self.check()
        except BaseException:
            self.end()
            raise
        self._in_catalog = in_catalog

    @property
    def is_large(self) -> bool:
        """Whether `commit` would block other requests noticeably unless it is given a plan."""
        return self._commit_writes > _SMALL_STEPS or self._commit_bytes >= LARGE_BYTES

    @pausable
    async def plan_commit(self) -> WritePlan | None:
        """Do most of the work of `commit` in slices. Return None if the writes prevent that."""
        for _ in range(PLAN_ATTEMPTS_MAX):
            plan = WritePlan(self._writer)
            try:
                plan_steps(plan, self.steps, self.check)
            except NotPlannableError:
                break
            if plan.is_current:
                return plan
            release_later([plan])
        return None

    def commit(
        self, by: str, lsid: SessionId, txn_number: int, plan: WritePlan | None = None
    ) -> int:
        """Apply the staged writes as one log entry; return the log index to wait for.

        The transaction ends whether or not this succeeds. A read-only transaction logs nothing.
        """
        self.check()
        try:
            index = self._writer.end
            if self.steps:
                self._release()
                with WriteUnit(self._writer, by) as unit:
                    if plan is None or not unit.apply(plan, holds_intents=True):
                        apply_steps(unit, self.steps, self._in_catalog)
                    unit.statement(OUTCOME, {"committed": True})
                    index = unit.commit(lsid=lsid, txn_number=txn_number)
            self.is_committed = True
            return index
        finally:
            if plan is not None:
                release_later([plan])
            self.end()

    async def prepare(self, by: str, lsid: SessionId, txn_number: int) -> PreparedTransaction:
        """Prepare the transaction, taking the catalog lock first if it created collections."""
        await self._plan_writes()
        async with self._creator.catalog_lock if self.made else nullcontext():
            return self.prepare_now(by, lsid, txn_number)

    def prepare_now(self, by: str, lsid: SessionId, txn_number: int) -> PreparedTransaction:
        """Log the staged writes in a `prepare` entry, leaving the outcome to the coordinator.

        This object ends whether or not that succeeds.

        Raises:
            MongoError: OperationNotSupportedInTransaction (263) if a member of the replica set does
                not support such entries.
        """
        self.check()
        if self._writer.entry_format < WITH_PREPARED:
            self.end()
            raise MongoError(
                Code.OPERATION_NOT_SUPPORTED_IN_TRANSACTION,
                "a member of a shard's replica set runs an older version that does not support "
                "cross-shard transactions",
            )
        try:
            self._check_names()
            writes = self._writes(by)
            session = SessionPart(lsid, txn_number, [])
            self.prepared = self._writer.append_prepare(session, writes, by)
            return self.prepared
        finally:
            self.end()

    def _check_names(self) -> None:
        """Raise WriteConflict (112) if a created namespace was also created concurrently."""
        state = self._shared_state
        for c in self.made.values():
            known = c.name in state.catalog.by_name.get(c.db, ())
            if known or state.prepared.undecided(c.ns) is not None:
                raise namespace_conflict(c)

    async def _plan_writes(self) -> None:
        """Do most of the work of `_writes` in slices, if the transaction is large."""

        @pausable
        async def plan_writes() -> None:
            plan = await self.plan_commit()
            if plan is not None:
                self.check()
                writes = writes_of(self.made.values(), self.steps, plan.effects)
                self.check()
                writes.changes, self._planned = plan.changes, (plan, writes)

        if self.is_large:
            await hosted(plan_writes())

    def _writes(self, by: str) -> Writes:
        self._release()
        if self._planned is not None:
            plan, writes = self._planned
            is_complete = len(plan.effects) == sum(len(step.records) for step in self.steps)
            if is_complete and plan.is_current and all(c.busy is None for c in plan.collections):
                return writes
        return writes_of(self.made.values(), self.steps, effects_of(self._writer, by, self.steps))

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
            release_later([self._states, self.steps, self._planned])
        self._states, self.steps, self.made, self._in_catalog = {}, [], {}, {}
        self._planned = None
        self.view.close()
        self._on_end(self)
        self.ended.open()
        on_end, self.on_end = self.on_end, _noop
        on_end()


def _noop() -> None:
    """Default callback."""
