"""Execution of one delete statement, for `delete`, `findAndModify` and `bulkWrite`."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import pausable
from psdb_server.dispatch.command import Request
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.documents import Target
from psdb_shardsvr.writes.selections import DocumentSelector, Selection
from psdb_shardsvr.writes.storing import Outcome, Resume, store
from psdb_shardsvr.writes.writer import Unit, Writer
from psdb_store.records.collection import Collection, Record
from psdb_store.records.record import pieces_of


class DeleteStatement(Struct):
    """One delete statement and its result.

    Attributes:
        index: Its index in its command.
        keeps_image: Set `image` to the deleted document, for `findAndModify`.
    """

    selection: Selection
    writer: Writer
    index: int
    keeps_image: bool = False
    count: int = 0
    image: Document | None = None

    async def run(self, selector: DocumentSelector, request: Request) -> None:
        while (collection := await selector.writable(request, self.selection)) is not None:
            resume = partial(selector.may_continue, request, collection, self.selection)
            change = partial(self._delete, collection, resume)
            if await selector.write(
                request, collection, self.selection, change, may_reappear=False
            ):
                return

    async def _delete(self, collection: Collection, resume: Resume, records: list[Record]) -> int:
        target = Target(collection, None)
        outcome = await store(self.writer, target, self._batches(records), resume, self._note)
        outcome.raise_error()
        return outcome.done

    @pausable
    def _batches(self, records: list[Record]) -> Iterator[Batch]:
        for piece in pieces_of(records):
            yield Batch("delete", records=piece, olds=[piece[0].peek()] if self.keeps_image else [])

    def _note(self, unit: Unit, outcome: Outcome) -> None:
        self.count += outcome.modified
        if self.keeps_image:
            self.image = outcome.first.olds[0]
        if outcome.modified:
            result: Document = {"n": 1, "before": self.image} if self.keeps_image else {"n": 1}
            self.writer.record(unit, (self.index,), result)
