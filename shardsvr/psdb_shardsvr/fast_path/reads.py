"""Decoding of `find` and `aggregate` requests for `psdb_shardsvr.reads.prepared_reads`."""

from __future__ import annotations

import struct
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.document_arrays import array_pieces, joined
from psdb_base.errors import MongoError, without_traceback
from psdb_base.limits import YIELD_BYTES
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_server.dispatch.replies import close_body, document_elements
from psdb_server.dispatch.templates import RequestTemplate
from psdb_shardsvr.fast_path.base import CollectionCommand, FastPathContext
from psdb_shardsvr.reads.prepared_reads import PreparedRead, prepare_find, prepare_stages, stage_of
from psdb_shardsvr.reads.prepared_stages import SUPPORTED_STAGES
from psdb_shardsvr.reads.source import ReadSource
from psdb_store.records.collection import Collection
from psdb_store.records.states import State
from psdb_store.transactions.transaction import Transaction

_BY_INT: Final = b"\x03filter\0\x0e\0\0\0\x10_id\0"
_BY_OBJECT_ID: Final = b"\x03filter\0\x16\0\0\0\x07_id\0"
_ID_AT: Final = len(_BY_INT)
_FILTER: Final = b"\x03filter\0"
_CURSOR: Final = struct.Struct("<8si12s")
_CURSOR_OF_ONE: Final = struct.Struct("<8si12si3s")
_int32_at: Final = struct.Struct("<i").unpack_from
_FIRST_STAGE_AT: Final = len(b"\x04pipeline\0size\x030\0")
_SECOND_NAME_AT: Final = len(b"\x031\0size\x03")
_SECOND_STAGES: Final = tuple(name.encode() for name in SUPPORTED_STAGES)


class _Read(CollectionCommand):
    """A command that replies with an exhausted cursor."""

    writes = False
    _has_orphans = False

    def __init__(
        self, context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
    ) -> None:
        super().__init__(context, template, routed)
        self._end = b"%b\0" % document_elements({"id": Int64(0), "ns": template.ns})
        is_majority = template.generic.read_concern.get("level") == "majority"
        self.op.committed = is_majority and not self.in_transaction

    def adopt(self, collection: Collection, template: RequestTemplate) -> None:  # noqa: ARG002
        self._has_orphans = self.scope.orphan_filter() is not None

    def run(self, read: PreparedRead | None, state: State, spec: Any) -> bytes | None:
        """Return the reply to a read, or None if it needs the general path."""
        source = ReadSource(self.op, state, self.scope if self._has_orphans else None)
        raws = None if read is None else read.run(source, spec)
        if raws is None:
            return None
        if len(raws) == 1:
            return self.reply_with(raws[0])
        self.op.returned = len(raws)
        size, pieces = array_pieces(raws)
        head = _CURSOR.pack(b"\x03cursor", size + len(self._end) + 16, b"\x04firstBatch")
        return joined([head, *pieces, self._end])

    def reply_with(self, raw: bytes) -> bytes:
        self.op.returned, end = 1, self._end
        head = _CURSOR_OF_ONE.pack(
            b"\x03cursor", len(raw) + len(end) + 24, b"\x04firstBatch", len(raw) + 8, b"\x030"
        )
        return b"%b%b\0%b" % (head, raw, end)


class Find(_Read):
    """`find`, whose requests of one template differ only in the filter, skip and limit."""

    _read: PreparedRead | None = None
    _page: list[int] | None = None
    _returns_as_stored = False

    def adopt(self, collection: Collection, template: RequestTemplate) -> None:
        super().adopt(collection, template)
        read = self._read
        if read is None or read.collation != collection.collation or template.page != self._page:
            self._page = template.page
            contexts, collation = self.context.contexts, collection.collation
            read = self._read = prepare_find(contexts, collection, template.body, collation)
        self._returns_as_stored = (
            read is not None
            and read.returns_matches
            and read.projector is None
            and read.stages is None
            and not self._has_orphans
        )

    def execute(
        self,
        state: State,
        template: RequestTemplate,
        transaction: Transaction | None,  # noqa: ARG002
    ) -> bytes | None:
        """Run the query, reading an ObjectId or int `_id` directly from the request bytes."""
        elements = template.elements
        if template.page != self._page:
            self.adopt(state.collection, template)
        if self._returns_as_stored:
            kind, value, record = elements[:_ID_AT], elements[_ID_AT:], None
            if kind == _BY_OBJECT_ID and value[12:] == b"\0":
                record = state.by_id(order.OBJECT_ID_LEAD + value[:12])
            elif kind == _BY_INT and value[4:] == b"\0":
                record = state.by_id(order.key(*_int32_at(value)))
            if record is not None and len(raw := record.raw) <= YIELD_BYTES:
                self.op.looked_up(found=True)
                return self.reply_with(raw)
        if not elements:
            return self.run(self._read, state, {})
        if not elements.startswith(_FILTER):
            return None
        return self.run(self._read, state, _decoded(elements[len(_FILTER) :]))


class Aggregate(_Read):
    """`aggregate` whose pipeline begins with a `$match`."""

    def execute(
        self,
        state: State,
        template: RequestTemplate,
        transaction: Transaction | None,  # noqa: ARG002
    ) -> bytes | None:
        elements = template.elements
        size = int.from_bytes(elements[_FIRST_STAGE_AT : _FIRST_STAGE_AT + 4], "little")
        rest = elements[_FIRST_STAGE_AT + size :]
        if rest != b"\0" and not rest.startswith(_SECOND_STAGES, _SECOND_NAME_AT):
            return None
        fields = _decoded(close_body(elements)) or {}
        pipeline = fields.get("pipeline") if len(fields) == 1 else None
        if type(pipeline) is not list or not elements.startswith(b"\x030\0", _FIRST_STAGE_AT - 3):
            return None
        name, spec = stage_of(pipeline[0])
        if name != "$match":
            return None
        contexts = self.context.contexts
        read = prepare_stages(contexts, state.collection, pipeline[1:], rest, template.body)
        return self.run(read, state, spec)


def _decoded(raw: bytes) -> Document | None:
    """Return a part of a request, or None if it is malformed, which the parser then reports."""
    try:
        return bson_codec.decode(raw)
    except MongoError as error:
        without_traceback(error)
        return None
