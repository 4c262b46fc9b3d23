"""Decoding of the documents that clients insert, and their completion with `_id` and timestamps.

Three codecs give the same batch: one for plain documents, one for a document with very many fields,
and the exact one. The first two apply only if nothing but an `_id` must be added or moved.
"""

from __future__ import annotations

from operator import itemgetter
from typing import Any, Final

from bson.objectid import ObjectId
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec, extjson
from psdb_base.encoding.wide_documents import WideDocument, try_wide_document
from psdb_base.errors import MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX, NESTING_STORED_MAX
from psdb_base.scheduling.pausing import LARGE_BYTES, pausable
from psdb_query.updates.upserts import check_single_id
from psdb_server.arguments.empty_timestamps import with_current_time
from psdb_server.optimizations import Optimizations
from psdb_shardsvr.catalog.timeseries import prepare_measurement
from psdb_shardsvr.writes.batch import Batch, Kind
from psdb_shardsvr.writes.target import WriteTarget
from psdb_store.records.record import Record
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import Random

_ID_ELEMENT: Final = b"\x07_id\x00"
_ID_NAME: Final = _ID_ELEMENT[1:]
_FIRST_NAME_AT: Final = 5
_PLAIN_IDS: Final = frozenset(b"%c_id\x00" % kind for kind in b"\x01\x02\x05\x07\x09\x10\x12")
"""The first bytes of documents whose `_id` is a number, string, binary, ObjectId or date."""
_first_bytes: Final = itemgetter(slice(4, 9))
_EMPTY_TIMESTAMP: Final = b'{"t":0,"i":0}'


@pausable
def try_plain_documents(
    raws: list[bytes], decoded: list[Document] | None = None
) -> tuple[list[Document], list[bytes]] | None:
    """Return documents and their JSON lines, if all are plain and complete."""
    joined = b"".join(raws)
    if len(joined) > DOCUMENT_BYTES_MAX or not _PLAIN_IDS.issuperset(map(_first_bytes, raws)):
        return None
    found = extjson.plain_lines(raws, joined, NESTING_STORED_MAX, decoded)
    if found is None or (0x11 in joined and _EMPTY_TIMESTAMP in b"".join(found[1])):
        return None
    return found


class NewDocuments(Struct):
    """Turns new documents into batches."""

    clock: HybridClock
    random: Random
    optimizations: Optimizations

    def new_id(self) -> ObjectId:
        return self.random.object_id()

    @pausable
    def inserts(
        self,
        target: WriteTarget,
        raws: list[bytes],
        decoded: list[Document] | None = None,
        *,
        fills: bool = True,
    ) -> Batch:
        """Return the batch that inserts documents, of which a large one must be alone.

        Args:
            decoded: The same documents, if the caller has decoded them.
            fills: Replace empty timestamps by the current cluster time.
        """
        if not target.collection.is_timeseries:
            wide = try_wide_document(raws[0]) if len(raws[0]) >= LARGE_BYTES else None
            if wide is not None and self.is_complete(wide):
                identifier = wide.id_field["_id"] if wide.id_field else self.new_id()
                return self.wide(target, "insert", wide, identifier)
            if self.optimizations.allows("bulkInsert"):
                is_small = len(raws[0]) < LARGE_BYTES
                if is_small and not raws[0].startswith(_ID_NAME, _FIRST_NAME_AT):
                    raws, decoded = self._with_leading_ids(raws, decoded)
                if plain := try_plain_documents(raws, decoded):
                    return Batch("insert", raws, *plain)
        batch = Batch("insert", list(raws), [{}] * len(raws))
        for at, raw in enumerate(raws):
            try:
                if len(raw) <= DOCUMENT_BYTES_MAX:  # or else `check` need not read it
                    batch.raws[at], batch.documents[at] = self._completed(target, raw, fills=fills)
            except MongoError as error:
                batch.reject(at, error)
        return batch

    def _with_leading_ids(
        self, raws: list[bytes], decoded: list[Document] | None
    ) -> tuple[list[bytes], list[Document] | None]:
        """Begin each document with its `_id` or a new one, unless some need the exact codec.

        Some drivers, such as that of Node.js, append the `_id` that they generate.
        """
        decoded = bson_codec.decode_many(raws, b"".join(raws), NESTING_STORED_MAX, decoded)
        if decoded is None:
            return raws, None
        decoded = [{"_id": None if "_id" in each else self.new_id(), **each} for each in decoded]
        return bson_codec.encode_plain(decoded), decoded

    def is_complete(self, wide: WideDocument) -> bool:
        """Return whether a document may be passed to `wide`."""
        return self.optimizations.allows("wideDocuments") and not any(
            _EMPTY_TIMESTAMP in members for members in wide.members
        )

    @pausable
    def wide(
        self,
        target: WriteTarget,
        kind: Kind,
        wide: WideDocument,
        identifier: Any,
        record: Record | None = None,
    ) -> Batch:
        """Return the batch that stores a wide document under an `_id`, in place of any record."""
        stored = wide.with_id(identifier)
        if stored is None or not (record is None or record.is_plain):
            old, new = None if record is None else record.peek(), {"_id": None} | wide.decode()
            batch = Batch(kind).add(record, old, new | {"_id": identifier})
        else:
            self.optimizations.count("wideDocuments")
            batch = Batch(kind, [stored[0]], [{"_id": identifier}], [stored[1]])
            if record is not None:
                batch.records, batch.olds = [record], [{"_id": identifier}]
            batch.fields = frozenset(("_id",))
            batch.decode(target.key_fields)
        if record is not None and wide.raw == record.raw:
            batch.raws[0] = b""
        return batch

    @pausable
    def _completed(self, target: WriteTarget, raw: bytes, *, fills: bool) -> tuple[bytes, Document]:
        document = bson_codec.decode(raw)
        check_single_id(document)
        if next(iter(document), None) != "_id":
            raw = self._with_id_first(raw, document)
            document = bson_codec.decode(raw)
        if fills and 0x11 in raw:
            filled = with_current_time(document, self.clock)
            if filled is not document:
                raw, document = bson_codec.encode(filled), filled
        if target.collection.is_timeseries:
            return prepare_measurement(target.collection, raw, document)
        return raw, document

    def _with_id_first(self, raw: bytes, document: Document) -> bytes:
        """Move `_id` to the front, or generate one, leaving all other bytes unchanged."""
        if "_id" not in document:
            return bson_codec.with_size(_ID_ELEMENT + self.new_id().binary + raw[4:])
        start, end = next(row[2:] for row in bson_codec.iterate(raw) if row[0] == "_id")
        start -= len(_ID_ELEMENT)
        return bson_codec.with_size(raw[start:end] + raw[4:start] + raw[end:])
