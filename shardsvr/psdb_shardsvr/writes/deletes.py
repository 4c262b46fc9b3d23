"""Execution of one delete statement, for `delete`, `findAndModify` and `bulkWrite`."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import LARGE_BYTES, pausable
from psdb_server.dispatch.command import Request
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.sharding.critical_sections import CriticalSections
from psdb_shardsvr.transactions.waiting import ended
from psdb_shardsvr.writes import large_documents
from psdb_shardsvr.writes.large_documents import PreparedWrite
from psdb_shardsvr.writes.selections import (
    DocumentSelector,
    Matches,
    Selection,
    planned,
    still_matching,
)
from psdb_shardsvr.writes.writer import Plan, Writer
from psdb_store.records.change_set import Version
from psdb_store.records.collection import Collection, Record
from psdb_store.records.record import pieces_of
from psdb_store.transactions.write_intents import IntentConflictError
from psdb_store.write_unit import WriteUnit


def _is_large(collection: Collection, record: Record) -> bool:
    """Return whether deleting a record takes more than decoding it."""
    return len(record.raw) >= LARGE_BYTES and bool(
        collection.secondary or collection.keeps_pre_images
    )


@pausable
async def _prepare(
    request: Request, collection: Collection, record: Record, writer: Writer
) -> PreparedWrite:
    raw = record.raw

    def compute(write: PreparedWrite) -> None:
        write.raw, write.document = raw, record.peek()

    def plan(write: PreparedWrite, planned: Plan) -> None:
        planned.delete(collection, record.rid, Version(raw, write.document, record.is_plain))

    return await large_documents.prepare(request.op, writer, record, compute, plan)


def _delete_some(
    collection: Collection, records: list[Record], writer: Writer, large: PreparedWrite | None
) -> tuple[int, IntentConflictError | None]:
    """Delete records in one unit. Return the count, and the intent conflict that stopped it."""
    with writer.unit() as unit:
        done, conflict = 0, None
        if large is not None and large.apply(unit, collection):
            done = 1
        elif (
            len(records) > 1
            and type(unit) is WriteUnit
            and writer.optimizations.allows("updateBatches")
        ):
            for piece in pieces_of(records):
                if not unit.delete_all(collection, piece):
                    break
                writer.optimizations.count("updateBatches")
                done += len(piece)
        for record in records[done:]:
            try:
                unit.delete(collection, record)
            except IntentConflictError as error:
                conflict = error
                break
            done += 1
        writer.commit(unit)
    return done, conflict


class DeleteExecutor:
    """Executes delete statements."""

    def __init__(
        self, collections: CollectionAccess, selector: DocumentSelector, sections: CriticalSections
    ) -> None:
        self._collections = collections
        self._selector = selector
        self._sections = sections

    async def execute(
        self,
        request: Request,
        selection: Selection,
        *,
        multi: bool,
        writer: Writer,
        index: int,
        keep_image: bool = False,
    ) -> tuple[int, Document | None]:
        """Run one delete statement.

        Return the number of deleted documents and, with `keep_image`, the deleted document.
        """
        collection = await self._selector.writable(request, selection)
        if collection is None:
            return 0, None
        if multi:
            selection.scope.check()
            count: int = await self._sections.multi_write(
                collection.ns, lambda: self._delete_many(request, collection, selection, writer)
            )
            return count, None
        return await self._delete_first(request, selection, writer, index, keep_image=keep_image)

    async def _delete_first(
        self,
        request: Request,
        selection: Selection,
        writer: Writer,
        index: int,
        *,
        keep_image: bool,
    ) -> tuple[int, Document | None]:
        """Delete the first match, waiting for any transaction that has a write intent on it."""
        large = record = None
        while True:
            collection = await self._selector.writable(request, selection)
            if collection is None:
                return 0, None
            state = self._collections.state_of(request.op, collection)
            if record is None or state.get(record.rid) is not record:
                record = await self._selector.first_match(request, collection, selection)
            selection.scope.check()
            if record is None:
                return 0, None
            if large is None or large.source is not record:
                large = None
                if _is_large(collection, record):
                    large = await _prepare(request, collection, record, writer)
                    continue
            elif large.is_stale:
                await large.replan(request.op)
                continue
            image = None if not keep_image else large.document if large else record.document()
            try:
                with writer.unit() as unit:
                    if large is None or not large.apply(unit, collection):
                        unit.delete(collection, record)
                    if writer.retryable:
                        result: Document = {"n": 1, "before": image} if keep_image else {"n": 1}
                        writer.record(unit, index, result)
                    writer.commit(unit)
            except IntentConflictError as conflict:
                await ended(request.op, conflict)
            else:
                return 1, image

    async def _delete_many(
        self, request: Request, collection: Collection, selection: Selection, writer: Writer
    ) -> int:
        """Delete all matches, in several write units."""
        execution = await planned(
            self._collections.state_of(request.op, collection), selection, limit=None
        )
        request.op.ran(execution)
        deleted, matches = 0, Matches(execution)
        while True:
            batch = await self._selector.latest_matches(request, collection, selection, matches)
            large = None
            while batch:
                if large is not None and large.source is not batch[0]:
                    large = None
                if (
                    len(batch) == 1
                    and _is_large(collection, batch[0])
                    and (large is None or large.is_stale)
                ):
                    if large is None:
                        large = await _prepare(request, collection, batch[0], writer)
                    else:
                        await large.replan(request.op)
                    await self._selector.resume(request, collection, selection)
                    state = self._collections.state_of(request.op, collection)
                    if state.get(batch[0].rid) is not batch[0]:
                        batch = still_matching(collection, execution, batch)
                    continue
                done, conflict = _delete_some(collection, batch, writer, large)
                deleted += done
                if conflict is None:
                    break
                await ended(request.op, conflict)
                await self._selector.resume(request, collection, selection)
                batch = still_matching(collection, execution, batch[done:])
            if matches.done:
                return deleted
            await request.op.yield_point()
            await self._selector.resume(request, collection, selection)
