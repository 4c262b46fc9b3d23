"""The executor of a command's update or delete statements.

Consecutive statements share a write unit, and so a log entry, for as long as none has to wait or
pause (`Statement.run_now`). The first that does ends the unit, and continues from where it has
stopped: it waits for its collection, asks the planner for its matches, and yields between units.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError, without_traceback
from psdb_base.scheduling.pausing import (
    LARGE_BYTES,
    Pause,
    TooLongError,
    count_work,
    pausable,
    within_slice,
)
from psdb_server.auth.grants import Access
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.error_labels import after_effect
from psdb_server.dispatch.operations import COMMAND_ERROR_CODES, Operation
from psdb_server.query_contexts import QueryContexts
from psdb_shardsvr.catalog import timeseries
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.collections import check_writable_name
from psdb_shardsvr.planning.index_lookup_plans import has_lookups
from psdb_shardsvr.sharding.acquisitions import Acquisitions
from psdb_shardsvr.sharding.scope import ShardScope
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.new_documents import NewDocuments
from psdb_shardsvr.writes.results import Result, count_result
from psdb_shardsvr.writes.selections import DocumentSelector
from psdb_shardsvr.writes.shared_unit import SharedUnit
from psdb_shardsvr.writes.statement_compiler import StatementCompiler, check_retryable
from psdb_shardsvr.writes.statements import Statement
from psdb_shardsvr.writes.storing import Outcome, store
from psdb_shardsvr.writes.target import WriteTarget
from psdb_shardsvr.writes.update_evaluator import UpdateEvaluator
from psdb_shardsvr.writes.upsert_retry import ATTEMPTS_MAX, should_retry
from psdb_shardsvr.writes.validation import Validators
from psdb_shardsvr.writes.writer import Unit, Writer
from psdb_store.records.collection import Collection, Record

type Profile = Callable[[Operation, Document], Callable[[Result], None]]
"""Called at the start of a statement. Returns the function that receives its result."""
_EXAMINED_MAX: Final = 1024
"""A shared unit does not yield, so it ends once its lookups have examined this many documents."""
_CLUSTER_TIME: Final = re.compile(rb"\$\$CLUSTER_TIME")
_UPDATING: Final[dict[Record, asyncio.Event]] = {}
"""The large versions that are being updated. Only one update of a version can succeed."""


def _may_read_cluster_time(request: Request) -> bool:
    return _CLUSTER_TIME.search(request.message.raw) is not None


class StatementExecutor(Struct):
    """Executes updates and deletes; those of one command are a `StatementRun`."""

    collections: CollectionAccess
    selector: DocumentSelector
    contexts: QueryContexts
    acquisitions: Acquisitions
    validators: Validators
    new_documents: NewDocuments

    def compiler(self, request: Request, name: str) -> StatementCompiler:
        return StatementCompiler(
            self.contexts.of(request),
            name,
            request.args,
            request.generic,
            self.validators,
            self.new_documents,
            request.message.replayed,
        )

    def open(self, request: Request, name: str) -> tuple[Collection | None, ShardScope]:
        """Return what a statement is compiled for. Raises if the request's versions are stale."""
        c, scope = (
            self.collections.get(request.op, request.db, name),
            self.acquisitions.scope(request, name),
        )
        scope.check()
        return c, scope

    async def run(
        self,
        request: Request,
        name: str,
        sources: list[Document],
        writer: Writer,
        *,
        first: int = 0,
        profile: Profile | None = None,
    ) -> list[Result]:
        """Execute parsed statements; see `StatementRun`."""
        run = StatementRun(self, request, self.compiler(request, name), writer, first)
        return await run.run(sources, profile if request.op.profiled else None)


class StatementRun:
    """The parsed statements of one command on one collection, all updates or all deletes.

    Args:
        first: The index of the first one among the command's statements.

    Attributes:
        results: The result or the error of each statement that has ended.
    """

    def __init__(
        self,
        executor: StatementExecutor,
        request: Request,
        compiler: StatementCompiler,
        writer: Writer,
        first: int = 0,
    ) -> None:
        self._collections, self._selector = executor.collections, executor.selector
        self._executor, self._request, self._op = executor, request, request.op
        self._compiler, self._writer, self._first = compiler, writer, first
        self._is_bulk_write = request.command.name == "bulkWrite"
        self._sources: list[Document] = []
        self._written = 0  # the bytes of the latest `execute`
        self.results: list[Result] = []

    @pausable
    async def run(self, sources: list[Document], profile: Profile | None) -> list[Result]:
        """Compile and execute statements in order, until an error ends the command."""
        op, results, self._sources = self._op, self.results, sources
        counters = self._request.node.operations.counters
        kind = "update" if "u" in sources[0] else "delete"
        while True:
            if self._collections.is_backlogged():
                is_multi = sources[0].get("multi") or sources[0].get("limit") == 0
                await self._collections.throttle(
                    f"{self._request.db}.{self._compiler.command.name}",
                    is_single=len(sources) == 1 and not is_multi,
                )
            at, has_stopped = len(results), False
            note = None if profile is None else profile(op, sources[at])
            try:
                statement = self._compile(at)
                if isinstance(statement, Statement):
                    await self.execute(statement)
                else:
                    results.append(statement)
            except MongoError as error:
                results.append(error.copy())
                if error.code in COMMAND_ERROR_CODES:
                    raise
                has_stopped = self._writer.failed(error) or self._request.args.get("ordered", True)
            finally:
                counters.attempted(kind, len(results) - at)
                if note is not None and len(results) > at:
                    note(results[at])
            if has_stopped or len(results) == len(sources):
                return results
            await op.yield_point(len(results) - at)

    @pausable
    def _compile(self, at: int, previous: Statement | None = None) -> Statement | Document:
        """Return a statement, or its result if an earlier attempt has executed it.

        `previous` is a statement of the same write unit, whose checks therefore still hold.
        """
        request, source, compiler = self._request, self._sources[at], self._compiler
        if self._writer.retryable:
            check_retryable(source)
            if (earlier := self._writer.result(self._first + at)) is not None:
                return earlier
        if self._is_bulk_write:
            self._op.moment = request.generic.moment  # each operation has its own `$$NOW`
        if previous is None:
            uuid = request.args.get("collectionUUID")
            self._collections.check_uuid(self._op, request.db, compiler.command.name, uuid)
            c, scope = self._executor.open(request, compiler.command.name)
        else:
            c, scope = previous.collection, previous.scope
        return (compiler.update if "u" in source else compiler.delete)(c, scope, source)

    async def execute(self, statement: Statement) -> None:
        """Execute the next statement, and perhaps others. An error belongs to the next result."""
        self._op.write_time = None  # the statement reads what is newer than the earlier ones
        unfinished: Statement | None = statement
        examined, self._written = max(self._op.examined()), 0
        try:
            if (c := self._ready(statement)) is not None:
                unfinished = self._share_unit(statement, c)
            if unfinished is not None:
                self._op.write_time = None
                await self._complete(unfinished)
                self._finish(unfinished.result, unfinished.size)
        except MongoError as error:
            if unfinished is not None and unfinished.matched and not self._writer.all_or_nothing:
                raise after_effect(error).copy() from None
            raise
        finally:  # a statement that fails or matches nothing has worked too
            if self._is_bulk_write or len(self.results) < len(self._sources):
                count_work(max(self._op.examined()) - examined, self._written)

    def _finish(self, result: Document, size: int) -> None:
        self._written += size
        count_result(self._request.node.operations.counters, result)
        self.results.append(result)

    def _record(self, unit: Unit, at: int, statement: Statement, c: Collection) -> None:
        if (result := statement.result)["n"]:
            self._writer.record(unit, (self._first + at,), result, statement.retry_images(c))

    # -- without yields --------------------------------------------------------------------------

    def _ready(self, statement: Statement) -> Collection | None:
        """Return the collection if statements can share a unit on it now."""
        request, op, c = self._request, self._op, statement.collection
        # The profiler and fail points observe each statement. After a pause, `c` may be outdated.
        if op.profiled or Pause.count != statement.pauses or request.node.fail_points.active:
            return None
        if len(request.message.raw) >= LARGE_BYTES * max(1, len(self._sources)):
            return None
        if c is None or c.busy is not None or not op.optimizations.allows("statementBatches"):
            return None
        check_writable_name(request.db, c.name)
        self._collections.check_granted(op, request.db, c.name, Access.WRITE)
        return c if has_lookups(c) else None

    def _needs_new_time(self) -> bool:
        """Return whether the unit must end, so that the next `$$CLUSTER_TIME` is a later one."""
        has_read_time = self._is_bulk_write and self._op.moment is not None
        return has_read_time and self._request.once(_may_read_cluster_time)

    def _share_unit(self, first: Statement, c: Collection) -> Statement | None:
        """Execute statements in one unit. Return the one that has to wait, or raise its error."""
        writer, state = self._writer, self._collections.state_of(self._op, c)
        at, size, examined = len(self.results), 0, 0
        end = min(len(self._sources), at + units.DOCUMENTS_MAX)
        statement: Statement | Document | None = first
        failure = None
        with writer.unit() as unit:
            shared = SharedUnit(unit, state, self._op.optimizations)
            try:
                while isinstance(statement, Statement) and shared.run(statement):
                    at, size, examined = (
                        at + 1,
                        size + statement.size,
                        examined + statement.examined,
                    )
                    statement = None
                    is_full = size >= units.BYTES_MAX or examined >= _EXAMINED_MAX
                    if at < end and not (is_full or Pause.is_overdue or self._needs_new_time()):
                        statement = within_slice(self._compile, at, first)
            except TooLongError:  # `run` compiles that statement with pauses
                pass
            except MongoError as error:
                failure = without_traceback(error)
            if not shared.flush():
                statement = failure = None
            results = [each.result for each in shared.done]
            for at, each in enumerate(shared.done if writer.retryable else (), len(self.results)):
                self._record(unit, at, each, c)
            writer.commit(unit)
        for each, result in zip(shared.done, results, strict=True):
            each.charge()
            self._finish(result, each.size)
        if results:
            self._op.optimizations.count("statementBatches")
        if failure is None:
            return statement if isinstance(statement, Statement) else None
        if isinstance(statement, Statement):
            statement.charge()
        raise failure.copy()

    # -- with yields -----------------------------------------------------------------------------

    @pausable
    async def _complete(self, statement: Statement) -> None:
        if not statement.pending:
            statement.check_filter()
            await statement.wait_for_prepared()
        attempts = ATTEMPTS_MAX if statement.upsert and not statement.multi else 1
        while True:
            attempts -= 1
            try:
                await self._write_matches(statement)
                if statement.upsert and not statement.matched:
                    await self._upsert(statement)
            except MongoError as error:
                collation = statement.context.collation
                if not attempts or not should_retry(statement.filter.tree, collation, error):
                    raise
            else:
                return
            await self._op.yield_point()

    async def _write_matches(self, statement: Statement) -> None:
        request, update = self._request, statement.update
        while True:
            c: Collection | None
            if statement.upsert:
                c = await self._collections.for_write(
                    self._op, request.db, self._compiler.command.name
                )
            elif (c := await self._selector.writable(request, statement)) is None:
                return
            if update is not None and c.is_timeseries:
                timeseries.check_update(
                    c, statement.spec, update, multi=statement.multi, upsert=statement.upsert
                )
            target = statement.target(c, is_new=False)
            if update is not None:
                statement.evaluator = UpdateEvaluator(update, statement.context, target.update_env)
            change = partial(self._write, statement, target)
            if await self._selector.write(request, c, statement, change):
                return

    async def _write(self, statement: Statement, target: WriteTarget, records: list[Record]) -> int:
        """Write the leading records in one unit, and return their number."""
        first, evaluator = records[0], statement.evaluator
        resume = partial(self._selector.may_continue, self._request, target.collection, statement)
        if evaluator is not None and evaluator.lacks(records):
            await evaluator.precompute(self._op, records)
            await resume()
        is_large = evaluator is not None and len(first.raw) >= LARGE_BYTES
        if is_large := is_large and not self._writer.all_or_nothing:
            if first in _UPDATING:
                await self._op.wait(_UPDATING[first].wait())
                return 0
            _UPDATING[first] = asyncio.Event()
        try:
            batches = statement.batches(target, records)
            note = partial(self._note, statement, target.collection)
            outcome = await store(self._writer, target, batches, resume, note)
        finally:
            if is_large:
                _UPDATING.pop(first).set()
        outcome.raise_error()
        return outcome.done

    async def _upsert(self, statement: Statement) -> None:
        """Insert the document of an upsert that has matched nothing."""
        op, db, name, scope = (
            self._op,
            self._request.db,
            self._compiler.command.name,
            statement.scope,
        )
        if scope.supplied is None:
            assert statement.update is not None
            evaluator = UpdateEvaluator(statement.update, statement.context, statement.env)
            new_id = self._compiler.command.new_documents.new_id
            statement.upserted = await evaluator.upsert(op, statement.spec, new_id)

        async def resume(c: Collection) -> bool:
            latest = await self._collections.ready(op, db, name)
            scope.check()
            return latest is c

        while not statement.matched:  # only the insert is repeated, so it may become a duplicate
            c = await self._collections.for_write(op, db, name)
            scope.check()
            target = statement.target(c, is_new=True)
            batches, note = statement.batches(target, []), partial(self._note, statement, c)
            (await store(self._writer, target, batches, partial(resume, c), note)).raise_error()

    def _note(self, statement: Statement, c: Collection, unit: Unit, outcome: Outcome) -> None:
        statement.note(outcome)
        if self._writer.retryable:
            self._record(unit, len(self.results), statement, c)
