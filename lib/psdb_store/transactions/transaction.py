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
from typing import Final, Self

from psdb_base.documents.diff import WrittenPathsGetter
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, is_plain
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import LARGE_BYTES, hosted, pausable
from psdb_store.latch import Latch
from psdb_store.log.entry import SessionPart
from psdb_store.log.log_writer import LogWriter
from psdb_store.log.segments import WITH_PREPARED
from psdb_store.records.change_set import NotPlannableError
from psdb_store.records.collection import Collection
from psdb_store.records.read_view import ReadView
from psdb_store.records.record import NOT_PLAIN, Record
from psdb_store.state_machine import StateMachine
from psdb_store.transactions.apply import (
    Decoded,
    Step,
    apply_steps,
    effects_of,
    plan_steps,
    writes_of,
)
from psdb_store.transactions.created_collections import CollectionCreator, namespace_conflict
from psdb_store.transactions.prepared import COMMITTED, OUTCOME, PreparedTransaction, Writes
from psdb_store.transactions.staged import FIRST_TEMPORARY_RID, StagedCollection
from psdb_store.transactions.staging_plan import StagingPlan
from psdb_store.write_plan import EXACT_PREFIX, PLAN_ATTEMPTS_MAX, WritePlan
from psdb_store.write_unit import WriteUnit
from psdb_world.collector import release_later

_SMALL_STEPS: Final = 500
_DECODED_BYTES_MAX: Final = 64 * 1024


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
        self._staged_bytes = 0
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
        state = self.writable(c)
        if doc is None:
            doc = decode(raw)
        rid = self.next_rid
        id_key = c.key_of(doc, rid)
        if line is None:
            record = self.version(rid, raw, doc)
        else:
            record = Record(rid, raw, self.view.at)
            record.doc = NOT_PLAIN if line.startswith(EXACT_PREFIX) else None
        state.claim(rid, None, doc, id_key)
        state.stage(rid, record, doc, None)
        state.note_insert(rid, id_key)
        self.next_rid += 1
        kind, decoded = "upsert" if upsert else "", self._kept(raw, (doc, None, line))
        self.steps.append(Step(c, record, None, kind, None, self._next_timestamp(), decoded))
        return record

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
        if doc is None:
            doc = decode(raw)
        new, state = self.version(record.rid, raw, doc), self.writable(c)
        state.claim(record.rid, record, doc, old_doc=old_doc)
        state.stage(record.rid, new, doc, None)
        decoded = self._kept(raw, (doc, old_doc, None))
        self.steps.append(Step(c, new, record, kind, along, self._next_timestamp(), decoded))
        return new

    def delete(self, c: Collection, record: Record, by: str = "") -> None:
        """Stage a delete; see `WriteUnit.delete`."""
        del by
        state = self.writable(c)
        state.claim(record.rid, record, None)
        state.stage(record.rid, None, None, None)
        self.steps.append(Step(c, None, record, at=self._next_timestamp()))

    def apply(self, plan: StagingPlan) -> bool:
        """Stage a planned write. Return False, changing nothing, if the plan is stale."""
        if plan.write is None or not plan.is_current:
            return False
        step, doc, entries = plan.write
        c, record = step.collection, step.new or step.old
        assert record is not None
        state = self.writable(c)
        state.stage(record.rid, step.new, doc, entries)
        if step.old is None and doc is not None:
            state.note_insert(record.rid, c.key_of(doc, record.rid))
            self.next_rid += 1
        self.steps.append(step._replace(at=self._next_timestamp()))
        self.has_large_steps = True
        return True

    def savepoint(self) -> int:
        """Return a savepoint for `rollback_to`. Only updates and deletes can be rolled back."""
        return len(self.steps)

    def rollback_to(self, mark: int) -> None:
        """Undo the writes that were staged since a savepoint."""
        while len(self.steps) > mark:
            step = self.steps.pop()
            assert step.old is not None
            self._states[step.collection].restore(step.old)

    def _kept(self, raw: bytes, decoded: Decoded) -> Decoded:
        """Return what a step keeps of its decoded documents, which take much more memory."""
        self._staged_bytes += len(raw)
        return decoded if self._staged_bytes < _DECODED_BYTES_MAX else (None, None, None)

    def _next_timestamp(self) -> int:
        """Return a timestamp that orders staged writes within and across shards."""
        self._writer.clock.advance(at := self._writer.clock.next())
        return at

    @pausable
    def version(self, rid: int, raw: bytes, doc: Document) -> Record:
        """Return the record of a write that has not been staged yet."""
        return Record(rid, raw, self.view.at, doc=None if is_plain(raw, doc) else NOT_PLAIN)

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
        if len(self.steps) > _SMALL_STEPS:
            return True
        records = filter(None, (step.new or step.old for step in self.steps))
        return sum(len(record.raw) for record in records) >= LARGE_BYTES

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
            is_complete = len(plan.effects) == len(self.steps)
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
        if len(self.steps) > _SMALL_STEPS or self.has_large_steps:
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
