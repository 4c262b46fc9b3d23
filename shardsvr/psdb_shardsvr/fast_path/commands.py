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
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.documents import Target
from psdb_shardsvr.writes.storing import store_now
from psdb_shardsvr.writes.units import DOCUMENTS_MAX, fitting
from psdb_store.log.entry import SessionPart
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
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


class _Write(FastPathCommand):
    """A command that stores one batch."""

    def store(
        self, template: RequestTemplate, target: Target, batch: Batch, result: bytes, reply: bytes
    ) -> bytes | None:
        """Store and commit a batch. Return the `reply` elements, or None to use the general path.

        `result` is what a retry of a single statement returns.
        """
        context, c = self.context, target.collection
        with context.storage.engine.unit(template.name, c if self.is_unsharded else None) as unit:
            if not store_now(unit, target, batch, context.node.optimizations):
                return None
            if batch.count == 1:
                acknowledge = partial(self.acknowledge, template, reply)
                unit.commit_statement(_session(template, result), self.wall_ms(), acknowledge)
            else:
                unit.statements(range(len(batch.raws)), {"n": 1})
                unit.commit(template.lsid, template.txn_number)
        return reply


class Insert(_Write):
    """`insert` of a few documents."""

    looks_up = False
    is_statement = True

    def count_result(self, counters: Counters) -> None:
        counters.inserted(self.statements)

    def execute(self, collection: Collection, template: RequestTemplate) -> bytes | None:
        if template.is_batch:
            ((_, raws),) = parse(template.raw).sequences
            if len(raws) > fitting(list(map(len, raws[:DOCUMENTS_MAX]))) or not self.is_unsharded:
                return None
            reply = document_elements({"n": len(raws)})
        elif raw := template.statement or template.only_element():
            raws, reply = [raw], _N_IS_ONE
        else:
            return None
        target, self.statements = self.target(collection), len(raws)
        return self.store(
            template, target, self.context.preparer.inserts(target, raws), _ONE, reply
        )


def _single_update(rest: bytes) -> Any:
    """Return `u` from the bytes after a statement's filter, or None if it has other options."""
    options = bson_codec.decode(close_body(rest[:-1])) if rest.endswith(b"\0") else {}
    if options.pop("multi", False) is not False or type(options.pop("upsert", False)) is not bool:
        return None
    return options.get("u") if len(options) == 1 else None


class UpdateOne(_Write):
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
        if record is None or len(record.raw) >= LARGE_BYTES:
            return None
        target, before, old = self.target(collection), record.raw, record.peek()
        batch = Batch(update.kind, along=update.along)
        (raw,) = batch.add(record, old, update.apply(old, target.update_env)).raws
        if not raw:
            return None
        result, elements = _MODIFIED, _MODIFIED[4:-1]
        if not self.is_statement:
            result = close_body(b"%b\x03before\0%b\x03after\0%b" % (elements, before, raw))
            elements = b"%b\x03value\0%b" % (_FOUND, raw if wants_new else before)
        reply = self.store(template, target, batch, result, elements)
        if reply is not None and (lookup is not None or not self.looks_up):
            self.used(lookup)
        return reply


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


class Delete(_Write):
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
        if records is None or sum([len(record.raw) for record in records]) >= LARGE_BYTES:
            return None
        reply, batch = document_elements({"n": len(records)}), Batch("delete", records=records)
        if collection.busy is not None or (
            records and not self.store(template, self.target(collection), batch, _ONE, reply)
        ):
            return None
        self._deleted = len(records)
        if is_scan:
            self.scanned(collection, len(records))
        else:
            self.used(lookup)
        return reply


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
