"""Decoding of write requests for the write path, and the table of all fast paths."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.sharding.shard_versions import UNSHARDED, RoutingMetadata
from psdb_query.updates import Update
from psdb_server.diagnostics.counters import Counters
from psdb_server.dispatch.replies import close_body, document_elements
from psdb_server.dispatch.templates import FastPath, RequestTemplate
from psdb_shardsvr.fast_path.base import FastPathCommand, FastPathContext
from psdb_shardsvr.fast_path.reads import Aggregate, Find
from psdb_shardsvr.fast_path.transactions import Commit, Decide, Prepare
from psdb_shardsvr.writes.documents import Target
from psdb_shardsvr.writes.statement_runs import (
    DELETED,
    FIND_AND_MODIFY_FIELDS,
    MODIFIED,
    StatementRun,
    count_result,
)
from psdb_shardsvr.writes.storing import store_now
from psdb_shardsvr.writes.units import DOCUMENTS_MAX, fitting
from psdb_shardsvr.writes.writer import Unit
from psdb_store.log.entry import SessionPart
from psdb_store.records.collection import Collection
from psdb_store.records.states import State
from psdb_store.transactions.transaction import Transaction
from psdb_store.write_unit import WriteUnit
from psdb_wire.frames import parse

_ONE: Final = DELETED
_ENCODED: Final = {id(result): bson_codec.encode(result) for result in (_ONE, MODIFIED)}
"""The BSON of the most common results, which are constants."""
_N_IS_ONE: Final = document_elements(_ONE)
_ONE_MODIFIED: Final = document_elements(MODIFIED)
_SIZE_BYTES: Final = 4
_QUERY: Final = b"\x03q\0"
_QUERY_AT: Final = _SIZE_BYTES + len(_QUERY)


class _Write(FastPathCommand):
    """A command that writes in one unit, or in its transaction.

    Attributes:
        result: What a retry of each statement of the latest request returns.
    """

    is_statement = True
    result: Document = _ONE

    def write(
        self, unit: Unit, target: Target, state: State, template: RequestTemplate
    ) -> bytes | None:
        """Write, set `result`, and return the reply's elements; see `execute`."""
        raise NotImplementedError

    def execute(
        self, state: State, template: RequestTemplate, transaction: Transaction | None
    ) -> bytes | None:
        c = state if type(state) is Collection else state.collection
        if c.busy is not None:
            return None
        target = Target(c, self.validators, None, self.ownership)
        if transaction is not None:
            transaction.check_writable(c)
            return self.write(transaction, target, state, template)
        writer, lsid, number = (
            self.context.storage.engine.writer,
            template.lsid,
            template.txn_number,
        )
        unit = WriteUnit(writer, template.name, c if self.is_unsharded else None)
        try:
            reply = self.write(unit, target, c, template)
            if reply is None:
                unit.abort()
            elif len(unit.effects) == 1:
                session = None
                if lsid is not None and number is not None:
                    result = _ENCODED.get(id(self.result)) or bson_codec.encode(self.result)
                    session = SessionPart(lsid, number, [(0, 0, result)])
                acknowledge = partial(self.acknowledge, template, reply)
                unit.commit_statement(session, self.wall_ms(), acknowledge)
            else:
                if self.result["n"]:
                    unit.statements(range(self.statements), self.result)
                unit.commit(lsid, number)
        except BaseException:
            unit.abort()
            raise
        return reply

    def run_in(
        self, unit: Unit, target: Target, state: State, template: RequestTemplate
    ) -> StatementRun:
        context = self.context
        self.op.moment = None  # a request that was declined may have set it
        return StatementRun(
            self.op,
            unit,
            target,
            state,
            context.preparer,
            context.contexts,
            is_retryable=template.txn_number is not None and not self.in_transaction,
        )

    def count_result(self, counters: Counters) -> None:
        if self.result is MODIFIED:
            counters.updated(1, upserted=False)
        else:
            count_result(counters, self.result)


class Insert(_Write):
    """`insert` of a few documents."""

    def count_result(self, counters: Counters) -> None:
        counters.inserted(self.statements)

    def write(
        self,
        unit: Unit,
        target: Target,
        state: State,  # noqa: ARG002
        template: RequestTemplate,
    ) -> bytes | None:
        if template.is_batch:
            ((_, raws),) = parse(template.raw).sequences
            if len(raws) > fitting(list(map(len, raws[:DOCUMENTS_MAX]))) or not self.is_unsharded:
                return None
            reply = document_elements({"n": len(raws)})
        elif raw := template.statement or template.only_element():
            raws, reply = [raw], _N_IS_ONE
        else:
            return None
        self.statements = len(raws)
        batch = self.context.preparer.inserts(target, raws)
        return reply if store_now(unit, target, batch, self.op.optimizations) else None


class UpdateOne(_Write):
    """`update` with one statement."""

    _rest = b""
    _bound: tuple[Update, bool, bool] | None = None
    _collation: Any = None

    def prepare(self, collection: Collection, template: RequestTemplate) -> None:  # noqa: ARG002
        if collection.collation is not self._collation:
            self._rest, self._collation = b"", collection.collation

    def write(
        self, unit: Unit, target: Target, state: State, template: RequestTemplate
    ) -> bytes | None:
        raw = template.statement or template.only_element()
        if raw is None or not raw.startswith(_QUERY, _SIZE_BYTES):
            return None
        # Successive statements often differ only in their filter, so the rest is decoded once.
        end = _QUERY_AT + int.from_bytes(raw[_QUERY_AT : _QUERY_AT + _SIZE_BYTES], "little")
        query, rest = bson_codec.decode(raw[_QUERY_AT:end]), raw[end:]
        run = self.run_in(unit, target, state, template)
        if not rest.endswith(b"\0"):
            return None
        if rest != self._rest:
            self._rest = b""  # binding may fail
            self._bound = _bound(run, bson_codec.decode(close_body(rest[:-1])), template)
            is_operators = self._bound is not None and self._bound[0].kind == "operators"
            if is_operators and b"$currentDate" not in rest:
                self._rest = rest
        if self._bound is None:
            return None
        update, multi, upsert = self._bound
        result = self.result = run.update(query, update, multi=multi, upsert=upsert)
        if result is MODIFIED:
            return _ONE_MODIFIED
        if "upserted" in result:
            result = {**result, "upserted": [{"index": 0, "_id": result["upserted"]}]}
        return document_elements(result)


def _bound(
    run: StatementRun, options: Document, template: RequestTemplate
) -> tuple[Update, bool, bool] | None:
    """Return the update, `multi` and `upsert` of a statement without its filter."""
    multi, upsert = options.pop("multi", False), options.pop("upsert", False)
    if options.keys() - {"arrayFilters"} != {"u"} or not (type(multi) is type(upsert) is bool):
        return None
    if upsert and not template.may("insert"):
        return None
    return run.bind(options.pop("u"), *options.values()), multi, upsert


class FindAndModify(_Write):
    is_statement = False

    def write(
        self, unit: Unit, target: Target, state: State, template: RequestTemplate
    ) -> bytes | None:
        fields = bson_codec.decode(close_body(template.elements))
        if not FIND_AND_MODIFY_FIELDS.issuperset(fields):
            return None
        if not template.may("remove" if fields.get("remove") else "update"):
            return None
        if fields.get("upsert") and not template.may("insert"):
            return None
        self.result, reply = self.run_in(unit, target, state, template).find_and_modify(fields)
        if fields.get("new") and self.result["n"]:  # the oplog shows which image was returned
            self.result = {**self.result, "new": True}
        return reply


class Delete(_Write):
    """`delete` with one statement."""

    def write(
        self, unit: Unit, target: Target, state: State, template: RequestTemplate
    ) -> bytes | None:
        raw = template.statement or template.only_element()
        if raw is None:
            return None
        self.result = self.run_in(unit, target, state, template).delete_statement(
            bson_codec.decode(raw)
        )
        return _N_IS_ONE if self.result is _ONE else document_elements(self.result)


_STATEMENTS: Final[dict[str, type[FastPathCommand]]] = {
    "aggregate": Aggregate,
    "delete": Delete,
    "find": Find,
    "findAndModify": FindAndModify,
    "insert": Insert,
    "update": UpdateOne,
}
_ENDINGS: Final[dict[str, type[FastPathCommand]]] = {
    "_shardsvrDecideTransaction": Decide,
    "_shardsvrPrepareTransaction": Prepare,
    "commitTransaction": Commit,
}


def open_fast_path(
    context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
) -> FastPath | None:
    """Return the fast path for a template, or None. Internal namespaces never have one."""
    in_transaction = template.generic.autocommit is not None
    command = _STATEMENTS.get(template.name)
    if command is None:
        command = _ENDINGS.get(template.name) if in_transaction else None
    elif template.db in ("admin", "config", "local") or f"{template.target}".startswith("system."):
        return None
    if command is None:
        return None
    # A staged insert checks ownership itself, and the commit is what a migration waits for.
    serves_sharded = command.serves_sharded or (in_transaction and command is Insert)
    if not (routed is None or routed.shard is UNSHARDED or serves_sharded):
        return None
    return command(context, template, routed).answer
