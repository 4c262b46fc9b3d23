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

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.updates import Update, check_id, compile_update
from psdb_query.updates.templates import UpdateTemplates
from psdb_server.arguments.empty_timestamps import update_with_current_time
from psdb_server.auth.grants import Access
from psdb_server.dispatch.command import Request
from psdb_server.optimizations import Optimizations
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.collections import check_writable_name
from psdb_shardsvr.planning.lookups import BoundLookup, bind_lookup, is_by_id
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_shardsvr.sharding.versions import ShardVersionCheck
from psdb_shardsvr.writes import documents, units
from psdb_shardsvr.writes.large_documents import has_large_statements
from psdb_shardsvr.writes.writer import Unit, Writer
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import Random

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
        self,
        unit: Unit,
        collection: Collection,
        owned: Ownership | None,
        optimizations: Optimizations,
    ) -> None:
        self._optimizations = optimizations
        self.unit = unit
        self.collection = collection
        self.owned = owned
        self.size = self.keys_examined = self.docs_examined = 0
        self._lookup: BoundLookup | None = None
        self._record: Record | None = None
        self._written: set[int] = set()

    def select(self, spec: Document) -> Record | None:
        """Return the first match of a filter."""
        lookup = None
        if is_by_id(spec):
            record = self.collection.by_id(order.key(spec["_id"]))
        else:
            lookup = bind_lookup(self._optimizations, self.collection, spec)
            records = None if lookup is None else lookup.records(1)
            if lookup is None or records is None:
                raise _NotSimpleError
            record = records[0] if records else None
        # All versions that a unit creates have one timestamp, so it writes each record only once.
        if record is not None and (
            record.rid in self._written or not record.is_plain or len(record.raw) >= LARGE_BYTES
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

    def wrote(self, record: Record) -> None:
        self._written.add(record.rid)
        self.size += len(record.raw)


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


class StatementBatches:
    """Executes runs of simple update and delete statements."""

    def __init__(
        self,
        collections: CollectionAccess,
        versions: ShardVersionCheck,
        clock: HybridClock,
        random: Random,
    ) -> None:
        self._collections = collections
        self._versions = versions
        self._clock = clock
        self._random = random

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
        execute = partial(self._update, request.args, UpdateTemplates()) if is_update else _delete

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
        if op.snapshot is not None or op.profiled or "let" in args or "collectionUUID" in args:
            return []
        numbers = writer.fresh_numbers(first, len(statements))
        if (
            numbers is None
            or has_large_statements(request)
            or not op.optimizations.allows("statementBatches")
        ):
            return []
        results: list[Document] = []
        op.write_time = None
        try:
            collection, owned = self._open(request, name)
            with writer.unit() as unit:
                run = _Run(unit, collection, owned, op.optimizations)
                for at, statement in enumerate(statements):
                    try:
                        result = execute(run, statement)
                    except (MongoError, _NotSimpleError):
                        break
                    results.append(result)
                    run.count_selection()
                    if numbers and result["n"]:
                        unit.statement(numbers[at], result)
                    if run.size >= units.BYTES_MAX:
                        break
                writer.commit(unit)
        except (MongoError, _NotSimpleError):
            return []
        if results:
            op.optimizations.count("statementBatches")
        op.add_examined(run.keys_examined, run.docs_examined)
        return results

    def _open(self, request: Request, name: str) -> tuple[Collection, Ownership | None]:
        """Return the collection and, if it is sharded, the ranges that this shard owns."""
        op, db = request.op, request.db
        check_writable_name(db, name)
        self._collections.check_granted(op, db, name, Access.WRITE)
        collection = self._collections.get(op, db, name)
        if collection is None or collection.options or collection.virtual or collection.busy:
            raise _NotSimpleError
        scope = self._versions.scope(request, name)
        scope.check()
        is_latest = self._collections.state_of(op, collection) is collection
        if not is_latest or not scope.shows_all or scope.supplied is not None:
            raise _NotSimpleError
        return collection, scope.ownership

    def _update(
        self, args: Document, templates: UpdateTemplates, run: _Run, statement: Document
    ) -> Document:
        if not _is_single_update(statement):
            raise _NotSimpleError
        record = run.select(statement["q"])
        update = templates.bind(statement["u"]) or self._replacement(args, statement)
        if record is None:
            is_upsert = statement.get("upsert")
            return self._upsert(run, statement["q"], update) if is_upsert else _NOTHING_UPDATED
        old = record.peek()
        new = update.apply(old, {})
        if new is old:
            return _UNCHANGED
        raw, new = documents.prepare_update(new, update.kind)
        owned = run.owned
        if raw == record.raw or (owned and owned.pattern.key(new) != owned.pattern.key(old)):
            raise _NotSimpleError
        run.wrote(
            run.unit.update(
                run.collection, record, raw, new, old, kind=update.kind, along=update.along
            )
        )
        return _MODIFIED

    def _replacement(self, args: Document, statement: Document) -> Update:
        spec = statement["u"]
        if type(spec) is not dict or next(iter(spec), "").startswith("$"):
            raise _NotSimpleError
        spec = update_with_current_time(statement, args, self._clock)["u"]
        return compile_update(spec, DEFAULT_CONTEXT)

    def _upsert(self, run: _Run, spec: Document, update: Update) -> Document:
        document = update.upsert(spec, {}, self._random.object_id)
        check_id(document["_id"])
        raw, document = documents.prepare_update(document, update.kind)
        if run.owned is not None and not run.owned.owns(document):
            raise _NotSimpleError
        run.wrote(run.unit.insert(run.collection, raw, document, upsert=True))
        return {"n": 1, "nModified": 0, "upserted": document["_id"]}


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
    run.unit.delete(run.collection, record)
    run.wrote(record)
    return _DELETED
