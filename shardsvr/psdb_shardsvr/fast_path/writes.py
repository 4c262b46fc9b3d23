"""Decoding of write requests for the statements of `psdb_shardsvr.writes`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError, without_traceback
from psdb_base.limits import NESTING_STORED_MAX
from psdb_base.scheduling.pausing import LARGE_BYTES, TooLongError, pausable, within_slice
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_server.arguments.fields import FieldSet
from psdb_server.arguments.writes import DELETE_STATEMENT, UPDATE_STATEMENT, check_stages
from psdb_server.declarations.table import DECLARATIONS
from psdb_server.diagnostics.counters import Counters, update_features
from psdb_server.dispatch.replies import document_elements
from psdb_server.dispatch.templates import MODIFY_FIELDS, RequestTemplate
from psdb_shardsvr.fast_path.base import CollectionCommand, FastPathContext
from psdb_shardsvr.writes import results
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.inserts import insert_reply
from psdb_shardsvr.writes.statement_compiler import StatementCompiler, check_retryable
from psdb_shardsvr.writes.statements import MODIFIED, ONE, Statement
from psdb_shardsvr.writes.storing import store_in, store_one
from psdb_shardsvr.writes.target import WriteTarget
from psdb_shardsvr.writes.units import DOCUMENTS_MAX, fitting
from psdb_shardsvr.writes.writer import Unit
from psdb_store.engine import Engine
from psdb_store.records.collection import Collection
from psdb_store.records.states import State
from psdb_store.transactions.transaction import Transaction
from psdb_store.write_unit import WriteUnit

_N_IS_ONE: Final = document_elements(ONE)
_ONE_MODIFIED: Final = document_elements(MODIFIED)
_NOTHING: Final[Document] = {"n": 0}
_FIND_AND_MODIFY: Final = FieldSet(
    "findAndModify",
    tuple(row for row in DECLARATIONS["findAndModify"].fields if row.name in MODIFY_FIELDS),
)
_USER_ROLES: Final = b"$$USER_ROLES"
"""The operation of a template has no roles."""
_SIZE_BYTES: Final = 4
_QUERY: Final = b"\x03q\0"
_QUERY_AT: Final = _SIZE_BYTES + len(_QUERY)

type _Documents = tuple[list[bytes], list[Document] | None]
"""Encoded documents, and the same decoded if that has been necessary."""


class _Write(CollectionCommand):
    """A command that writes in one unit, or in its transaction.

    A request that has to wait or pause is undone, because only the middleware of the general path
    can register it for `killOp` and time limits.

    Attributes:
        result: What a retry of each statement of the latest request returns.
        written: The positions of the statements that have this result.
        features: The `update_features` of the latest request.
    """

    writes = True
    result: Document = _NOTHING
    written: Sequence[int] = (0,)
    features: tuple[str, ...] = ()
    _unsharded = False

    def __init__(
        self, context: FastPathContext, template: RequestTemplate, routed: RoutingMetadata | None
    ) -> None:
        super().__init__(context, template, routed)
        self.compiler = StatementCompiler(
            context.contexts.of_command(self.op, {}, api_strict=template.generic.api_strict),
            template.target,
            template.body,
            template.generic,
            context.validators,
            context.new_documents,
        )
        self.is_retryable = self.compiler.command.is_retryable

    def adopt(self, collection: Collection, template: RequestTemplate) -> None:  # noqa: ARG002
        self._unsharded = self.context.sharding.shard_key(collection) is None

    def decode(self, template: RequestTemplate) -> Any:
        """Return a request's statement. If it returns None or raises, the parser must decide."""
        raise NotImplementedError

    def write(self, unit: Unit, state: State, source: Any) -> bytes | None:
        """Write, set `result`, and return the reply's elements, or None to undo the request."""
        raise NotImplementedError

    def failed(self, error: MongoError) -> bytes:
        """Return the reply's elements for a statement's error, or raise the command's error."""
        raise error

    def _source(self, c: Collection, template: RequestTemplate) -> Any:
        """Begin a request, and return its statement. Return None if it needs the general path."""
        self.result, self.op.moment = _NOTHING, template.moment
        try:
            if template.attempt is not None:
                self.check_attempt(template.attempt)
            source = None if c.busy is not None else self.decode(template)
        except MongoError as error:
            without_traceback(error)
            return None
        ids = template.statement_ids
        return source if ids is None or len(ids) == (self.statements or 1) else None

    def check_attempt(self, attempt: Document) -> None:
        self.context.versions.attempts.check(attempt)

    def execute(
        self, state: State, template: RequestTemplate, transaction: Transaction | None
    ) -> bytes | None:
        assert transaction is not None, "any other write is appended"
        if (source := self._source(state.collection, template)) is None:
            return None
        transaction.check_writable(state.collection)
        mark, reply = transaction.savepoint(), None
        try:
            reply = self.write(transaction, state, source)
        finally:
            if reply is None:
                transaction.rollback_to(mark)
        return reply

    def append(self, template: RequestTemplate, engine: Engine) -> bytes | None:
        context, c = self.context, engine.catalog.by_name[template.db][template.target]
        lsid, number, ids = template.lsid, template.txn_number, template.statement_ids
        if engine.is_backlogged() or engine.writer.refusal:
            return None
        if lsid is not None and number is not None:
            if not context.transactions.begin_new_write(lsid, number, ids):
                return None
        if (source := self._source(c, template)) is None:
            return None
        unit = WriteUnit(engine.writer, template.name, c if self._unsharded else None)
        try:
            try:
                reply: bytes | MongoError | None = self.write(unit, c, source)
            except MongoError as error:  # what a multi-document write has done remains
                reply = without_traceback(error)
            if reply is None:
                unit.abort()
                return None
            if self.is_retryable and self.result["n"]:
                written = self.written if ids is None else map(ids.__getitem__, self.written)
                unit.statements(written, self.result)
            unit.commit(lsid, number)
        except BaseException:
            unit.abort()
            raise
        context.epoch.end = context.epoch.end and engine.journal.end
        return reply if isinstance(reply, bytes) else self.failed(reply)

    def compile(self, compile_: Any, state: State, source: Document) -> Statement | None:
        """Compile a parsed statement. Return None if that has to pause."""
        if self.is_retryable:
            check_retryable(source)
        try:
            statement: Statement = within_slice(compile_, state.collection, self.scope, source)
        except TooLongError:
            return None
        return statement

    def run(self, unit: Unit, state: State, statement: Statement) -> bool:
        """Execute a statement. Return False if it has to wait or pause."""
        try:
            if not statement.run_now(unit, state):
                return False
        except MongoError:
            statement.charge()
            raise
        statement.charge()
        self.result = statement.result
        return True

    def count_documents(self, counters: Counters) -> None:
        results.count_result(counters, self.result)
        if self.features:
            counters.used(self.op.name, self.features)


class Insert(_Write):
    """`insert` of a few documents."""

    def decode(self, template: RequestTemplate) -> _Documents | None:
        raws, decoded = template.statements(), None
        if len(raws) != 1 and not 0 < len(raws) <= fitting(list(map(len, raws[:DOCUMENTS_MAX]))):
            return None
        if template.varying:  # in the body, a malformed document fails the whole command
            decoded = bson_codec.decode_many(raws, b"".join(raws), NESTING_STORED_MAX)
            if decoded is None:
                return None
        self.statements, self.written = len(raws), ()
        self._ordered = self.in_transaction or template.body.get("ordered", True)
        return raws, decoded

    def write(self, unit: Unit, state: State, source: _Documents) -> bytes | None:
        target = WriteTarget(
            state.collection, self.compiler.command.validators, None, self.scope.ownership
        )
        count = len(source[0])
        if count == 1:
            if store_one(unit, target, self._batch, source) is None:
                return None
            self.result, self.written = ONE, (0,)
            return _N_IS_ONE
        batches = iter((self._batch(target, source),))
        outcome = store_in(unit, target, batches, count, self.op.optimizations, self._ordered)
        if self.in_transaction:
            outcome.raise_error()
        if outcome.done < count and not (self._ordered and outcome.errors):
            return None
        # The documents after the error of an ordered batch are not attempted.
        self.result, self.written, self.statements = ONE, outcome.stored(0), outcome.done
        return document_elements(insert_reply(outcome.modified, outcome.errors))

    @pausable
    def _batch(self, target: WriteTarget, source: _Documents) -> Batch:
        return self.context.new_documents.inserts(target, *source)

    def failed(self, error: MongoError) -> bytes:
        return document_elements(insert_reply(0, [(0, error)]))

    def count_documents(self, counters: Counters) -> None:
        counters.inserted(len(self.written))


class Update(_Write):
    """`update` with one statement."""

    statements = 1
    _rest = b""
    _latest: Document

    def decode(self, template: RequestTemplate) -> Document | None:
        raws = template.statements()
        if len(raws) != 1 or not (raw := raws[0]).startswith(_QUERY, _SIZE_BYTES):
            return None
        # Successive statements often differ only in their filter, so the rest is parsed once.
        end = _QUERY_AT + int.from_bytes(raw[_QUERY_AT : _QUERY_AT + _SIZE_BYTES], "little")
        if (rest := raw[end:]) and rest == self._rest:
            self._latest["q"] = bson_codec.decode(raw[_QUERY_AT:end])
        else:
            source = UPDATE_STATEMENT.parse(bson_codec.decode(raw))
            check_stages(source["u"])
            if _USER_ROLES in raw or (source.get("upsert") and not template.may("insert")):
                return None
            self._rest, self._latest, self.features = rest, source, update_features(source, "u")
        return self._latest

    def write(self, unit: Unit, state: State, source: Document) -> bytes | None:
        statement = self.compile(self.compiler.update, state, source)
        if statement is None or not self.run(unit, state, statement):
            return None
        if self.result is MODIFIED:
            return _ONE_MODIFIED
        return document_elements(results.write_reply([self.result], is_update=True))

    def failed(self, error: MongoError) -> bytes:
        return document_elements(results.write_reply([error], is_update=True))


class Delete(_Write):
    """`delete` with one statement."""

    statements = 1

    def decode(self, template: RequestTemplate) -> Document | None:
        raws = template.statements()
        return DELETE_STATEMENT.parse(bson_codec.decode(raws[0])) if len(raws) == 1 else None

    def write(self, unit: Unit, state: State, source: Document) -> bytes | None:
        statement = self.compile(self.compiler.delete, state, source)
        if statement is None or not self.run(unit, state, statement):
            return None
        if self.result is ONE:
            return _N_IS_ONE
        return document_elements(results.write_reply([self.result], is_update=False))

    def failed(self, error: MongoError) -> bytes:
        return document_elements(results.write_reply([error], is_update=False))


class FindAndModify(_Write):
    def decode(self, template: RequestTemplate) -> Document | None:
        args = _FIND_AND_MODIFY.parse(template.varying_fields())
        if not template.may("remove" if args.get("remove") else "update"):
            return None
        if _USER_ROLES in template.elements or (args.get("upsert") and not template.may("insert")):
            return None
        self.features = update_features(args, "update")
        return args

    def write(self, unit: Unit, state: State, source: Document) -> bytes | None:
        if (statement := self.compile(self.compiler.find_and_modify, state, source)) is None:
            return None
        try:
            if not self.run(unit, state, statement):
                return None
        except MongoError as error:
            raise results.execution_error(error) from error
        result, wants_new = self.result, source.get("new", False)
        if wants_new and result["n"]:  # the oplog shows which image was returned
            self.result = {**result, "new": True}
        if self.is_retryable:
            assert type(unit) is WriteUnit, "made by `append`"
            unit.images = statement.retry_images(state.collection)
        return results.find_and_modify_reply(statement, result, wants_new=wants_new)


class FindForWrite(_Write):
    """The first phase of a write without the shard key, which logs nothing."""

    def check_attempt(self, attempt: Document) -> None:
        self.context.versions.attempts.begin(attempt)

    def decode(self, template: RequestTemplate) -> Document | None:
        fields = template.varying_fields()
        if fields.keys() != {"filter"} or type(fields["filter"]) is not dict:
            return None
        return None if _USER_ROLES in template.elements else template.body | {"q": fields["filter"]}

    def write(self, unit: Unit, state: State, source: Document) -> bytes | None:  # noqa: ARG002
        try:
            statement = within_slice(self.compiler.selection, state.collection, self.scope, source)
            within_slice(statement.check_filter)
        except TooLongError:
            return None
        if statement.has_prepare_conflict(state.collection):
            return None
        records = statement.look_up(state)
        if records is None or (records and len(records[0].raw) >= LARGE_BYTES):
            return None
        statement.charge()
        return b"\x03document\0" + records[0].raw if records else b""
