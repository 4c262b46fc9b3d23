"""Execution of a command's consecutive prepared statements in one write unit.

A bulk write usually consists of many statements of one shape, each of which selects its documents
by `_id` or through an index. Such a run shares the checks of the command and one log entry. It ends
before the first statement that `statement_runs` declines, which then takes the general path.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, TypeAlias

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, without_traceback
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_server.auth.grants import Access
from psdb_server.dispatch.command import Request
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.collections import check_writable_name
from psdb_shardsvr.core.query_contexts import QueryContexts
from psdb_shardsvr.planning.lookup_plans import has_lookups
from psdb_shardsvr.sharding.versions import ShardVersionCheck
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.documents import Target
from psdb_shardsvr.writes.new_documents import DocumentPreparer
from psdb_shardsvr.writes.shard_key_change import leaves_shard
from psdb_shardsvr.writes.statement_runs import FIND_AND_MODIFY_FIELDS, NotSimpleError, StatementRun
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import Writer

_UNUSUAL_ARGUMENTS: Final = frozenset(("bypassEmptyTsReplacement", "collectionUUID", "let"))
_FIND_AND_MODIFY_ARGUMENTS: Final = FIND_AND_MODIFY_FIELDS | {
    "bypassDocumentValidation",
    "findAndModify",
}
_EXAMINED_MAX: Final = 1024
"""A run does not yield, so it ends once its statements have examined this many documents."""
_Execute: TypeAlias = Callable[[StatementRun, Document], Document]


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
    """Executes runs of prepared statements for the command handlers."""

    _collections: CollectionAccess
    _contexts: QueryContexts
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
        execute = StatementRun.update_statement if is_update else StatementRun.delete_statement

        def run_from(index: int) -> list[Document]:
            following = statements[index - first : index - first + units.DOCUMENTS_MAX]
            return self._run(request, name, following, writer, index, execute)

        return RunAhead(run_from)

    def find_and_modify(
        self, request: Request, name: str, writer: Writer
    ) -> tuple[Document, bytes] | None:
        """Return the result and the reply's elements, or None if the command has not run."""
        reply = b""

        def execute(run: StatementRun, args: Document) -> Document:
            nonlocal reply
            result, reply = run.find_and_modify(args)
            return result

        if not _FIND_AND_MODIFY_ARGUMENTS.issuperset(request.args):
            return None
        results = self._run(request, name, [request.args], writer, 0, execute)
        return (results[0], reply) if results else None

    def _run(
        self,
        request: Request,
        name: str,
        statements: list[Document],
        writer: Writer,
        first: int,
        execute: _Execute,
    ) -> list[Document]:
        op = request.op
        if op.profiled or not _UNUSUAL_ARGUMENTS.isdisjoint(request.args) or _are_large(request):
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
                contexts, is_retryable = self._contexts, writer.retryable
                run = StatementRun(
                    op, unit, target, state, self._preparer, contexts, is_retryable=is_retryable
                )
                for index, statement in enumerate(statements, first):
                    try:
                        result = execute(run, statement)
                    except (MongoError, NotSimpleError) as error:
                        without_traceback(error)
                        break
                    results.append(result)
                    if result["n"]:
                        writer.record(unit, (index,), result)
                    if run.size >= units.BYTES_MAX or run.examined >= _EXAMINED_MAX:
                        break
                writer.commit(unit)
        except (MongoError, NotSimpleError):
            return []
        if results:
            op.optimizations.count("statementBatches")
        return results

    def _open(self, request: Request, name: str, writer: Writer) -> Target:
        op, db = request.op, request.db
        check_writable_name(db, name)
        self._collections.check_granted(op, db, name, Access.WRITE)
        collection = self._collections.get(op, db, name)
        if not collection or not has_lookups(collection) or collection.busy:
            raise NotSimpleError
        scope = self._versions.scope(request, name)
        scope.check()
        if not scope.shows_all or scope.supplied is not None:
            raise NotSimpleError
        validators = None if request.args.get("bypassDocumentValidation") else self._validators
        target = Target(collection, validators, ownership=scope.ownership)
        if collection.has_validator:
            target.env = self._contexts.env(None, op)
        if scope.ownership is not None:
            target.leaves_shard = partial(leaves_shard, scope, writer, multi=False)
        return target


def _are_large(request: Request) -> bool:
    """Return whether the statements of a command are large on average."""
    count = len(request.args.get("updates") or request.args.get("ops") or "1")
    return len(request.message.raw) >= LARGE_BYTES * count
