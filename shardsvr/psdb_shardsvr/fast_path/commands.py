"""Fast-path implementations of the write commands, and the table of all fast paths."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.encoding import bson_codec
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_base.sharding.shard_versions import UNSHARDED, RoutingMetadata
from psdb_query.updates import Update
from psdb_query.updates.templates import UpdateTemplates
from psdb_server.diagnostics.counters import Counters
from psdb_server.dispatch.replies import close_body, document_elements
from psdb_server.dispatch.templates import FastPath, RequestTemplate
from psdb_shardsvr.fast_path.base import FastPathCommand, FastPathContext, varying_fields
from psdb_shardsvr.fast_path.reads import Aggregate, Find, order_of
from psdb_shardsvr.fast_path.transactions import Commit, Decide, Prepare, StagedInsert
from psdb_shardsvr.planning.lookups import KEYS_MAX, Order, is_by_id
from psdb_shardsvr.writes import documents
from psdb_shardsvr.writes.units import DOCUMENTS_MAX
from psdb_store.log.entry import SessionPart
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.write_unit import try_direct_insert
from psdb_wire.frames import parse

_ONE: Final = bson_codec.encode({"n": 1})
_N_IS_ONE: Final = _ONE[4:-1]
_MODIFIED: Final = bson_codec.encode({"n": 1, "nModified": 1})
_SIZE_BYTES: Final = 4
_QUERY: Final = b"\x03q\0"
_QUERY_AT: Final = _SIZE_BYTES + len(_QUERY)
_FOUND: Final = document_elements({"lastErrorObject": {"n": 1, "updatedExisting": True}})


def _session(template: RequestTemplate, result: bytes) -> SessionPart | None:
    """Return the retryable-write record for a single statement, if the request has a number."""
    if template.lsid is None or template.txn_number is None:
        return None
    return SessionPart(template.lsid, template.txn_number, [(0, 0, result)])


class Insert(FastPathCommand):
    """`insert` of one document, or of a few that need no changes."""

    looks_up = False
    is_statement = True

    def count_result(self, counters: Counters) -> None:
        counters.inserted(self.statements)

    def execute(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        if template.is_batch:
            return self._insert_batch(collection, template)
        raw, self.statements = template.statement or template.only_element(), 1
        if raw is None:
            return None
        engine, session, wall_ms = (
            self.context.storage.engine,
            _session(template, _ONE),
            self.wall_ms(),
        )
        acknowledge = partial(self.acknowledge, template, _N_IS_ONE)
        document, line = documents.try_plain_document(raw) or (None, b"")
        if document is None:
            raw, document = self.context.preparer.prepare_insert(raw)
        elif self.is_unsharded and try_direct_insert(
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
            return _N_IS_ONE
        unit = engine.unit("insert", collection if self.is_unsharded else None)
        try:
            unit.insert(collection, raw, document, line=line)
            unit.commit_statement(session, wall_ms, acknowledge)
        except BaseException:
            unit.abort()
            raise
        return _N_IS_ONE

    def _insert_batch(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        optimizations = self.context.node.optimizations
        if not optimizations.allows("bulkInsert"):
            return None
        ((_, raws),) = parse(template.raw).sequences
        plain = documents.try_plain_documents(raws) if len(raws) <= DOCUMENTS_MAX else None
        if plain is None or not self.is_unsharded:
            return None
        with self.context.storage.engine.unit("insert", collection) as unit:
            if not unit.insert_all(collection, raws, *plain):
                return None
            unit.statements(range(len(raws)), {"n": 1})
            unit.commit(template.lsid, template.txn_number)
        optimizations.count("bulkInsert")
        self.statements = len(raws)
        return document_elements({"n": len(raws)})


def _single_update(rest: bytes) -> Any:
    """Return `u` from the bytes after a statement's filter, or None if it has other options."""
    options = bson_codec.decode(close_body(rest[:-1])) if rest.endswith(b"\0") else {}
    if options.pop("multi", False) is not False or type(options.pop("upsert", False)) is not bool:
        return None
    return options.get("u") if len(options) == 1 else None


class UpdateOne(FastPathCommand):
    """`update` that modifies one existing document, selected by `_id` or by an index lookup."""

    is_statement = True

    def __init__(
        self, context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
    ) -> None:
        super().__init__(context, template, routed)
        self._templates = UpdateTemplates()
        self._latest = b""
        self._update: Update | None = None

    def count_result(self, counters: Counters) -> None:
        counters.updated(1, upserted=False)

    def execute(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        raw = template.statement or template.only_element()
        if raw is None or not raw.startswith(_QUERY, _SIZE_BYTES):
            return None
        # Successive statements often differ only in their filter, so the rest is parsed once.
        end = _QUERY_AT + int.from_bytes(raw[_QUERY_AT : _QUERY_AT + _SIZE_BYTES], "little")
        query, rest = bson_codec.decode(raw[_QUERY_AT:end]), raw[end:]
        if rest != self._latest:
            self.bind(rest, _single_update(rest))
        return self.modify(collection, template, query)

    def bind(self, source: bytes, spec: Any) -> None:
        """Compile the update for this and later requests, which `source` identifies."""
        self._latest, self._update = b"", None  # compiling may fail halfway
        self._latest, self._update = source, self._templates.bind(spec)

    def modify(
        self,
        collection: Collection,
        template: RequestTemplate,
        query: Any,
        *,
        wants_new: bool = False,
        wanted: Order = (),
    ) -> bytes | None:
        """Modify a document and return the reply's elements, or None to use the general path."""
        update = self._update
        if update is None:
            return None
        lookup = None
        if is_by_id(query):
            record = collection.by_id(order.key(query["_id"]))
        else:
            lookup = self.lookup(collection, query, wanted)
            record = None if lookup is None else next(iter(lookup.records(1) or ()), None)
        if record is None or not record.is_plain or len(record.raw) >= LARGE_BYTES:
            return None
        before, old = record.raw, record.peek()
        raw, new = documents.prepare_update(update.apply(old, {}), update.kind)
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
        if lookup is not None or not self.looks_up:
            self.used(lookup)
        return elements


class FindAndModify(UpdateOne):
    """`findAndModify` that modifies one existing document, selected as by `UpdateOne`."""

    is_statement = False

    def execute(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        fields = varying_fields(template)
        wants_new = fields.get("new", False)
        if type(wants_new) is not bool or type(fields.get("upsert", False)) is not bool:
            return None
        try:
            wanted = order_of(fields.get("sort", {}))
        except ValueError:
            return None
        query, spec = fields.get("query"), fields.get("update")
        source = bson_codec.encode(spec) if type(spec) is dict else b""
        if source != self._latest:
            self.bind(source, spec)
        return self.modify(collection, template, query, wants_new=wants_new, wanted=wanted)


class Delete(FastPathCommand):
    """`delete` of a few documents, selected by `_id`, by an index lookup or by an empty filter."""

    is_statement = True
    _deleted = 0

    def count_result(self, counters: Counters) -> None:
        counters.deleted(self._deleted)

    def execute(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        raw = template.statement or template.only_element()
        statement = {} if raw is None else bson_codec.decode(raw)
        query: Any = statement.get("q")
        limit = statement.get("limit")
        if len(statement) != 2 or type(limit) is not int or not self.is_unsharded:
            return None
        if limit != 1 and (limit != 0 or template.txn_number is not None):
            return None
        lookup, is_scan = None, query == {} and not limit
        if is_scan:
            if collection.count > KEYS_MAX or self.may_log_plan:
                return None
            records: list[Record] | None = collection.scan(None, KEYS_MAX)
        elif is_by_id(query):
            record = collection.by_id(order.key(query["_id"]))
            records = None if record is None else [record]
        else:
            lookup = self.lookup(collection, query)
            records = None if lookup is None else lookup.records(limit or KEYS_MAX + 1)
        if records is None or not self._delete(collection, template, records):
            return None
        self._deleted = len(records)
        if is_scan:
            self.scanned(collection, len(records))
        else:
            self.used(lookup)
        return document_elements({"n": len(records)})

    def _delete(
        self, collection: Collection, template: RequestTemplate, records: list[Record]
    ) -> bool:
        """Delete records in one log entry, or return False to use the general path."""
        if collection.busy is not None or sum([len(each.raw) for each in records]) >= LARGE_BYTES:
            return False
        if not records:
            return True
        with self.context.storage.engine.unit("delete", collection) as unit:
            if len(records) == 1:
                unit.delete(collection, records[0])
                acknowledge = partial(self.acknowledge, template, _N_IS_ONE)
                unit.commit_statement(_session(template, _ONE), self.wall_ms(), acknowledge)
            elif self.context.node.optimizations.allows("updateBatches") and unit.delete_all(
                collection, records
            ):
                unit.commit()
            else:
                return False
        return True


_FAST_PATHS: Final[dict[str, type[FastPathCommand]]] = {
    "aggregate": Aggregate,
    "delete": Delete,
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
