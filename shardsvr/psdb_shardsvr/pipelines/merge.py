"""Execution of `$merge`.

Each document's write is computed first, with pause points, and is stored only if its target is
still the same. Consecutive small writes share a write unit. One that is large, fails, runs a script
or has to wait is made on its own.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from psdb_base.documents.values import SCALAR_TYPES
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import LARGE_BYTES, Pause, pausable, raise_if_interrupted
from psdb_query.context import Env
from psdb_query.filters import compile_filter
from psdb_query.stages.output import merge_update_error, no_unique_index
from psdb_query.stages.output_targets import MergeKey, MergeStatement, MergeTarget
from psdb_query.stages.ports import Batch
from psdb_query.updates import Update, compile_update
from psdb_query.updates.templates import UpdateTemplates
from psdb_query.updates.update import Kind, PipelineUpdate
from psdb_server.arguments.empty_timestamps import update_with_current_time
from psdb_server.arguments.namespaces import check_new_collection_name
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.collections import not_on_view
from psdb_shardsvr.core.query_contexts import QueryContexts
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.planning import Query, plan_query
from psdb_shardsvr.planning.indexes import same_collation
from psdb_shardsvr.planning.lookups import bind_lookup, is_by_id
from psdb_shardsvr.transactions.waiting import ended
from psdb_shardsvr.writes import documents, large_documents, units
from psdb_shardsvr.writes.documents import DocumentPreparer
from psdb_shardsvr.writes.large_documents import PreparedWrite
from psdb_shardsvr.writes.update_outcomes import Outcomes
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import Plan, Unit, Writer
from psdb_store.records.change_set import Version
from psdb_store.records.collection import Collection
from psdb_store.records.record import DOCUMENT_CACHE, Record
from psdb_store.transactions.write_intents import IntentConflictError
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import Random

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation

_BY: Final = "aggregate"
_TEMPLATE_FIELDS_MAX: Final = 1024
"""Binding a template has no pause points."""


class MergeExecutor(Struct):
    """Executes `$merge`."""

    storage: Storage
    collections: CollectionAccess
    contexts: QueryContexts
    validators: Validators
    preparer: DocumentPreparer
    clock: HybridClock
    random: Random

    def merge_key(self, op: Operation, target: MergeTarget, *, through_router: bool) -> MergeKey:
        """Return the key that `$merge` matches on, which a unique index must cover."""
        collection = self._check_target(op, target.database, target.collection)
        if collection is not None and collection.is_timeseries:
            raise not_on_view(collection)
        on = target.on or ("_id",)
        if on == ("_id",) and (
            collection is None or same_collation(collection.collation, target.collation)
        ):
            return MergeKey()
        for index in [] if collection is None else collection.indexes.values():
            if (
                index.unique
                and sorted(index.key_pattern) == sorted(on)
                and index.partial is None
                and same_collation(index.collation, target.collation)
            ):
                return MergeKey(on, index.sparse)
        raise no_unique_index(through_router=through_router)

    @pausable
    async def merge(
        self,
        op: Operation,
        target: MergeTarget,
        key: MergeKey,
        batch: Batch,
        env: Env,
        *,
        validates: bool,
    ) -> MongoError | None:
        """Merge a batch into the target, and return the first error, if any."""
        shared = _Shared(self, op, target, env, validates=validates)
        pending = deque([_Merge(shared, row) for row in target.statements(batch, env, key)])
        failed: MongoError | None = None
        while pending:
            await self.storage.engine.throttle()
            collection = await self._merged_into(op, target, pending[0].statement)
            run = _computed_run(pending, collection)
            op.check()
            collection = await self._merged_into(op, target, pending[0].statement)
            done = 0 if collection is None else _store_run(shared.writer, run, collection)
            try:
                while not done and not await pending[0].attempt(op, collection):
                    collection = await self._merged_into(op, target, pending[0].statement)
            except MongoError as error:
                op.check()
                failed = failed or error
            for _ in range(done or 1):
                pending.popleft()
            await op.yield_point(done or 1)
        return failed

    async def _merged_into(
        self, op: Operation, target: MergeTarget, statement: MergeStatement
    ) -> Collection | None:
        """Return the current target collection, creating it if the statement may insert."""
        if statement.upsert or statement.kind == "insert":
            return await self.collections.for_write(op, target.database, target.collection)
        collection = await self.collections.ready(op, target.database, target.collection)
        self._check_target(op, target.database, target.collection)
        return collection

    def _check_target(self, op: Operation, db: str, name: str) -> Collection | None:
        """Return the target collection if it exists. Raises if it is a view."""
        check_new_collection_name(db, name)
        collection = self.collections.latest(op, db, name)
        if collection is not None and collection.is_view:
            raise not_on_view(collection)
        return collection


@pausable
def _computed_run(pending: deque[_Merge], collection: Collection | None) -> list[_Merge]:
    """Compute and return the leading writes that can share a write unit."""
    run: list[_Merge] = []
    if collection is None or collection.options:
        return run
    size, records = 0, set[Record]()
    for merge in islice(pending, units.DOCUMENTS_MAX):
        try:
            record = merge.find(collection)
            if record in records or merge.needs_script(record):
                break
            write = merge.compute(collection, record)
        except MongoError:
            break  # `attempt` raises it again
        size += max(len(write.raw), 0 if record is None else len(record.raw))
        if size >= LARGE_BYTES:
            break
        run.append(merge)
        if record is not None:
            records.add(record)
    return run


def _store_run(writer: Writer, run: list[_Merge], collection: Collection) -> int:
    """Store the leading writes that are still valid, and return their number."""
    done = 0
    if run and not collection.options:
        with writer.unit() as unit:
            with suppress(MongoError):
                while done < len(run) and run[done].store_if_current(unit, collection):
                    done += 1
            writer.commit(unit)
    return done


class _Shared:
    """What the documents of a batch have in common, including compiled updates."""

    def __init__(
        self,
        executor: MergeExecutor,
        op: Operation,
        target: MergeTarget,
        env: Env,
        *,
        validates: bool,
    ) -> None:
        self.executor = executor
        self.optimizations = op.optimizations
        self.env = env
        self.validates = validates
        self.writer = Writer(executor.storage.engine, op, _BY)
        self.collation = target.collation
        self.context = executor.contexts.context(
            None if self.collation is None else self.collation.document(), scripts=True
        )
        self._templates = UpdateTemplates()
        self._pipelines: dict[tuple[str, ...], PipelineUpdate] = {}

    @pausable
    def update(self, statement: MergeStatement) -> Update:
        """Return a statement's compiled update. One with operators is valid until the next call."""
        is_narrow = statement.has_operators and len(statement.document) <= _TEMPLATE_FIELDS_MAX
        if is_narrow and (bound := self._templates.bind(statement.update)) is not None:
            return bound
        spec = update_with_current_time(
            {"u": statement.update, "c": statement.constants, "upsertSupplied": statement.supplied},
            {},
            self.executor.clock,
        )
        names = tuple(spec["c"] or ())
        if (known := self._pipelines.get(names)) is not None:
            return known.with_constants(spec["c"])
        update = compile_update(
            spec["u"], self.context, constants=spec["c"], upsert_supplied=statement.supplied
        )
        if isinstance(update, PipelineUpdate):
            self._pipelines[names] = update
        return update


class _Merge:
    """The write for one document."""

    __slots__ = ("_kind", "_scripted", "_shared", "_write", "statement")

    def __init__(self, shared: _Shared, statement: MergeStatement) -> None:
        self._shared = shared
        self.statement = statement
        self._kind: Kind = "replacement"
        self._scripted: Outcomes | None = None
        self._write: PreparedWrite | None = None

    @pausable
    async def attempt(self, op: Operation, collection: Collection | None) -> bool:
        """Try the write on its own. Return False if it had to wait or pause and must be retried.

        It waits for a conflicting transaction, or for an update that runs on the script thread.
        """
        pauses, record = Pause.count, self.find(collection)
        if collection is None:
            return True
        if record is not None and self.needs_script(record):
            await self._outcomes().prepare(op, [record])
            return False
        write = self.compute(collection, record)
        if len(write.raw) >= LARGE_BYTES and write.planner is None:
            self._write = await self._planned(op, collection, write)
            return False
        if write.is_stale:
            await write.replan(op)
            return False
        if Pause.count != pauses:
            return False
        try:
            with self._shared.writer.unit() as unit:
                self._store(unit, collection, write)
                self._shared.writer.commit(unit)
        except IntentConflictError as conflict:
            await ended(op, conflict)
            return False
        return True

    def find(self, collection: Collection | None) -> Record | None:
        """Return the target document. Raises MergeStageNoMatchingDocument (13113) if required."""
        statement = self.statement
        record = None
        if collection is not None and statement.kind != "insert":
            record = _first_match(collection, statement, self._shared)
        if record is None and statement.must_match:
            raise MongoError(
                Code.MERGE_STAGE_NO_MATCHING_DOCUMENT,
                "$merge could not find a matching document in the target collection for at least "
                "one document in the source collection",
            )
        return record

    @pausable
    def needs_script(self, record: Record | None) -> bool:
        """Return whether the update has yet to run on the script thread."""
        if record is None or type(self.statement.update) is not list or self._has_write(record):
            return False
        return self._outcomes().lacks(record)

    @pausable
    def compute(self, collection: Collection, record: Record | None) -> PreparedWrite:
        """Return the write for a result of `find`. Its `raw` is empty if nothing changes."""
        if self._write is None or not self._has_write(record or collection):
            self._write = self._new(collection) if record is None else self._updated(record)
        return self._write

    def store_if_current(self, unit: Unit, collection: Collection) -> bool:
        """Store the computed write, unless its target has changed."""
        if self._write is None or not self._has_write(self.find(collection) or collection):
            return False
        self._store(unit, collection, self._write)
        return True

    def _has_write(self, source: Record | Collection) -> bool:
        return self._write is not None and self._write.source is source

    @pausable
    def _new(self, collection: Collection) -> PreparedWrite:
        statement, shared = self.statement, self._shared
        if statement.kind != "insert" and not statement.upsert:
            return PreparedWrite(collection)
        if statement.kind == "insert" or statement.has_operators:
            raw = bson_codec.encode(statement.document)
            return PreparedWrite(collection, *shared.executor.preparer.prepare_insert(raw))
        made = shared.update(statement).upsert(
            statement.filter, shared.env, shared.executor.random.object_id
        )
        return PreparedWrite(collection, *documents.prepare_update(made))

    @pausable
    def _outcomes(self) -> Outcomes:
        if self._scripted is not None:
            return self._scripted
        shared = self._shared
        try:
            outcomes = Outcomes(shared.update(self.statement), shared.context, shared.env)
        except MongoError as error:
            raise_if_interrupted()
            raise merge_update_error(error) from error
        self._kind = outcomes.kind
        if outcomes.kind == "pipeline":
            self._scripted = outcomes
        return outcomes

    @pausable
    def _updated(self, record: Record) -> PreparedWrite:
        outcomes, before = self._outcomes(), record.raw
        try:
            old, new = outcomes.take(record)
            raw, new = (
                (before, old) if new is old else documents.prepare_update(new, outcomes.kind, old)
            )
        except MongoError as error:
            raise_if_interrupted()
            raise merge_update_error(error) from error
        return PreparedWrite(record) if raw == before else PreparedWrite(record, raw, new, old)

    @pausable
    async def _planned(self, op: Operation, c: Collection, made: PreparedWrite) -> PreparedWrite:
        record = made.source

        def compute(write: PreparedWrite) -> None:
            write.raw, write.document, write.old = made.raw, made.document, made.old

        def plan(write: PreparedWrite, planned: Plan) -> None:
            planned.watch(c)
            self._validate(c, write)
            if isinstance(record, Record):
                old = Version(record.raw, write.old, record.is_plain)
                planned.update(c, record.rid, (write.raw, write.document), old, self._kind, None)
            else:
                planned.insert(c, write.raw, write.document, upsert=self.statement.kind != "insert")

        return await large_documents.prepare(op, self._shared.writer, record, compute, plan)

    @pausable
    def _validate(self, collection: Collection, write: PreparedWrite) -> None:
        shared = self._shared
        if shared.validates:
            validators = shared.executor.validators
            validators.check(collection, write.document, shared.env, write.old or None)

    def _store(self, unit: Unit, collection: Collection, write: PreparedWrite) -> None:
        if not write.raw or write.apply(unit, collection):
            return
        self._validate(collection, write)
        raw, new = write.raw, write.document
        if isinstance(write.source, Record):
            written = unit.update(collection, write.source, raw, new, write.old, kind=self._kind)
            DOCUMENT_CACHE.inherit(write.source, written, new)
        else:
            unit.insert(collection, raw, new, upsert=self.statement.kind != "insert")


def _first_match(
    collection: Collection, statement: MergeStatement, shared: _Shared
) -> Record | None:
    spec = statement.query
    if not SCALAR_TYPES.issuperset(map(type, spec.values())):
        spec = statement.filter
    elif shared.collation is None and not collection.options:
        if is_by_id(spec):
            return collection.by_id(collection.id_key(spec["_id"]))
        lookup = bind_lookup(shared.optimizations, collection, spec)
        if lookup is not None and (records := lookup.records(1)) is not None:
            lookup.count_access()
            return records[0] if records else None
    chosen = compile_filter(spec, shared.context)
    execution = plan_query(
        Query(collection, chosen, shared.env, limit=1, collation=shared.collation)
    ).open()
    while not execution.done:
        for record in execution.next_batch(1):
            return record
    return None
