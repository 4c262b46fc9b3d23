"""Execution of one update statement, for `update`, `findAndModify` and `bulkWrite`."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from msgspec import Struct, field

from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding.wide_documents import WideDocument, fields_of
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import LARGE_BYTES, pausable
from psdb_query.updates import Update
from psdb_query.updates.upserts import check_filter
from psdb_server.dispatch.command import Request
from psdb_shardsvr.catalog import timeseries
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.documents import Target
from psdb_shardsvr.writes.new_documents import DocumentPreparer
from psdb_shardsvr.writes.selections import DocumentSelector, Selection
from psdb_shardsvr.writes.shard_key_change import leaves_shard
from psdb_shardsvr.writes.storing import Outcome, store
from psdb_shardsvr.writes.update_batches import try_update_batch, updated
from psdb_shardsvr.writes.update_outcomes import Outcomes
from psdb_shardsvr.writes.upsert_retry import ATTEMPTS_MAX, should_retry
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import Unit, Writer
from psdb_store.latch import Latch
from psdb_store.records.collection import Collection, Record
from psdb_store.records.record import pieces_of

_UPDATING: Final[dict[Record, Latch]] = {}
"""The large versions that are being updated. Only one update of a version can succeed."""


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
    update = selection.compiler.update(
        spec, statement.get("arrayFilters"), constants, supplied=supplied
    )
    selection.check()
    if statement.get("upsert") and list(selection.spec) != ["_id"]:
        check_filter(selection.filter.tree)
    return update


@pausable
def position_in(record: Record, selection: Selection, update: Update) -> str | None:
    """Return the array element for the positional operator `$`, if the update uses it."""
    if not update.needs_position:
        return None
    chosen = selection.filter
    return chosen.match_position(record.excerpt(chosen.fields), selection.env)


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


class UpdateStatement(Struct):
    """One compiled update statement, and its result so far.

    Attributes:
        index: Its index in its command.
        keeps_images: Return the document before and after the update, for `findAndModify`.
        wide: The replacement, if `update` replaces only `_id`.
    """

    request: Request
    selection: Selection
    update: Update
    writer: Writer
    index: int
    upsert: bool
    keeps_images: bool = False
    wide: WideDocument | None = None
    result: UpdateResult = field(default_factory=UpdateResult)

    def note(self, unit: Unit, outcome: Outcome) -> None:
        """Count the work of a write unit, and store the result for a retry."""
        result, batch = self.result, outcome.first
        if outcome.errors:
            return
        if batch.kind == "upsert":
            result.upserted_id = batch.documents[0]["_id"]
        else:
            result.matched += outcome.done
            result.modified += outcome.modified
        if batch.leaves:
            batch.decode()
            result.leaving = batch.documents[0]
        if self.keeps_images:
            batch.decode()
            result.before, result.after = next(iter(batch.olds), None), batch.documents[0]
        if self.writer.retryable:
            record = update_record(result, keep_images=self.keeps_images)
            self.writer.record(unit, (self.index,), record)


class UpdateExecutor(Struct):
    """Executes update statements, including upserts."""

    collections: CollectionAccess
    selector: DocumentSelector
    validators: Validators
    preparer: DocumentPreparer

    async def execute(self, statement: UpdateStatement) -> UpdateResult:
        selection = statement.selection
        attempts = ATTEMPTS_MAX if statement.upsert and not selection.multi else 1
        while True:
            attempts -= 1
            try:
                await self._update_matches(statement)
                if statement.upsert and not statement.result.matched:
                    await self._upsert(statement)
            except MongoError as error:
                if not attempts or not should_retry(
                    selection.filter.tree, selection.context.collation, error
                ):
                    raise
            else:
                return statement.result
            await statement.request.op.yield_point()

    def _target(self, statement: UpdateStatement, c: Collection, *, is_new: bool) -> Target:
        selection, names = statement.selection, None if is_new else statement.update.names
        bypasses = statement.request.args.get("bypassDocumentValidation")
        owned = selection.scope.ownership
        target = Target(c, None if bypasses else self.validators, selection.env, owned)
        if owned is not None and (names is None or not names.isdisjoint(target.key_fields[1:])):
            target.leaves_shard = partial(
                leaves_shard, selection.scope, statement.writer, multi=selection.multi
            )
        return target

    async def _update_matches(self, statement: UpdateStatement) -> None:
        request, selection, update = statement.request, statement.selection, statement.update
        while True:
            c: Collection | None
            if statement.upsert:
                c = await self.collections.for_write(request.op, request.db, selection.name)
            elif (c := await self.selector.writable(request, selection)) is None:
                return
            if c.is_timeseries:
                timeseries.check_update(
                    c, selection.spec, update, multi=selection.multi, upsert=statement.upsert
                )
            target = self._target(statement, c, is_new=False)
            outcomes = Outcomes(update, selection.context, target.update_env)
            change = partial(self._update, statement, target, outcomes)
            if await self.selector.write(request, c, selection, change, may_reappear=True):
                return

    async def _update(
        self, statement: UpdateStatement, target: Target, outcomes: Outcomes, records: list[Record]
    ) -> int:
        """Update the leading records in one write unit, and return their number."""
        request, first = statement.request, records[0]
        resume = partial(
            self.selector.may_continue, request, target.collection, statement.selection
        )
        if outcomes.lacks(records):
            await outcomes.prepare(request.op, records)
            await resume()
        if is_large := len(first.raw) >= LARGE_BYTES and not statement.writer.all_or_nothing:
            if first in _UPDATING:
                await request.op.wait(_opening_of(_UPDATING[first]))
                return 0
            _UPDATING[first] = Latch()
        try:
            batches = self._batches(statement, target, outcomes, records)
            outcome = await store(statement.writer, target, batches, resume, statement.note)
        finally:
            if is_large:
                _UPDATING.pop(first).open()
        outcome.raise_error()
        return outcome.done

    @pausable
    def _batches(
        self, statement: UpdateStatement, target: Target, outcomes: Outcomes, records: list[Record]
    ) -> Iterator[Batch]:
        update, selection = statement.update, statement.selection
        if statement.wide is not None:
            (record,) = records
            old = fields_of(record.raw, ["_id"]) if record.is_plain else record.peek()
            identifier = update.apply(old, selection.env)["_id"]
            yield self.preparer.wide(target, "replacement", statement.wide, identifier, record)
            return
        in_batches = len(records) > 1 and statement.request.op.optimizations.allows("updateBatches")
        for piece in pieces_of(records) if in_batches else (records,):
            if in_batches and (batch := try_update_batch(target, piece, update)) is not None:
                yield batch
                del batch  # see `store`
                continue
            for record in piece:
                if outcomes.is_scripted:
                    yield Batch(update.kind).add(record, *outcomes.take(record))
                else:
                    yield updated(target, record, update, position_in(record, selection, update))

    async def _upsert(self, statement: UpdateStatement) -> None:
        """Insert the document of an upsert that has matched nothing."""
        request, selection = statement.request, statement.selection
        document, wide = selection.scope.supplied, None
        if document is None:
            outcomes, wide = (
                Outcomes(statement.update, selection.context, selection.env),
                statement.wide,
            )
            document = await outcomes.upsert(request.op, selection.spec, self.preparer.new_id)

        @pausable
        def batches(target: Target) -> Iterator[Batch]:
            if wide is None:
                yield Batch("upsert").add(None, None, document)
            else:
                yield self.preparer.wide(target, "upsert", wide, document["_id"])

        async def resume(c: Collection) -> bool:
            latest = await self.collections.ready(request.op, request.db, selection.name)
            selection.scope.check()
            return latest is c

        while True:  # only the insert is repeated after a wait, so it may become a duplicate
            c = await self.collections.for_write(request.op, request.db, selection.name)
            selection.scope.check()
            target = self._target(statement, c, is_new=True)
            outcome = await store(
                statement.writer, target, batches(target), partial(resume, c), statement.note
            )
            outcome.raise_error()
            if outcome.done:
                return


async def _opening_of(latch: Latch) -> None:
    await latch
