"""Execution of consecutive single-document statements in one write unit.

A bulk write usually consists of many statements of one shape, each of which selects a document by
`_id` or through an index. Such a run shares the checks of the command, the compiled update, the
query plan and one log entry. It ends before the first statement that is not that simple or that
fails. The caller runs that statement on the general path, which alone reports errors.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, TypeAlias

from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.updates import Update, compile_update
from psdb_query.updates.templates import UpdateTemplates
from psdb_server.arguments.empty_timestamps import update_with_current_time
from psdb_server.auth.grants import Access
from psdb_server.dispatch.command import Request
from psdb_server.optimizations import Optimizations
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.collections import check_writable_name
from psdb_shardsvr.planning.lookups import BoundLookup, bind_lookup, is_by_id
from psdb_shardsvr.sharding.versions import ShardVersionCheck
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.documents import Target
from psdb_shardsvr.writes.new_documents import DocumentPreparer
from psdb_shardsvr.writes.shard_key_change import leaves_shard
from psdb_shardsvr.writes.storing import store_now
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import Unit, Writer
from psdb_store.records.record import Record
from psdb_store.records.states import State

_UPDATE_FIELDS: Final = frozenset(("multi", "q", "u", "upsert"))
_DELETE_FIELDS: Final = frozenset(("limit", "q"))
_NOTHING_UPDATED: Final[Document] = {"n": 0, "nModified": 0}
_UNCHANGED: Final[Document] = {"n": 1, "nModified": 0}
_MODIFIED: Final[Document] = {"n": 1, "nModified": 1}
_NOTHING_DELETED: Final[Document] = {"n": 0}
_DELETED: Final[Document] = {"n": 1}


class _NotSimpleError(Exception):
    """A statement needs the general path. It has had no effect."""


class _Run:
    """The state of one run of statements.

    Attributes:
        size: The bytes of the documents written so far.
        keys_examined, docs_examined: The work of the statements that have succeeded.
    """

    def __init__(
        self, unit: Unit, target: Target, state: State, optimizations: Optimizations
    ) -> None:
        self._optimizations = optimizations
        self._unit = unit
        self._state = state
        self.target = target
        self.size = self.keys_examined = self.docs_examined = 0
        self._lookup: BoundLookup | None = None
        self._record: Record | None = None
        self._written: set[int] = set()
        self._first_new = target.collection.next_rid

    def select(self, spec: Document) -> Record | None:
        """Return the first match of a filter."""
        c, lookup, record = self.target.collection, None, None
        if is_by_id(spec):
            record = self._state.by_id(order.key(spec["_id"]))
        else:
            lookup = bind_lookup(self._optimizations, c, spec) if self._state is c else None
            if lookup is None or (records := lookup.records(1)) is None:
                raise _NotSimpleError
            record = records[0] if records else None
        # All versions that a unit creates have one timestamp, so it writes each record only once.
        if record is not None and (
            record.rid in self._written
            or record.rid >= self._first_new
            or len(record.raw) >= LARGE_BYTES
        ):
            raise _NotSimpleError
        self._lookup, self._record = lookup, record
        return record

    def count_selection(self) -> None:
        """Count the work of the last `select`, whose statement the general path need not repeat."""
        lookup = self._lookup
        if lookup is None:
            self.keys_examined += self._record is not None
            self.docs_examined += self._record is not None
        else:
            lookup.count_access()
            self.keys_examined += lookup.keys_examined
            self.docs_examined += lookup.docs_examined

    def store(self, batch: Batch) -> None:
        if not store_now(self._unit, self.target, batch, self._optimizations):
            raise _NotSimpleError
        if batch.records:
            self._written.add(batch.records[0].rid)
        self.size += len(batch.raws[0] if batch.raws else batch.records[0].raw)


_Execute: TypeAlias = Callable[[_Run, Document], Document]


class RunAhead:
    """Supplies the results of a command's statements, executing them in runs where possible."""

    def __init__(self, execute: Callable[[int], list[Document]]) -> None:
        self._execute = execute
        self._start = 0
        self._results: list[Document] = []

    def result(self, index: int) -> Document | None:
        """Return a statement's result as it is stored for retries, or None if it has not run.

        It must be called for each statement, in order.
        """
        if index - self._start >= len(self._results):
            self._start, self._results = index, self._execute(index)
        return self._results[index - self._start] if self._results else None


class StatementBatches(Struct):
    """Executes runs of simple update and delete statements."""

    _collections: CollectionAccess
    _versions: ShardVersionCheck
    _validators: Validators
    _preparer: DocumentPreparer

    def begin(
        self,
        request: Request,
        name: str,
        statements: list[Document],
        writer: Writer,
        first: int = 0,
    ) -> RunAhead:
        """Prepare to run update or delete statements. `first` is the index of the first one."""
        is_update = "u" in statements[0]
        is_single = _is_single_update if is_update else _is_single_delete
        execute = partial(self._update, request, UpdateTemplates()) if is_update else _delete

        def run_from(index: int) -> list[Document]:
            start = index - first
            if start + 1 == len(statements) or not is_single(statements[start]):
                return []
            following = statements[start : start + units.DOCUMENTS_MAX]
            return self._run(request, name, following, writer, index, execute)

        return RunAhead(run_from)

    def _run(
        self,
        request: Request,
        name: str,
        statements: list[Document],
        writer: Writer,
        first: int,
        execute: _Execute,
    ) -> list[Document]:
        op, args = request.op, request.args
        if op.profiled or "let" in args or "collectionUUID" in args or _are_large(request):
            return []
        if not writer.is_first_attempt(first + len(statements)) or request.node.fail_points.active:
            return []
        if not op.optimizations.allows("statementBatches"):
            return []
        results: list[Document] = []
        op.write_time = None
        try:
            target = self._open(request, name, writer)
            state = self._collections.state_of(op, target.collection)
            with writer.unit() as unit:
                run = _Run(unit, target, state, op.optimizations)
                for index, statement in enumerate(statements, first):
                    try:
                        result = execute(run, statement)
                    except (MongoError, _NotSimpleError):
                        break
                    results.append(result)
                    run.count_selection()
                    if result["n"]:
                        writer.record(unit, (index,), result)
                    if run.size >= units.BYTES_MAX:
                        break
                writer.commit(unit)
        except (MongoError, _NotSimpleError):
            return []
        if results:
            op.optimizations.count("statementBatches")
        op.add_examined(run.keys_examined, run.docs_examined)
        return results

    def _open(self, request: Request, name: str, writer: Writer) -> Target:
        op, db = request.op, request.db
        check_writable_name(db, name)
        self._collections.check_granted(op, db, name, Access.WRITE)
        collection = self._collections.get(op, db, name)
        if not collection or not collection.is_ordinary or collection.virtual or collection.busy:
            raise _NotSimpleError
        scope = self._versions.scope(request, name)
        scope.check()
        if not scope.shows_all or scope.supplied is not None:
            raise _NotSimpleError
        validators = None if request.args.get("bypassDocumentValidation") else self._validators
        target = Target(collection, validators, ownership=scope.ownership)
        if scope.ownership is not None:
            target.leaves_shard = partial(leaves_shard, scope, writer, multi=False)
        return target

    def _update(
        self, request: Request, templates: UpdateTemplates, run: _Run, statement: Document
    ) -> Document:
        if not _is_single_update(statement):
            raise _NotSimpleError
        if request.op.snapshot is not None:  # a transaction keeps each update until its commit
            templates = UpdateTemplates()
        record = run.select(statement["q"])
        update = templates.bind(statement["u"]) or self._replacement(request.args, statement)
        if record is not None:
            old = record.peek()
            new = update.apply(old, run.target.update_env)
            run.store(Batch(update.kind, along=update.along).add(record, old, new))
            return _UNCHANGED if new is old else _MODIFIED
        if not statement.get("upsert"):
            return _NOTHING_UPDATED
        new = update.upsert(statement["q"], {}, self._preparer.new_id)
        run.store(Batch("upsert", [bson_codec.encode(new)], [new]))
        return {"n": 1, "nModified": 0, "upserted": new["_id"]}

    def _replacement(self, args: Document, statement: Document) -> Update:
        spec = statement["u"]
        if type(spec) is not dict or next(iter(spec), "").startswith("$"):
            raise _NotSimpleError
        spec = update_with_current_time(statement, args, self._preparer.clock)["u"]
        return compile_update(spec, DEFAULT_CONTEXT)


def _are_large(request: Request) -> bool:
    """Return whether the statements of a command are large on average."""
    count = len(request.args.get("updates") or request.args.get("ops") or "1")
    return len(request.message.raw) >= LARGE_BYTES * count


def _is_single_update(statement: Document) -> bool:
    return _UPDATE_FIELDS.issuperset(statement) and not statement.get("multi")


def _is_single_delete(statement: Document) -> bool:
    return _DELETE_FIELDS.issuperset(statement) and statement["limit"] == 1


def _delete(run: _Run, statement: Document) -> Document:
    if not _is_single_delete(statement):
        raise _NotSimpleError
    record = run.select(statement["q"])
    if record is None:
        return _NOTHING_DELETED
    run.store(Batch("delete", records=[record]))
    return _DELETED
