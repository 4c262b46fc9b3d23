"""Execution of inserts, for `insert`, `bulkWrite` and the commands that fill a new collection.

Between write units, the command yields to the event loop and looks the collection up again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import starmap
from typing import Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.batching import cache_sized
from psdb_base.scheduling.pausing import LARGE_BYTES, count_work, pausable
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import COMMAND_ERROR_CODES
from psdb_server.dispatch.replies import write_error
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.sharding.acquisitions import Acquisitions
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.new_documents import NewDocuments
from psdb_shardsvr.writes.storing import Outcome, store
from psdb_shardsvr.writes.target import WriteTarget, id_error
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import Unit, Writer
from psdb_store.records.collection import Collection

_PER_DOCUMENT_ERRORS: Final = frozenset(
    {
        int(Code.COLLECTION_UUID_MISMATCH),
        int(Code.COMMAND_NOT_SUPPORTED_ON_VIEW),
        int(Code.DATABASE_DIFFER_CASE),
        int(Code.OPERATION_NOT_SUPPORTED_IN_TRANSACTION),
        int(Code.USER_WRITES_BLOCKED),
    }
)
"""Collection-level errors that MongoDB reports as a write error for each document."""


def insert_reply(count: int, errors: Sequence[tuple[int, MongoError]]) -> Document:
    """Return the reply to `insert`, given the errors with the positions of their documents."""
    if not errors:
        return {"n": count}
    return {"n": count, "writeErrors": list(starmap(write_error, errors))}


class InsertExecutor(Struct):
    """Executes inserts; those of one command are an `InsertRun`."""

    storage: Storage
    collections: CollectionAccess
    acquisitions: Acquisitions
    validators: Validators
    new_documents: NewDocuments

    async def fill(
        self,
        writer: Writer,
        target: WriteTarget,
        raws: list[bytes],
        decoded: list[Document] | None = None,
        *,
        fills: bool = True,
    ) -> None:
        """Insert into a temporary collection, and raise the first error."""

        async def resume() -> bool:
            return True

        done = 0
        while done < len(raws):
            await self.storage.engine.throttle()
            batches = self.batches(target, raws, decoded, done, len(raws), fills=fills)
            outcome = await store(writer, target, batches, resume)
            outcome.raise_error()
            done += outcome.done
            await writer.op.yield_point()

    @pausable
    def batches(
        self,
        target: WriteTarget,
        raws: list[bytes],
        decoded: list[Document] | None,
        start: int,
        end: int,
        *,
        fills: bool,
    ) -> Iterator[Batch]:
        """Yield the batches of the write unit that begins at `start` and ends by `end`."""
        c = target.collection
        is_cheap = not (c.secondary or c.has_validator) and c.is_ordinary
        sizes = units.next_sizes(raws, start, is_cheap=is_cheap)[: end - start]
        for piece in cache_sized(raws[start : start + len(sizes)], sum(sizes)):
            documents = decoded[start : start + len(piece)] if decoded else None
            yield self.new_documents.inserts(target, piece, documents, fills=fills)
            start += len(piece)


class InsertRun(Struct):
    """The inserts of one command into the collection `name`.

    Attributes:
        ordered: Stop at the first error.
        first: The index of the first document among the command's statements.
        done: The number of documents processed.
        errors: The write errors, with the positions of their documents.
    """

    executor: InsertExecutor
    request: Request
    name: str
    writer: Writer
    ordered: bool
    first: int = 0
    done: int = 0
    errors: list[tuple[int, MongoError]] = []
    _has_stopped: bool = False

    @property
    def count(self) -> int:
        """The number of documents inserted."""
        return self.done - len(self.errors)

    async def run(self, raws: list[bytes], decoded: list[Document] | None = None) -> None:
        """Insert `raws`. `decoded` holds the same documents, if the caller has decoded them."""
        collections, op, db = self.executor.collections, self.request.op, self.request.db
        uuid = self.request.args.get("collectionUUID")
        while True:
            await collections.throttle(f"{db}.{self.name}", is_single=len(raws) == 1)
            try:
                collections.check_uuid(op, db, self.name, uuid)
                if self.executor.storage.collection(db, self.name) is None:
                    if self._fails_at_once(raws):
                        return
                collection = await collections.for_write(op, db, self.name)
                collections.check_uuid(op, db, self.name, uuid)
            except MongoError as error:
                if error.code not in _PER_DOCUMENT_ERRORS:
                    raise
                while self.done < len(raws) and not self._has_stopped:
                    self._fail(self.done, error)
                    self.done += 1
                return
            await self._unit(collection, raws, decoded)
            if self._has_stopped or self.done == len(raws):
                return
            await op.yield_point()

    def _fails_at_once(self, raws: list[bytes]) -> bool:
        """Reject an invalid document that ends the command, which then creates no collection."""
        raw, is_last = raws[self.done], self.ordered or self.done + 1 == len(raws)
        if not is_last or len(raw) >= LARGE_BYTES or (error := id_error(raw)) is None:
            return False
        self._fail(self.done, error)
        self.done += 1
        return True

    async def _unit(
        self, collection: Collection, raws: list[bytes], decoded: list[Document] | None
    ) -> None:
        executor, request = self.executor, self.request
        scope = executor.acquisitions.scope(request, self.name)
        scope.check()
        end = len(raws)
        if not self.writer.is_first_attempt(self.first + end):
            end = self._skip_executed(min(end, self.done + units.DOCUMENTS_MAX))
            if end == self.done:
                return

        async def resume() -> bool:
            latest = await executor.collections.ready(request.op, request.db, self.name)
            scope.check()
            return latest is collection

        validators = None if request.args.get("bypassDocumentValidation") else executor.validators
        target = WriteTarget(collection, validators, ownership=scope.ownership, op=request.op)
        target.gained = scope.gained_ranges(request.op.snapshot)
        fills = not request.args.get("bypassEmptyTsReplacement")
        batches = executor.batches(target, raws, decoded, self.done, end, fills=fills)
        ordered = self.ordered or self.writer.all_or_nothing
        outcome = await store(self.writer, target, batches, resume, self._note, ordered=ordered)
        count_work(0, outcome.size)  # `bulkWrite` may continue with another collection

    def _skip_executed(self, end: int) -> int:
        """Pass over the statements that an earlier attempt has run; return where the next begin."""
        for at in range(self.done, end):
            try:
                if self.writer.result(self.first + at) is None:
                    continue
            except MongoError as error:
                if at == self.done:
                    self._fail(at, error.copy())
            if at > self.done:
                return at
            self.done += 1
            if self._has_stopped:
                return self.done
        return end

    def _note(self, unit: Unit, outcome: Outcome) -> None:
        self.writer.record(unit, outcome.stored(self.first + self.done), {"n": 1})
        for at, error in outcome.errors:
            self._fail(self.done + at, error)
        self.done += outcome.done

    def _fail(self, at: int, error: MongoError) -> None:
        if error.code in COMMAND_ERROR_CODES:  # such as a write conflict, which drivers retry
            raise error.copy()
        self.errors.append((at, error))
        self._has_stopped = self.writer.failed(error) or self.ordered
