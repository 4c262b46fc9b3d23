"""Fast-path implementations of `find`, `insert`, `update` and `findAndModify`."""

from __future__ import annotations

import struct
from functools import partial
from typing import Any, Final

from bson.binary import Binary
from bson.int64 import Int64
from bson.objectid import ObjectId

from psdb_base import bson_codec, order
from psdb_base.shard_versions import UNSHARDED, RoutingMetadata
from psdb_base.values import Document
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.updates import Update, compile_update
from psdb_server.dispatch.replies import close_body, document_elements
from psdb_server.dispatch.templates import FastPath, RequestTemplate
from psdb_shardsvr.fast_path.base import FastPathCommand, FastPathContext
from psdb_shardsvr.fast_path.transactions import Commit, Decide, Prepare, StagedInsert
from psdb_shardsvr.writes import documents
from psdb_store.log.entry import SessionPart
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.write_unit import insert_alone

_POINTS: Final = frozenset({Binary, Int64, ObjectId, int, str})
_QUICK: Final = frozenset({"$inc", "$max", "$min", "$mul", "$set", "$unset"})
"""The update operators that need neither the clock nor expression evaluation."""
_ONE: Final = bson_codec.encode({"n": 1})
_INSERTED: Final = _ONE[4:-1]
_MODIFIED: Final = bson_codec.encode({"n": 1, "nModified": 1})
_FOUND: Final = document_elements({"lastErrorObject": {"n": 1, "updatedExisting": True}})
_BY_INT: Final = b"\x03filter\0\x0e\0\0\0\x10_id\0"
_BY_OBJECT_ID: Final = b"\x03filter\0\x16\0\0\0\x07_id\0"
_ID_AT: Final = len(_BY_INT)
_CURSOR: Final = struct.Struct("<8si12si3s")


def _fields(template: RequestTemplate) -> Document:
    """Return the request's variable fields, or {} if their names differ from the template's."""
    fields = bson_codec.decode(close_body(template.elements))
    return fields if tuple(fields) == template.varying else {}


def _session(template: RequestTemplate, result: bytes) -> SessionPart | None:
    """Return the retryable-write record for a single statement, if the request has a number."""
    if template.lsid is None or template.txn_number is None:
        return None
    return SessionPart(template.lsid, template.txn_number, [(0, 0, result)])


def _record(collection: Collection, spec: Any) -> Record | None:
    if type(spec) is not dict or len(spec) != 1 or type(spec.get("_id")) not in _POINTS:
        return None
    return collection.by_id(order.key(spec["_id"]))


class Find(FastPathCommand):
    """`find` of an existing document by `_id`."""

    returns = 1
    writes = False
    serves_sharded = True

    def __init__(
        self, context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
    ) -> None:
        super().__init__(context, template, routed)
        self._end = b"\0%b\0" % document_elements({"id": Int64(0), "ns": template.ns})

    def execute(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        """Look up the document, reading ObjectId and int keys directly from the request bytes."""
        kind, value = template.elements[:_ID_AT], template.elements[_ID_AT:]
        if kind == _BY_OBJECT_ID and value[12:] == b"\0":
            record = collection.by_id(order.OBJECT_ID_LEAD + value[:12])
        elif kind == _BY_INT and value[4:] == b"\0":
            record = collection.by_id(order.key(int.from_bytes(value[:4], "little", signed=True)))
        elif kind.endswith(b"_id\0"):
            record = _record(collection, _fields(template).get("filter"))
        else:
            return None
        if record is None or not (self.ownership is None or self.ownership.owns(record.peek())):
            return None
        raw, end = record.raw, self._end
        return (
            _CURSOR.pack(
                b"\x03cursor", len(raw) + len(end) + 23, b"\x04firstBatch", len(raw) + 8, b"\x030"
            )
            + raw
            + end
        )


class Insert(FastPathCommand):
    """`insert` of one document."""

    counted = "inserted"
    looks_up = False
    is_statement = True

    def execute(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        raw = template.statement or template.only_element()
        if raw is None:
            return None
        engine, session, wall_ms = (
            self.context.storage.engine,
            _session(template, _ONE),
            self.wall_ms(),
        )
        acknowledge = partial(self.acknowledge, template, _INSERTED)
        document, line = documents.try_plain_document(raw) or (None, b"")
        if document is None:
            raw, document = self.context.preparer.prepare_insert(raw)
        elif self.is_unsharded and insert_alone(
            engine.writer,
            engine.clock.next(wall_ms),
            wall_ms,
            collection,
            raw,
            order.key(document["_id"]),
            line,
            session,
            acknowledge,
        ):
            return _INSERTED
        unit = engine.unit("insert", collection if self.is_unsharded else None)
        try:
            unit.insert(collection, raw, document, line=line)
            unit.commit_statement(session, wall_ms, acknowledge)
        except BaseException:
            unit.abort()
            raise
        return _INSERTED


class UpdateOne(FastPathCommand):
    """`update` that modifies one existing document, selected by `_id`."""

    counted = "updated"
    is_statement = True
    _latest: tuple[bytes, Update] | None = None

    def execute(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        raw = template.statement or template.only_element()
        statement = {} if raw is None else bson_codec.decode(raw)
        if (
            statement.pop("multi", False) is not False
            or statement.pop("upsert", False) is not False
        ):
            return None
        if len(statement) != 2:
            return None
        return self.modify(collection, template, statement.get("q"), statement.get("u"))

    def modify(
        self,
        collection: Collection,
        template: RequestTemplate,
        query: Any,
        spec: Any,
        *,
        wants_new: bool = False,
    ) -> bytes | None:
        """Modify a document and return the reply's elements, or None to use the general path."""
        record = _record(collection, query)
        if record is None or type(spec) is not dict or not spec or not _QUICK.issuperset(spec):
            return None
        text = bson_codec.encode(spec)
        if self._latest is None or self._latest[0] != text:
            self._latest = text, compile_update(spec, DEFAULT_CONTEXT)
        update = self._latest[1]
        if update.needs_position or not record.is_plain:
            return None
        before, old = record.raw, record.peek()
        raw, new = documents.prepare_update(update.apply(old, {}), old)
        if raw == before:
            return None
        result, elements = _MODIFIED, _MODIFIED[4:-1]
        if not self.is_statement:
            result = close_body(b"%b\x03before\0%b\x03after\0%b" % (elements, before, raw))
            elements = b"%b\x03value\0%b" % (_FOUND, raw if wants_new else before)
        unit = self.context.storage.engine.unit(
            template.name, collection if self.is_unsharded else None
        )
        try:
            unit.update(collection, record, raw, new, old, kind=update.kind, along=update.along)
            unit.commit_statement(
                _session(template, result),
                self.wall_ms(),
                partial(self.acknowledge, template, elements),
            )
        except BaseException:
            unit.abort()
            raise
        return elements


class FindAndModify(UpdateOne):
    """`findAndModify` that modifies one existing document, selected by `_id`."""

    is_statement = False

    def execute(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        fields = _fields(template)
        wants_new = fields.get("new", False)
        if type(wants_new) is not bool or fields.get("upsert", False) is not False:
            return None
        query, spec = fields.get("query"), fields.get("update")
        return self.modify(collection, template, query, spec, wants_new=wants_new)


_FAST_PATHS: Final[dict[str, type[FastPathCommand]]] = {
    "find": Find,
    "findAndModify": FindAndModify,
    "insert": Insert,
    "update": UpdateOne,
}
_IN_TRANSACTIONS: Final[dict[str, type[FastPathCommand]]] = {
    "_shardsvrDecideTransaction": Decide,
    "_shardsvrPrepareTransaction": Prepare,
    "commitTransaction": Commit,
    "insert": StagedInsert,
}


def open_fast_path(
    context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
) -> FastPath | None:
    """Return the fast path for a template, or None. Internal databases never have one."""
    if template.db in ("admin", "config", "local") and template.name in _FAST_PATHS:
        return None
    command = (_FAST_PATHS if template.generic.autocommit is None else _IN_TRANSACTIONS).get(
        template.name
    )
    if command is None or not (
        routed is None or routed.shard is UNSHARDED or command.serves_sharded
    ):
        return None
    return command(context, template, routed).answer
