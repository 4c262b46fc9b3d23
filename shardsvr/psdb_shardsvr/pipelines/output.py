"""Execution of the output stages `$out` and `$merge`.

`$out` fills a temporary collection and renames it over the target, so readers see either the old
documents or the new ones. `$merge` writes one document at a time.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING, Any, Final

from psdb_base import bson_codec
from psdb_base.batching import cache_sized
from psdb_base.errors import Code, MongoError
from psdb_base.pausing import LARGE_BYTES, Pause, pausable, raise_if_interrupted
from psdb_query.context import CompileContext, Env
from psdb_query.filters import compile_filter
from psdb_query.stages.output import (
    MergeKey,
    MergeStatement,
    MergeTarget,
    OutTarget,
    merge_update_error,
)
from psdb_query.stages.ports import Batch
from psdb_query.updates import Update, compile_update
from psdb_server.arguments.empty_timestamps import update_with_current_time
from psdb_server.arguments.namespaces import OUT_PREFIX, check_new_collection_name
from psdb_server.arguments.out_target import replacement_options
from psdb_server.auth.grants import Access
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.collections import not_on_view
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.catalog.timeseries import prepare_measurement
from psdb_shardsvr.core.query_contexts import QueryContexts
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.planning import Query, plan_query
from psdb_shardsvr.planning.indexes import same_collation
from psdb_shardsvr.planning.lookups import is_by_id
from psdb_shardsvr.transactions.waiting import ended
from psdb_shardsvr.writes import documents, large_documents
from psdb_shardsvr.writes.documents import DocumentPreparer
from psdb_shardsvr.writes.large_documents import PreparedWrite
from psdb_shardsvr.writes.update_outcomes import Outcomes
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import Plan, Writer
from psdb_store.records.change_set import Version
from psdb_store.records.collection import Collection
from psdb_store.records.record import DOCUMENT_CACHE, Record
from psdb_store.transactions.write_intents import IntentConflictError
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import Random

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation

_BY: Final = "aggregate"
UNIT_DOCUMENTS: Final = 256


class OutputStages:
    """Executes `$out` and `$merge`."""

    def __init__(
        self,
        storage: Storage,
        catalog: LocalCatalog,
        collections: CollectionAccess,
        contexts: QueryContexts,
        validators: Validators,
        preparer: DocumentPreparer,
        clock: HybridClock,
        random: Random,
    ) -> None:
        self.storage = storage
        self.catalog = catalog
        self.collections = collections
        self.contexts = contexts
        self.validators = validators
        self.preparer = preparer
        self.clock = clock
        self.random = random

    async def out(
        self, op: Operation, target: OutTarget, batches: AsyncIterator[Batch], *, validates: bool
    ) -> None:
        """Replace the target collection with a pipeline's results."""
        check_new_collection_name(target.database, target.collection)
        self.collections.check_granted(op, target.database, target.collection, Access.WRITE)
        old = self.collections.latest(op, target.database, target.collection)
        options = replacement_options(target, None if old is None else old.options)
        name = f"{OUT_PREFIX}{self.random.uuid().hex()}"
        env = self.contexts.env()
        self.catalog.check_database_case(target.database)
        made = await self.catalog.create(target.database, name, options)
        try:
            if old is not None:
                for index in list(old.indexes.values()):
                    if index.name not in made.indexes:
                        await self.catalog.change(
                            self.storage.engine.create_index(made, index.spec)
                        )
            async for batch in batches:
                await self._fill(op, made, batch, env, validates=validates)
            await self.catalog.change(
                self.storage.engine.rename_collection(
                    made, target.database, target.collection, drop_target=True
                )
            )
        except BaseException:
            if self.storage.engine.collection(target.database, name) is made:
                await self.catalog.change(self.storage.engine.drop_collection(made))
            raise

    async def _fill(
        self, op: Operation, collection: Collection, batch: Batch, env: Env, *, validates: bool
    ) -> None:
        for raws, encoded_from in await _encode(batch):
            await self.storage.engine.throttle()
            is_large = len(raws[0]) >= LARGE_BYTES and not collection.options
            if is_large and await large_documents.insert_unvalidated(
                op, Writer(self.storage.engine, _BY), collection, raws[0], self.preparer
            ):
                continue
            unit = self.storage.engine.unit(_BY)
            try:
                done = 0
                for piece in () if collection.options else cache_sized(raws, sum(map(len, raws))):
                    plain = documents.try_plain_documents(
                        piece, encoded_from[done : done + len(piece)]
                    )
                    if plain is None or not unit.insert_all(collection, piece, *plain):
                        break
                    done += len(piece)
                for encoded in raws[done:]:
                    raw, whole = self.preparer.prepare_insert(encoded)
                    if collection.is_timeseries:
                        raw, whole = prepare_measurement(collection, raw, whole)
                    if validates:
                        self.validators.check(collection, whole, env)
                    unit.insert(collection, raw, whole)
            finally:
                unit.commit()
            await op.checkpoint(UNIT_DOCUMENTS)

    def merge_key(self, op: Operation, target: MergeTarget) -> MergeKey:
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
        raise MongoError(51183, "Cannot find index to verify that join fields will be unique")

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
        failed: MongoError | None = None
        for statement in target.statements(batch, env, key):
            await self.storage.engine.throttle()
            merging = _Merge(self, statement, env, target, validates=validates)
            collection = await self._merged_into(op, target, statement)
            try:
                while not await merging.attempt(op, collection):
                    collection = await self._merged_into(op, target, statement)
            except MongoError as error:
                op.check()
                failed = failed or error
            await op.checkpoint(1)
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
async def _encode(batch: Batch) -> list[tuple[list[bytes], Batch]]:
    """Call `_encoded_units` with pause points, which a caller with write units cannot allow."""
    return list(_encoded_units(batch))


@pausable
def _encoded_units(batch: Batch) -> Iterator[tuple[list[bytes], Batch]]:
    """Yield the BSON and the documents of each write unit. A large document has its own."""
    raws: list[bytes] = []
    size = start = 0
    for raw in map(bson_codec.encode, batch):
        size += len(raw)
        if raws and (len(raws) == UNIT_DOCUMENTS or size >= LARGE_BYTES):
            yield raws, batch[start : start + len(raws)]
            raws, size, start = [], len(raw), start + len(raws)
        raws.append(raw)
    if raws:
        yield raws, batch[start:]


class _Merge:
    """The write for one document of a `$merge`, which is computed first and may pause then."""

    def __init__(
        self,
        stages: OutputStages,
        statement: MergeStatement,
        env: Env,
        target: MergeTarget,
        *,
        validates: bool,
    ) -> None:
        self._stages = stages
        self.writer = Writer(stages.storage.engine, _BY)
        self.statement = statement
        self.env = env
        self.collation = target.collation
        self.validates = validates
        self._outcomes: Outcomes | None = None
        self._write: PreparedWrite | None = None

    @pausable
    async def attempt(self, op: Operation, collection: Collection | None) -> bool:
        """Try the write. Return False if it had to wait or pause and must be retried.

        It waits for a conflicting transaction, or for an update that runs on the script thread.
        """
        statement, write = self.statement, self._write
        record = (
            None if collection is None or statement.kind == "insert" else self._find(collection)
        )
        if record is None and statement.must_match:
            raise MongoError(
                Code.MERGE_STAGE_NO_MATCHING_DOCUMENT,
                "$merge could not find a matching document in the target collection for at least "
                "one document in the source collection",
            )
        if collection is None or (
            record is None and statement.kind != "insert" and not statement.upsert
        ):
            return True
        if write is None or write.source is not (record or collection):
            if record is not None and self._update().lacks(record):
                await self._update().prepare(op, [record])
                return False
            pauses = Pause.count
            write = self._write = self._new(collection) if record is None else self._updated(record)
            if len(write.raw) >= LARGE_BYTES:
                self._write = await self._planned(op, collection, write)
                return False
            if Pause.count != pauses:
                return False
        elif write.is_stale:
            await write.replan(op)
            return False
        try:
            self._store(collection, write)
        except IntentConflictError as conflict:
            await ended(op, conflict)
            return False
        return True

    @pausable
    def _new(self, collection: Collection) -> PreparedWrite:
        statement = self.statement
        if statement.kind == "insert" or statement.has_operators:
            raw = bson_codec.encode(statement.document)
            return PreparedWrite(collection, *self._stages.preparer.prepare_insert(raw))
        made = self._compiled(self._context()).upsert(
            statement.filter, self.env, self._stages.random.object_id
        )
        return PreparedWrite(collection, *documents.prepare_update(made))

    @pausable
    def _update(self) -> Outcomes:
        if self._outcomes is None:
            try:
                context = self._context()
                self._outcomes = Outcomes(self._compiled(context), context, self.env)
            except MongoError as error:
                raise_if_interrupted()
                raise merge_update_error(error) from error
        return self._outcomes

    @pausable
    def _updated(self, record: Record) -> PreparedWrite:
        """Compute a record's new version. Its `raw` is empty if nothing changes."""
        outcomes, before = self._update(), record.raw
        try:
            old, new = outcomes.take(record)
            raw, new = (before, old) if new is old else documents.prepare_update(new, outcomes.kind)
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
                planned.update(
                    c, record.rid, (write.raw, write.document), old, self._update().kind, None
                )
            else:
                planned.insert(c, write.raw, write.document, upsert=self.statement.kind != "insert")

        return await large_documents.prepare(op, self.writer, record, compute, plan)

    @pausable
    def _validate(self, collection: Collection, write: PreparedWrite) -> None:
        if self.validates:
            self._stages.validators.check(collection, write.document, self.env, write.old or None)

    def _store(self, collection: Collection, write: PreparedWrite) -> None:
        if not write.raw:
            return
        with self.writer.unit() as unit:
            if not write.apply(unit, collection):
                self._validate(collection, write)
                raw, new = write.raw, write.document
                if isinstance(write.source, Record):
                    written = unit.update(
                        collection, write.source, raw, new, write.old, kind=self._update().kind
                    )
                    DOCUMENT_CACHE.inherit(write.source, written, new)
                else:
                    unit.insert(collection, raw, new, upsert=self.statement.kind != "insert")
            self.writer.commit(unit)

    def _context(self) -> CompileContext:
        collation = self.collation
        return self._stages.contexts.context(
            None if collation is None else collation.document(), scripts=True
        )

    @pausable
    def _compiled(self, context: CompileContext) -> Update:
        statement = self.statement
        spec = update_with_current_time(
            {"u": statement.update, "c": statement.constants, "upsertSupplied": statement.supplied},
            {},
            self._stages.clock,
        )
        return compile_update(
            spec["u"], context, constants=spec["c"], upsert_supplied=statement.supplied
        )

    def _find(self, collection: Collection) -> Any:
        values = self.statement.query
        if is_by_id(values) and self.collation is None and not collection.options:
            return collection.by_id(collection.id_key(values["_id"]))
        chosen = compile_filter(self.statement.filter, self._context())
        execution = plan_query(
            Query(collection, chosen, self.env, limit=1, collation=self.collation)
        ).open()
        while not execution.done:
            for record in execution.next_batch(1):
                return record
        return None
