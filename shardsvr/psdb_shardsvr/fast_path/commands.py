"""Decoding of write requests for the write path, and the table of all fast paths."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.scheduling.pausing import LARGE_BYTES, TooLongError, within_slice
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_server.arguments.fields import FieldSet
from psdb_server.arguments.shared_commands import SHARED_COMMANDS
from psdb_server.arguments.writes import DELETE_STATEMENT, UPDATE_STATEMENT
from psdb_server.diagnostics.counters import Counters
from psdb_server.dispatch.replies import close_body, document_elements
from psdb_server.dispatch.templates import MODIFY_FIELDS, FastPath, RequestTemplate
from psdb_shardsvr.fast_path.base import FastPathCommand, FastPathContext
from psdb_shardsvr.fast_path.reads import Aggregate, Find
from psdb_shardsvr.fast_path.transactions import Commit, Decide, Prepare
from psdb_shardsvr.sharding.scope import Scope
from psdb_shardsvr.writes.results import count_result, find_and_modify_reply, write_reply
from psdb_shardsvr.writes.statement_compiler import StatementCompiler, check_retryable
from psdb_shardsvr.writes.statements import MODIFIED, ONE, Statement
from psdb_shardsvr.writes.storing import store_in, store_one
from psdb_shardsvr.writes.target import Target
from psdb_shardsvr.writes.units import DOCUMENTS_MAX, fitting
from psdb_shardsvr.writes.writer import Unit
from psdb_store.log.entry import SessionPart
from psdb_store.records.collection import Collection
from psdb_store.records.states import State
from psdb_store.transactions.transaction import Transaction
from psdb_store.write_unit import WriteUnit
from psdb_wire.frames import parse

_ENCODED: Final = {id(result): bson_codec.encode(result) for result in (ONE, MODIFIED)}
"""The BSON of the most common results."""
_N_IS_ONE: Final = document_elements(ONE)
_ONE_MODIFIED: Final = document_elements(MODIFIED)
_FIND_AND_MODIFY: Final = FieldSet(
    "findAndModify",
    tuple(row for row in SHARED_COMMANDS["findAndModify"].fields if row.name in MODIFY_FIELDS),
)
_USER_ROLES: Final = b"$$USER_ROLES"
"""The operation of a template has no roles."""
_SIZE_BYTES: Final = 4
_QUERY: Final = b"\x03q\0"
_QUERY_AT: Final = _SIZE_BYTES + len(_QUERY)


class _Write(FastPathCommand):
    """A command that writes in one unit, or in its transaction.

    A request that fails, or that has to wait or pause, is undone. The middleware of the general
    path registers it for `killOp` and time limits, and labels its error.

    Attributes:
        result: What a retry of each statement of the latest request returns.
    """

    is_statement = True
    result: Document = ONE
    scope: Scope

    def __init__(
        self, context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
    ) -> None:
        super().__init__(context, template, routed)
        self.is_retryable = template.txn_number is not None and not self.in_transaction
        self.compiler = StatementCompiler(
            self.op,
            template.target,
            template.body,
            context.contexts,
            context.validators,
            context.new_documents,
            api_strict=template.generic.api_strict,
        )

    def prepare(self, collection: Collection, template: RequestTemplate) -> None:  # noqa: ARG002
        context, owned = self.context, self.ownership
        # The attempt in `self.routed` is that of the template's first request.
        routed = None if owned is None else RoutingMetadata(owned.version)
        self.scope = Scope(
            context.sharding,
            context.versions,
            template.ns,
            routed,
            owned,
            in_past=self.in_transaction,
        )

    def write(self, unit: Unit, state: State, template: RequestTemplate) -> bytes | None:
        """Write, set `result`, and return the reply's elements, or None to undo the request."""
        raise NotImplementedError

    def execute(
        self, state: State, template: RequestTemplate, transaction: Transaction | None
    ) -> bytes | None:
        c, reply = state.collection, None
        if c.busy is not None:
            return None
        if template.attempt is not None:
            self.context.versions.attempts.check(template.attempt)
        self.op.moment = None
        if transaction is not None:
            transaction.check_writable(c)
            mark = transaction.savepoint()
            try:
                reply = self.write(transaction, state, template)
            finally:
                if reply is None:
                    transaction.rollback_to(mark)
            return reply
        lsid, number, ids = template.lsid, template.txn_number, template.statement_ids
        writer = self.context.storage.engine.writer
        unit = WriteUnit(writer, template.name, c if self.is_unsharded else None)
        try:
            reply = self.write(unit, c, template)
            if ids is not None and len(ids) != self.statements:
                reply = None
            if reply is None:
                unit.abort()
            elif len(unit.effects) == 1 and ids is None:
                session = None
                if lsid is not None and number is not None:
                    result = _ENCODED.get(id(self.result)) or bson_codec.encode(self.result)
                    session = SessionPart(lsid, number, [(0, 0, result)])
                acknowledge = partial(self.acknowledge, template, reply)
                unit.commit_statement(session, self.wall_ms(), acknowledge)
            else:
                if self.result["n"]:
                    unit.statements(ids or range(self.statements), self.result)
                unit.commit(lsid, number)
        except BaseException:
            unit.abort()
            raise
        return reply

    def run(self, unit: Unit, state: State, compile_: Any, source: Document) -> Statement | None:
        """Compile and execute a parsed statement. Return None if it has to wait or pause."""
        if self.is_retryable:
            check_retryable(source)
        try:
            statement: Statement = within_slice(compile_, state.collection, self.scope, source)
        except TooLongError:
            return None
        statement.keeps_images |= self.is_retryable and not self.is_statement
        if not statement.run_now(unit, state):
            return None
        statement.charge()
        self.result = statement.result
        return statement

    def count_result(self, counters: Counters) -> None:
        count_result(counters, self.result)


class Insert(_Write):
    """`insert` of a few documents."""

    def count_result(self, counters: Counters) -> None:
        counters.inserted(self.statements)

    def write(self, unit: Unit, state: State, template: RequestTemplate) -> bytes | None:
        if template.is_batch:
            ((_, raws),) = parse(template.raw).sequences
            if len(raws) > fitting(list(map(len, raws[:DOCUMENTS_MAX]))) or self.in_transaction:
                return None
            reply = document_elements({"n": len(raws)})
        elif raw := template.statement or template.only_element():
            raws, reply = [raw], _N_IS_ONE
        else:
            return None
        count = self.statements = len(raws)
        target = Target(state.collection, self.compiler.command.validators, None, self.ownership)
        inserts = self.context.new_documents.inserts
        if count == 1:
            return None if store_one(unit, target, inserts, raws) is None else reply
        batches = iter((inserts(target, raws),))
        outcome = store_in(unit, target, batches, count, self.op.optimizations)
        return reply if outcome.done == count and not outcome.errors else None


class Update(_Write):
    """`update` with one statement."""

    _rest = b""
    _source: Document

    def write(self, unit: Unit, state: State, template: RequestTemplate) -> bytes | None:
        raw = template.statement or template.only_element()
        if raw is None or not raw.startswith(_QUERY, _SIZE_BYTES):
            return None
        # Successive statements often differ only in their filter, so the rest is parsed once.
        end = _QUERY_AT + int.from_bytes(raw[_QUERY_AT : _QUERY_AT + _SIZE_BYTES], "little")
        if (rest := raw[end:]) and rest == self._rest:
            self._source["q"] = bson_codec.decode(raw[_QUERY_AT:end])
        else:
            source = UPDATE_STATEMENT.parse(bson_codec.decode(raw))
            if _USER_ROLES in raw or (source.get("upsert") and not template.may("insert")):
                return None
            self._rest, self._source = rest, source
        if self.run(unit, state, self.compiler.update, self._source) is None:
            return None
        if self.result is MODIFIED:
            return _ONE_MODIFIED
        return document_elements(write_reply([self.result], is_update=True))


class FindAndModify(_Write):
    is_statement = False

    def write(self, unit: Unit, state: State, template: RequestTemplate) -> bytes | None:
        args = _FIND_AND_MODIFY.parse(bson_codec.decode(close_body(template.elements)))
        if not template.may("remove" if args.get("remove") else "update"):
            return None
        if _USER_ROLES in template.elements or (args.get("upsert") and not template.may("insert")):
            return None
        if (statement := self.run(unit, state, self.compiler.find_and_modify, args)) is None:
            return None
        result, wants_new = self.result, args.get("new", False)
        if wants_new and result["n"]:  # the oplog shows which image was returned
            self.result = {**result, "new": True}
        return find_and_modify_reply(statement, result, wants_new=wants_new)


class Delete(_Write):
    """`delete` with one statement."""

    def write(self, unit: Unit, state: State, template: RequestTemplate) -> bytes | None:
        raw = template.statement or template.only_element()
        if raw is None:
            return None
        source = DELETE_STATEMENT.parse(bson_codec.decode(raw))
        if self.run(unit, state, self.compiler.delete, source) is None:
            return None
        if self.result is ONE:
            return _N_IS_ONE
        return document_elements(write_reply([self.result], is_update=False))


class FindForWrite(_Write):
    """The first phase of a write without the shard key, which logs nothing."""

    is_statement = False

    def count_result(self, counters: Counters) -> None:
        """Count nothing: the second phase writes."""

    def execute(
        self,
        state: State,
        template: RequestTemplate,
        transaction: Transaction | None,  # noqa: ARG002
    ) -> bytes | None:
        fields = bson_codec.decode(close_body(template.elements))
        if state.collection.busy is not None or _USER_ROLES in template.elements:
            return None
        if fields.keys() != {"filter"} or type(fields["filter"]) is not dict:
            return None
        self.op.moment, source = None, {**template.body, "q": fields["filter"]}
        try:
            statement = within_slice(self.compiler.selection, state.collection, self.scope, source)
            within_slice(statement.check_filter)
        except TooLongError:
            return None
        records = statement.look_up(state)
        if records is None or (records and len(records[0].raw) >= LARGE_BYTES):
            return None
        statement.charge()
        if template.attempt is not None:
            self.context.versions.attempts.begin(template.attempt)
        return b"\x03document\0" + records[0].raw if records else b""


_STATEMENTS: Final[dict[str, type[FastPathCommand]]] = {
    "_shardsvrFindForWrite": FindForWrite,
    "aggregate": Aggregate,
    "delete": Delete,
    "find": Find,
    "findAndModify": FindAndModify,
    "insert": Insert,
    "update": Update,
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
    return command(context, template, routed).answer
