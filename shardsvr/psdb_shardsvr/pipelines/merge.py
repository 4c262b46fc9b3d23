"""Execution of `$merge`.

Consecutive small writes share a write unit. Each finds its match once the previous one is applied.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.values import SCALAR_TYPES
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import Pause, pausable
from psdb_query.context import DEFAULT_CONTEXT, Env
from psdb_query.filters import compile_filter
from psdb_query.filters.shapes import id_key
from psdb_query.stages.output import identifies, merge_update_error, no_unique_index
from psdb_query.stages.output_targets import MergeKey, MergeStatement, MergeTarget
from psdb_query.updates import Update, compile_update
from psdb_query.updates.update import PipelineUpdate
from psdb_server.arguments.empty_timestamps import update_with_current_time
from psdb_server.arguments.namespaces import check_new_collection_name
from psdb_server.prepared.compiler import bind_update
from psdb_server.query_contexts import QueryContexts
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.collections import not_on_view
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.planning.indexes import same_collation
from psdb_shardsvr.planning.statement_cache import StatementCache, cache_of
from psdb_shardsvr.reads.access_rules import plan_read
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.reads.source import ReadSource
from psdb_shardsvr.transactions.prepare_conflicts import has_prepared, matches_decided
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.new_documents import NewDocuments
from psdb_shardsvr.writes.storing import Outcome, store
from psdb_shardsvr.writes.target import WriteTarget
from psdb_shardsvr.writes.update_evaluator import UpdateEvaluator
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import Writer
from psdb_store.records.collection import Collection
from psdb_store.records.record import DOCUMENT_CACHE, Record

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
    new_documents: NewDocuments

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
                and identifies(index.key_pattern, on)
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
        statements: list[MergeStatement],
        env: Env,
        *,
        validates: bool,
    ) -> MongoError | None:
        """Execute the statements, and return the first error, if any."""
        merge = _Merge(self, op, target, env, validates=validates)
        done = 0
        failed: MongoError | None = None
        await merge.wait_for_prepared(statements)
        while done < len(statements):
            await self.storage.engine.throttle()
            collection = await self.merged_into(op, target, statements[done])
            if collection is None:
                return _no_match() if statements[done].must_match else None
            try:
                outcome = await merge.store(
                    collection, statements[done : done + units.DOCUMENTS_MAX]
                )
                count, errors = outcome.done, [error for _, error in outcome.errors]
            except MongoError as error:
                op.check()
                count, errors = 1, [error.copy()]
            if errors and failed is None:
                failed = merge_update_error(errors[0])
            done += count
            await op.yield_point(count or 1)
        return failed

    async def merged_into(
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


class _Merge:
    """The writes of one batch of documents, which share their compiled updates."""

    def __init__(
        self,
        executor: MergeExecutor,
        op: Operation,
        target: MergeTarget,
        env: Env,
        *,
        validates: bool,
    ) -> None:
        self._executor = executor
        self._op = op
        self._target = target
        self._env = env
        self._validators = executor.validators if validates else None
        self._writer = Writer(executor.storage.engine, op, _BY)
        collation = None if target.collation is None else target.collation.document()
        self._context = executor.contexts.without_client(collation, scripts=True)
        self._cache: StatementCache
        self._pipelines: dict[tuple[str, ...], PipelineUpdate] = {}

    @pausable
    async def wait_for_prepared(self, statements: list[MergeStatement]) -> None:
        c = self._executor.storage.collection(self._target.database, self._target.collection)
        if c is not None and has_prepared(c):
            if specs := [each.filter for each in statements if each.kind != "insert"]:
                matches = compile_filter({"$or": specs}, self._context)
                await matches_decided(self._op, c, matches, self._env)

    async def store(self, c: Collection, statements: list[MergeStatement]) -> Outcome:
        """Write the leading statements in one unit. Raises if the first cannot be computed."""
        first, pauses, self._cache = statements[0], Pause.count, cache_of(c)
        record = self._match(c, first)
        evaluator = None if record is None else await self._evaluator(first, record)

        async def resume() -> bool:
            latest = await self._executor.merged_into(self._op, self._target, first)
            return latest is c and self._match(c, first) is record

        if evaluator is not None and (evaluator.is_scripted or Pause.count != pauses):
            if not await resume():
                return Outcome(Batch("upsert"))
        target = WriteTarget(c, self._validators, self._env)
        batches = self._batches(target, statements, record, evaluator)
        return await store(self._writer, target, batches, resume, ordered=False)

    @pausable
    async def _evaluator(self, statement: MergeStatement, record: Record) -> UpdateEvaluator:
        """Compile a statement's update, and run it on the script thread if it has to."""
        evaluator = UpdateEvaluator(self._update(statement), self._context, self._env)
        if evaluator.is_scripted:
            await evaluator.precompute(self._op, [record])
        return evaluator

    @pausable
    def _batches(
        self,
        target: WriteTarget,
        statements: list[MergeStatement],
        record: Record | None,
        evaluator: UpdateEvaluator | None,
    ) -> Iterator[Batch]:
        """Yield a batch for each statement, given the match and the update of the first."""
        c, written = target.collection, set[int]()
        first_new = c.next_rid
        for at, statement in enumerate(statements):
            if at and (record := self._match(c, statement)) is not None:
                evaluator = UpdateEvaluator(self._update(statement), self._context, self._env)
                # A unit writes each record only once, since all its versions have one timestamp.
                if evaluator.is_scripted or record.rid in written or record.rid >= first_new:
                    return
            if record is None or evaluator is None:
                yield self._new(target, statement)
                continue
            batch = Batch(evaluator.kind).add(record, *evaluator.take(record))
            if batch.raws[0] == record.raw:
                batch.raws[0] = b""
            written.add(record.rid)
            yield batch
            if (new := c.get(record.rid)) is not None and new is not record:
                DOCUMENT_CACHE.inherit(record, new, batch.documents[0])

    @pausable
    def _new(self, target: WriteTarget, statement: MergeStatement) -> Batch:
        """Return the batch for a statement that has no match."""
        new_documents = self._executor.new_documents
        if statement.must_match or not (statement.kind == "insert" or statement.upsert):
            errors = {0: _no_match()} if statement.must_match else {}
            return Batch("upsert", [b""], [{}], errors=errors)
        if statement.kind == "insert" or statement.has_operators:
            batch = new_documents.inserts(target, [bson_codec.encode(statement.document)])
            return batch if statement.kind == "insert" else replace(batch, kind="upsert")
        made = self._update(statement).upsert(statement.filter, self._env, new_documents.new_id)
        return Batch("upsert").add(None, None, made)

    @pausable
    def _update(self, statement: MergeStatement) -> Update:
        """Return a statement's compiled update."""
        is_narrow = statement.has_operators and len(statement.document) <= _TEMPLATE_FIELDS_MAX
        if (
            is_narrow
            and (bound := bind_update(self._cache, statement.update, DEFAULT_CONTEXT)) is not None
        ):
            return bound
        spec = update_with_current_time(
            {"u": statement.update, "c": statement.constants, "upsertSupplied": statement.supplied},
            {},
            self._executor.new_documents.clock,
        )
        names = tuple(spec["c"] or ())
        if (known := self._pipelines.get(names)) is not None:
            return known.with_constants(spec["c"])
        update = compile_update(
            spec["u"], self._context, constants=spec["c"], upsert_supplied=statement.supplied
        )
        if isinstance(update, PipelineUpdate):
            self._pipelines[names] = update
        return update

    def _match(self, c: Collection, statement: MergeStatement) -> Record | None:
        if statement.kind == "insert":
            return None
        spec, collation = statement.query, self._target.collation
        if not SCALAR_TYPES.issuperset(map(type, spec.values())):
            spec = statement.filter
        elif collation is None and c.is_ordinary and "idLookup" not in self._context.disabled:
            if (key := id_key(spec, c.collation)) is not None:
                return c.by_id(key)
        read = Read(self._context, self._env, spec, limit=1)
        plan = plan_read(ReadSource(self._op, c, is_nested=True), read)
        return next(iter(plan.found), None) if plan.access is None else plan.access.open().first()


def _no_match() -> MongoError:
    return MongoError(
        Code.MERGE_STAGE_NO_MATCHING_DOCUMENT,
        "$merge could not find a matching document in the target collection for at least one "
        "document in the source collection",
    )
