"""Execution of a batch of inserts, for `insert` and `bulkWrite`.

A batch is applied in write units that contain no await. Between units, the command yields to the
event loop and looks the collection up again.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding.wide_documents import try_wide_document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.batching import cache_sized
from psdb_base.scheduling.pausing import LARGE_BYTES, hosted, pausable
from psdb_query.context import Env
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import INTERRUPTION_CODES
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.timeseries import prepare_measurement
from psdb_shardsvr.concurrency.write_timeout import waiting
from psdb_shardsvr.core.query_contexts import QueryContexts
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.versions import ShardVersionCheck
from psdb_shardsvr.transactions.waiting import ended
from psdb_shardsvr.writes import documents, large_documents, units, wide_writes
from psdb_shardsvr.writes.documents import DocumentPreparer
from psdb_shardsvr.writes.large_documents import PreparedWrite
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.wide_writes import WideWrite
from psdb_shardsvr.writes.writer import Plan, Unit, Writer
from psdb_store.records.collection import Collection
from psdb_store.transactions.write_intents import IntentConflictError
from psdb_store.write_unit import WriteUnit

_PER_DOCUMENT_ERRORS: Final = frozenset(
    {
        int(Code.COLLECTION_UUID_MISMATCH),
        int(Code.COMMAND_NOT_SUPPORTED_ON_VIEW),
        int(Code.OPERATION_NOT_SUPPORTED_IN_TRANSACTION),
    }
)
"""Collection-level errors that MongoDB reports as a write error for each document."""


class InsertRun:
    """Inserts one batch of documents, tracking the count and the errors.

    Attributes:
        done: The number of documents processed.
        count: The number of documents inserted.
        errors: The write errors, with their indexes in the batch.

    Args:
        name: The collection's name.
        ordered: Stop at the first error.
        validate: False with `bypassDocumentValidation`.
        first: The index of the first document among the command's statements.
    """

    def __init__(
        self,
        executor: InsertExecutor,
        request: Request,
        name: str,
        writer: Writer,
        *,
        ordered: bool,
        validate: bool,
        first: int = 0,
    ) -> None:
        self.request = request
        self._executor = executor
        self.name = name
        self.writer = writer
        self.ordered = ordered
        self.validate = validate
        self.fills = not request.args.get("bypassEmptyTsReplacement", False)
        self.first = first
        self.done = 0
        self.count = 0
        self.errors: list[tuple[int, MongoError]] = []
        self._conflict: IntentConflictError | None = None
        self._decoded: list[Document] | None = None
        self._prepared: PreparedWrite | None = None
        self._declined: bytes | None = None  # by `_insert_wide`

    async def run(self, raws: list[bytes], decoded: list[Document] | None = None) -> None:
        """Insert `raws`. `decoded` holds the same documents, if the caller has decoded them."""
        executor, request, self._decoded = self._executor, self.request, decoded
        uuid = request.args.get("collectionUUID")
        while self.done < len(raws):
            with waiting():
                await executor.storage.engine.throttle()
            try:
                executor.collections.check_uuid(request.op, request.db, self.name, uuid)
                collection = await executor.collections.for_write(request.op, request.db, self.name)
                executor.collections.check_uuid(request.op, request.db, self.name, uuid)
            except MongoError as error:
                if error.code not in _PER_DOCUMENT_ERRORS:
                    raise
                self._refuse(error, len(raws))
                return
            if self._needs_preparing(raws[self.done]):
                raw = raws[self.done]
                if self._declined is raw:
                    self._prepared = await self._prepare(collection, raw)
                elif not await hosted(self._insert_wide(collection, raw)):
                    self._declined = raw
                continue
            if self._prepared is not None and self._prepared.is_stale:
                with large_documents.sole_writer(collection):
                    await self._prepared.replan(request.op)
                continue
            self.done, stopped = self._unit(collection, raws, self.done)
            if self._conflict is not None:
                conflict, self._conflict = self._conflict, None
                await ended(request.op, conflict)
            if stopped or self.done == len(raws):
                return
            await request.op.yield_point()

    def _needs_preparing(self, raw: bytes) -> bool:
        return len(raw) >= LARGE_BYTES and (
            self._prepared is None or self._prepared.source is not raw
        )

    @pausable
    async def _insert_wide(self, collection: Collection, raw: bytes) -> bool:
        """Insert the next document if it is wide and needs no special handling."""
        executor, op, index = self._executor, self.request.op, self.first + self.done
        if self.writer.fresh_numbers(index, 1) is None or not wide_writes.accepts(op, collection):
            return False
        wide = try_wide_document(raw)
        if wide is None:
            return False
        write = WideWrite(
            op, collection, executor.versions.scope(self.request, self.name), self.writer
        )
        identifier = wide.id_field["_id"] if wide.id_field else executor.preparer.new_id()
        if not write.store(wide, identifier, index, {"n": 1}):
            return False
        self.done += 1
        self.count += 1
        return True

    @pausable
    async def _prepare(self, collection: Collection, raw: bytes) -> PreparedWrite:
        executor = self._executor

        def compute(write: PreparedWrite) -> None:
            write.raw, write.document = executor.preparer.prepare_insert(raw, fills=self.fills)

        def plan(write: PreparedWrite, planned: Plan) -> None:
            stored = write.raw, write.document
            if collection.is_timeseries:
                stored = prepare_measurement(collection, *stored)
            planned.watch(collection)
            if self.validate and collection.options.get("validator"):
                executor.validators.check(collection, stored[1], executor.contexts.env())
            planned.insert(collection, *stored)

        with large_documents.sole_writer(collection):
            return await large_documents.prepare(self.request.op, self.writer, raw, compute, plan)

    def _insert(
        self,
        unit: Unit,
        collection: Collection,
        raw: bytes,
        owned: Ownership | None,
        env: Env | None,
    ) -> None:
        """Check and insert one document."""
        executor, prepared = self._executor, None
        if len(raw) >= LARGE_BYTES:
            prepared, self._prepared = self._prepared, None
        if prepared is None:
            raw, document = executor.preparer.prepare_insert(raw, fills=self.fills)
        else:
            raw, document = prepared.result()
        if collection.is_timeseries:
            raw, document = prepare_measurement(collection, raw, document)
        if owned is not None and not owned.owns(document):
            raise not_owned(owned.ns)
        if prepared is not None and prepared.apply(unit, collection):
            return
        if env is not None:
            executor.validators.check(collection, document, env)
        unit.insert(collection, raw, document)

    def _refuse(self, error: MongoError, end: int) -> None:
        """Record an error for each remaining document, or only the next if it ends the batch."""
        last = self.done + 1 if self.writer.failed(error) or self.ordered else end
        self.errors += [(position, error) for position in range(self.done, last)]
        self.done = last

    def _unit(self, collection: Collection, raws: list[bytes], position: int) -> tuple[int, bool]:
        """Insert documents in one write unit. Return the next position and whether to stop."""
        executor, writer = self._executor, self.writer
        env = (
            executor.contexts.env()
            if self.validate and collection.options.get("validator")
            else None
        )
        is_cheap = not (collection.secondary or collection.options or self.request.op.snapshot)
        stop, sizes = False, units.next_sizes(raws, position, is_cheap=is_cheap)
        end = position + len(sizes)
        scope = executor.versions.scope(self.request, self.name)
        scope.check()
        owned = scope.ownership
        with writer.unit() as unit:
            if env is None:
                for piece in cache_sized(raws[position:end], sum(sizes)):
                    if not self._bulk_insert(unit, collection, piece, position, owned):
                        break
                    position += len(piece)
            while position < end:
                raw = raws[position]
                try:
                    if writer.retryable and writer.result(self.first + position) is not None:
                        self.count += 1
                    else:
                        self._insert(unit, collection, raw, owned, env)
                        writer.record(unit, self.first + position, {"n": 1})
                        self.count += 1
                except IntentConflictError as conflict:
                    self._conflict = conflict
                    break
                except MongoError as error:
                    if error.code in INTERRUPTION_CODES:
                        raise
                    self.errors.append((position, error))
                    stop = writer.failed(error) or self.ordered
                position += 1
                if stop:
                    break
            writer.commit(unit)
        return position, stop

    def _bulk_insert(
        self,
        unit: Unit,
        collection: Collection,
        raws: list[bytes],
        at: int,
        owned: Ownership | None,
    ) -> bool:
        """Bulk-insert documents. Return False, changing nothing, if any needs individual checks."""
        numbers = self.writer.fresh_numbers(self.first + at, len(raws))
        if type(unit) is not WriteUnit or numbers is None or collection.is_timeseries:
            return False
        if len(raws) == 1 or not self.writer.optimizations.allows("bulkInsert"):
            return False
        decoded = self._decoded and self._decoded[at : at + len(raws)]
        found = documents.try_plain_documents(raws, decoded)
        try:
            if found is None or not (owned is None or all(map(owned.owns, found[0]))):
                return False
        except MongoError:
            return False
        if not unit.insert_all(collection, raws, *found):
            return False
        self.writer.optimizations.count("bulkInsert")
        unit.statements(numbers, {"n": 1})
        self.count += len(raws)
        return True


def not_owned(ns: str) -> MongoError:
    """Return StaleConfig (13388) for a document that was routed to the wrong shard."""
    return MongoError(
        Code.STALE_CONFIG, f"a document of {ns} was sent to a shard that does not own it"
    )


class InsertExecutor:
    """Executes inserts; each batch of documents is an `InsertRun`."""

    def __init__(
        self,
        storage: Storage,
        collections: CollectionAccess,
        contexts: QueryContexts,
        versions: ShardVersionCheck,
        validators: Validators,
        preparer: DocumentPreparer,
    ) -> None:
        self.storage = storage
        self.collections = collections
        self.contexts = contexts
        self.versions = versions
        self.validators = validators
        self.preparer = preparer

    def begin(
        self,
        request: Request,
        name: str,
        writer: Writer,
        *,
        ordered: bool,
        validate: bool,
        first: int = 0,
    ) -> InsertRun:
        return InsertRun(
            self, request, name, writer, ordered=ordered, validate=validate, first=first
        )
