"""Update statements whose replacement is a wide document; see `wide_writes`."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding.wide_documents import WideDocument, fields_of
from psdb_base.scheduling.pausing import pausable
from psdb_server.dispatch.command import Request
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.writes import wide_writes
from psdb_shardsvr.writes.selections import DocumentSelector, Selection
from psdb_shardsvr.writes.updates import UpdateResult, compile_update_statement, update_record
from psdb_shardsvr.writes.wide_writes import WideWrite
from psdb_shardsvr.writes.writer import Writer
from psdb_world.ports import Random

_SIMPLE_FIELDS: Final = frozenset({"collation", "hint", "multi", "q", "sort", "u", "upsert"})


class WideReplacements:
    """Executes such statements without decoding the replacement or the old document."""

    def __init__(
        self, collections: CollectionAccess, selector: DocumentSelector, random: Random
    ) -> None:
        self._collections = collections
        self._selector = selector
        self._random = random

    @pausable
    async def execute(
        self,
        request: Request,
        name: str,
        selection: Selection,
        statement: Document,
        writer: Writer,
        index: int,
    ) -> UpdateResult | None:
        """Run a statement, or return None, with no effect, if it needs the ordinary path."""
        if selection.multi or not _SIMPLE_FIELDS.issuperset(statement):
            return None
        wide: WideDocument = statement["u"]
        # A replacement of `_id` alone determines the new `_id`, and raises the same errors.
        update = compile_update_statement({**statement, "u": wide.id_field}, selection)
        if statement.get("upsert"):
            await self._collections.for_write(request.op, request.db, name)
        c = await self._selector.writable(request, selection)
        if c is None or not wide_writes.accepts(request.op, c):
            return None
        record = await self._selector.first_match(request, c, selection)
        write = WideWrite(request.op, c, selection.scope, writer, record, is_upsert=record is None)
        if record is not None:
            if not record.is_plain or wide.raw == record.raw:
                return None
            new = update.apply(fields_of(record.raw, ["_id"]), selection.env)
            result = UpdateResult(matched=1, modified=1)
        elif statement.get("upsert") and selection.scope.supplied is None:
            new = update.upsert(selection.spec, selection.env, self._random.object_id)
            result = UpdateResult(upserted_id=new["_id"])
        else:
            return None
        stored = update_record(result, keep_images=False)
        return result if "_id" in new and write.store(wide, new["_id"], index, stored) else None
