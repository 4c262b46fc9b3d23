"""Execution of one update statement, for `update`, `findAndModify` and `bulkWrite`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec import Struct

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import LARGE_BYTES, pausable
from psdb_query.context import Env
from psdb_query.updates import Update, check_id, compile_update
from psdb_query.updates.state import HAS_VALIDATOR
from psdb_query.updates.upserts import check_filter
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.catalog import timeseries
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.sharding.critical_sections import CriticalSections
from psdb_shardsvr.transactions.waiting import ended
from psdb_shardsvr.writes import documents, large_documents, shard_key_change
from psdb_shardsvr.writes.large_documents import PreparedWrite
from psdb_shardsvr.writes.selections import (
    DocumentSelector,
    Matches,
    Selection,
    planned,
    still_matching,
)
from psdb_shardsvr.writes.update_batches import update_batch
from psdb_shardsvr.writes.update_outcomes import Outcomes
from psdb_shardsvr.writes.upsert_retry import ATTEMPTS_MAX, should_retry
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import Plan, Unit, Writer
from psdb_store.records.change_set import Version
from psdb_store.records.collection import Collection, Record
from psdb_store.records.record import pieces_of
from psdb_store.transactions.write_intents import IntentConflictError
from psdb_store.write_unit import WriteUnit
from psdb_world.ports import Random


class UpdateResult(Struct):
    """The result of one update statement.

    Attributes:
        leaving: A document that was deleted or not inserted here, because its new shard key
            belongs to another shard.
    """

    matched: int = 0
    modified: int = 0
    upserted_id: Any = MISSING
    before: Document | None = None
    after: Document | None = None
    leaving: Document | None = None


@pausable
def compile_update_statement(statement: Document, selection: Selection) -> Update:
    """Compile the update part (`u`, `arrayFilters`, `c`, `upsertSupplied`) of a statement."""
    spec = statement["u"]
    if type(spec) not in (dict, list):
        raise MongoError(
            Code.FAILED_TO_PARSE, "Update argument must be either an object or an array"
        )
    constants = statement.get("c")
    if constants is not None and type(spec) is not list:
        raise MongoError(51198, "Constant values may only be specified for pipeline updates")
    supplied = bool(statement.get("upsertSupplied"))
    if supplied and not statement.get("upsert"):
        raise MongoError(
            Code.FAILED_TO_PARSE, "cannot specify 'upsertSupplied: true' for a non-upsert operation"
        )
    update = compile_update(
        spec,
        selection.context,
        array_filters=statement.get("arrayFilters"),
        constants=constants,
        upsert_supplied=supplied,
    )
    selection.check()
    if statement.get("upsert") and list(selection.spec) != ["_id"]:
        check_filter(selection.filter.tree)
    return update


class _Updater:
    """Applies one compiled update to records."""

    def __init__(
        self,
        collections: CollectionAccess,
        selector: DocumentSelector,
        validators: Validators,
        collection: Collection,
        selection: Selection,
        update: Update,
        result: UpdateResult,
        writer: Writer,
        *,
        validate: bool,
        multi: bool = False,
        is_large: bool = False,
    ) -> None:
        self.writer = writer
        self.multi = multi
        self._collections = collections
        self._selector = selector
        self._validators = validators
        self.collection = collection
        self.selection = selection
        self.update = update
        self.result = result
        has_validator = bool(collection.options.get("validator"))
        self._validates = validate
        env = {**selection.env, HAS_VALIDATOR: True} if has_validator else selection.env
        self.outcomes = Outcomes(update, selection.context, env)
        self._large_bytes = 0 if is_large else LARGE_BYTES
        self._large: PreparedWrite | None = None

    @property
    def validate(self) -> bool:
        """Whether there is a validator to apply. `collMod` can add one while the update yields."""
        return self._validates and bool(self.collection.options.get("validator"))

    def _lacks(self, record: Record) -> bool:
        """Return whether a record must be passed to `_prepare` before it can be written."""
        if self._large is not None and self._large.source is record:
            return self._large.is_stale
        return self.outcomes.lacks(record) or len(record.raw) >= self._large_bytes

    @pausable
    async def _prepare(self, op: Operation, records: list[Record]) -> None:
        """Run the scripts for these records, or else prepare the first large update among them."""
        large = self._large
        if large is not None and large.is_stale and large.source in records:
            await large.replan(op)
            return
        if any(map(self.outcomes.lacks, records)):
            await self.outcomes.prepare(op, records)
            return
        record, update, c = next(filter(self._lacks, records)), self.update, self.collection
        before = record.raw

        def compute(write: PreparedWrite) -> None:
            write.old, new = self.outcomes.take(record, position_finder(self.selection, update))
            write.raw, write.document = (
                (before, new) if new is write.old else documents.prepare_update(new, update.kind)
            )

        def plan(write: PreparedWrite, planned: Plan) -> None:
            old, new = Version(before, write.old, record.is_plain), (write.raw, write.document)
            planned.watch(c)
            if self._validates:
                self._validators.check(c, write.document, self.selection.env, write.old)
            planned.update(c, record.rid, new, old, update.kind, update.along, is_source=True)

        self._large = await large_documents.prepare_update(op, self.writer, record, compute, plan)

    async def first(self, request: Request) -> Record | None:
        """Find the first match, ready to be written; see `first_match`."""
        collection = self.collection
        record = await self._selector.first_match(request, collection, self.selection)
        while record is not None and self._lacks(record):
            await self._prepare(request.op, [record])
            await self._resume(request)
            if self._collections.state_of(request.op, collection).get(record.rid) is not record:
                record = await self._selector.first_match(request, collection, self.selection)
        return record

    async def _resume(self, request: Request) -> None:
        await self._selector.resume(request, self.collection, self.selection)

    def one(self, record: Record, index: int, *, keep_images: bool) -> None:
        """Update one record."""
        result, writer = self.result, self.writer
        with writer.unit() as unit:
            before, after = self.apply(unit, record)
            if keep_images:
                result.before, result.after = before, after
            if writer.retryable:
                writer.record(unit, index, update_record(result, keep_images=keep_images))
            writer.commit(unit)

    async def many(self, request: Request) -> None:
        """Update each matching document once, in several write units."""
        state = self._collections.state_of(request.op, self.collection)
        execution = await planned(state, self.selection, limit=None)
        request.op.ran(execution)
        seen: set[int] = set()
        matches = Matches(execution)
        while True:
            found = await self._selector.latest_matches(
                request, self.collection, self.selection, matches
            )
            batch = [record for record in found if record.rid not in seen]
            if not batch and matches.done:
                return
            seen.update(record.rid for record in batch)
            while batch:
                ready, batch = await self._prepared(request, execution, batch)
                done, conflict = self._write(ready)
                if conflict is not None:
                    await ended(request.op, conflict)
                    await self._resume(request)
                    batch = still_matching(self.collection, execution, ready[done:] + batch)
            await request.op.yield_point()
            if matches.done:
                return
            await self._resume(request)

    async def _prepared(
        self, request: Request, execution: Any, records: list[Record]
    ) -> tuple[list[Record], list[Record]]:
        """Return the records that are ready to write, and those that must be prepared again."""
        if not any(map(self._lacks, records)):
            return records, []
        await self._prepare(request.op, records)
        await self._resume(request)
        state = self._collections.state_of(request.op, self.collection)
        ready, again = [], []
        for record in records:
            latest = state.get(record.rid)
            if latest is record and not self._lacks(record):
                ready.append(record)
            elif latest is record or (latest is not None and execution.matches(latest)):
                again.append(latest)
        return ready, again

    def _write(self, records: list[Record]) -> tuple[int, IntentConflictError | None]:
        """Update records in one write unit, keeping the updates that precede an error.

        Return the number of records processed, and the intent conflict that stopped it, if any.
        """
        unit = self.writer.unit()
        try:
            first = self._write_batches(unit, records) if type(unit) is WriteUnit else 0
            for done, record in enumerate(records[first:], first):
                mark, matched = unit.savepoint(), self.result.matched
                try:
                    self.apply(unit, record)
                except MongoError as error:
                    unit.rollback_to(mark)
                    if isinstance(error, IntentConflictError):
                        self.result.matched = matched
                        return done, error
                    raise
        finally:
            self.writer.commit(unit)
        return len(records), None

    def _write_batches(self, unit: WriteUnit, records: list[Record]) -> int:
        """Update the leading records that need no individual handling, and return their number."""
        optimizations = self.writer.optimizations
        if (
            len(records) < 2
            or self.validate
            or self._large is not None
            or not optimizations.allows("updateBatches")
        ):
            return 0
        done = 0
        for piece in pieces_of(records):
            modified = update_batch(unit, self.collection, piece, self.update, self.selection)
            if modified is None:
                break
            optimizations.count("updateBatches")
            done += len(piece)
            self.result.matched += len(piece)
            self.result.modified += modified
        return done

    def apply(self, unit: Unit, record: Record) -> tuple[Document, Document]:
        """Update one record inside a unit; return the document before and after."""
        selection, large = self.selection, None
        if self._large is not None and self._large.source is record:
            large, self._large = self._large, None
            old, (raw, new) = large.old, large.result()
        else:
            old, new = self.outcomes.take(record, position_finder(selection, self.update))
        self.result.matched += 1
        if new is old:
            return old, old
        if large is None:
            raw, new = documents.prepare_update(new, self.update.kind, old)
        leaves = shard_key_change.moves_to_other_shard(
            selection.scope, old, new, multi=self.multi, writer=self.writer
        )
        if large is not None and not leaves and large.apply(unit, self.collection):
            self.result.modified += 1
            return old, new
        if self.validate:
            # A move is an insert on the new shard, which level `moderate` does not exempt.
            self._validators.check(self.collection, new, selection.env, None if leaves else old)
        if leaves:
            unit.delete(self.collection, record)
            self.result.leaving = new
        else:
            unit.update(
                self.collection,
                record,
                raw,
                new,
                old,
                kind=self.update.kind,
                along=self.update.along,
            )
        self.result.modified += 1
        return old, new


@pausable
def position_finder(
    selection: Selection, update: Update
) -> Callable[[Document], str | None] | None:
    """Return a function that finds the array element for `$`, or None if it is not used."""
    if not update.needs_position:
        return None
    return lambda document: selection.filter.match_position(document, selection.env)


@pausable
def _storable(document: Document) -> tuple[bytes, Document]:
    """Check and encode the document of an upsert."""
    check_id(document["_id"])
    return documents.prepare_update(document)


def update_record(result: UpdateResult, *, keep_images: bool) -> Document:
    """Return the result of an update statement as stored for retries."""
    record: Document = {"n": result.matched, "nModified": result.modified}
    if result.upserted_id is not MISSING:
        record["n"] = 1
        record["upserted"] = result.upserted_id
    if keep_images:
        record["before"] = result.before
        record["after"] = result.after
    return record


def update_from_record(record: Document) -> UpdateResult:
    """Rebuild the original result of a retried update statement."""
    result = UpdateResult(record["n"], record.get("nModified", 0))
    if "upserted" in record:
        result.upserted_id = record["upserted"]
        result.matched = 0
    result.before = record.get("before")
    result.after = record.get("after")
    return result


class UpdateExecutor:
    """Executes update statements, including upserts."""

    def __init__(
        self,
        collections: CollectionAccess,
        selector: DocumentSelector,
        sections: CriticalSections,
        validators: Validators,
        random: Random,
    ) -> None:
        self._collections = collections
        self._selector = selector
        self._sections = sections
        self._validators = validators
        self._random = random

    async def execute(
        self,
        request: Request,
        name: str,
        selection: Selection,
        update: Update,
        *,
        multi: bool,
        upsert: bool,
        writer: Writer,
        index: int,
        validate: bool = True,
        keep_images: bool = False,
    ) -> UpdateResult:
        """Run one update statement.

        Args:
            name: The collection's name.
            index: The statement's index in its command.
            validate: False with `bypassDocumentValidation`.
            keep_images: Return the document before and after the update, for `findAndModify`.
        """
        attempts = ATTEMPTS_MAX if upsert and not multi else 1
        while True:
            attempts -= 1
            try:
                return await self._update_once(
                    request,
                    name,
                    selection,
                    update,
                    multi=multi,
                    upsert=upsert,
                    writer=writer,
                    index=index,
                    validate=validate,
                    keep_images=keep_images,
                )
            except IntentConflictError as conflict:
                attempts += 1
                await ended(request.op, conflict)
            except MongoError as error:
                if not attempts or not should_retry(
                    selection.filter.tree, selection.context.collation, error
                ):
                    raise
            await request.op.yield_point()

    async def _update_once(
        self,
        request: Request,
        name: str,
        selection: Selection,
        update: Update,
        *,
        multi: bool,
        upsert: bool,
        writer: Writer,
        index: int,
        validate: bool,
        keep_images: bool,
    ) -> UpdateResult:
        db, op = request.db, request.op
        if upsert:
            collection: Collection | None = await self._collections.for_write(op, db, name)
        else:
            collection = await self._selector.writable(request, selection)
        result = UpdateResult()
        if collection is not None and collection.is_timeseries:
            timeseries.check_update(collection, selection.spec, update, multi=multi, upsert=upsert)
        if collection is not None:
            runner = _Updater(
                self._collections,
                self._selector,
                self._validators,
                collection,
                selection,
                update,
                result,
                writer,
                validate=validate,
                multi=multi,
                is_large=large_documents.has_large_statements(request),
            )
            if multi:
                selection.scope.check()
                await self._sections.multi_write(collection.ns, lambda: runner.many(request))
            else:
                record = await runner.first(request)
                selection.scope.check()
                if record is not None:
                    runner.one(record, index, keep_images=keep_images)
        if result.matched or not upsert:
            return result
        await self._insert_unmatched(
            request,
            name,
            selection,
            update,
            result,
            writer,
            index,
            multi=multi,
            validate=validate,
            keep_images=keep_images,
        )
        return result

    async def _insert_unmatched(
        self,
        request: Request,
        name: str,
        selection: Selection,
        update: Update,
        result: UpdateResult,
        writer: Writer,
        index: int,
        *,
        multi: bool,
        validate: bool,
        keep_images: bool,
    ) -> None:
        """Build and insert the document of an upsert that matched nothing."""
        db, op = request.db, request.op
        document = selection.scope.supplied
        if document is None:
            document = await Outcomes(update, selection.context, selection.env).upsert(
                request.op, selection.spec, self._random.object_id
            )
        large = None
        while True:
            collection = await self._collections.for_write(op, db, name)
            if large is None and large_documents.has_large_statements(request):
                env = selection.env if validate else None
                large = await self._prepare_upsert(op, collection, document, writer, env)
                continue
            if large is not None and large.is_stale:
                await large.replan(op)
                continue
            try:
                self._upsert(
                    collection,
                    selection,
                    large or document,
                    result,
                    writer,
                    index,
                    multi=multi,
                    validate=validate,
                    keep_images=keep_images,
                )
            except IntentConflictError as conflict:
                await ended(op, conflict)  # only the insert is repeated, so it may be a duplicate
            else:
                return

    @pausable
    async def _prepare_upsert(
        self, op: Operation, c: Collection, document: Document, writer: Writer, env: Env | None
    ) -> PreparedWrite:
        """Prepare the insert of an upsert, which is validated if `env` is given."""

        def compute(write: PreparedWrite) -> None:
            write.raw, write.document = _storable(document)

        def plan(write: PreparedWrite, planned: Plan) -> None:
            planned.watch(c)
            if env is not None:
                self._validators.check(c, write.document, env)
            planned.insert(c, write.raw, write.document, upsert=True)

        return await large_documents.prepare(op, writer, document, compute, plan)

    def _upsert(
        self,
        collection: Collection,
        selection: Selection,
        made: Document | PreparedWrite,
        result: UpdateResult,
        writer: Writer,
        index: int,
        *,
        multi: bool,
        validate: bool,
        keep_images: bool,
    ) -> None:
        """Insert the document that an upsert produced."""
        large = made if isinstance(made, PreparedWrite) else None
        raw, document = made.result() if isinstance(made, PreparedWrite) else _storable(made)
        validate = validate and bool(collection.options.get("validator"))
        if validate and large is None:
            self._validators.check(collection, document, selection.env)
        selection.scope.check()
        if shard_key_change.upserts_on_other_shard(
            selection.scope, document, multi=multi, writer=writer
        ):
            result.upserted_id = document["_id"]
            result.after = result.leaving = document
            return
        with writer.unit() as unit:
            if large is None or not large.apply(unit, collection):
                if validate and large is not None:
                    self._validators.check(collection, document, selection.env)
                unit.insert(collection, raw, document, upsert=True)
            result.upserted_id = document["_id"]
            result.after = document
            if writer.retryable:
                writer.record(unit, index, update_record(result, keep_images=keep_images))
            writer.commit(unit)
