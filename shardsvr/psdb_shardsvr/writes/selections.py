"""Selection of the documents that an update or a delete modifies.

There is no await between reading a record and changing it. After any await, both the record and its
collection are checked again, since the collection may have been dropped or renamed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

from bson.regex import Regex
from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Document, RawRegex
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.large_requests import is_large_request
from psdb_base.scheduling.pausing import pausable
from psdb_query.context import CompileContext, Env
from psdb_query.filters import Filter
from psdb_server.arguments.natural_order import split_natural
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_server.prepared.compiler import Compiler
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.collections import (
    check_no_text,
    check_writable_name,
    dropped,
    not_on_view,
)
from psdb_shardsvr.core.query_contexts import QueryContexts
from psdb_shardsvr.planning import AnyExecution, Query, next_records, plan_query
from psdb_shardsvr.planning.lookup_plans import has_lookups, sort_order
from psdb_shardsvr.planning.lookups import bind_lookup
from psdb_shardsvr.planning.statement_cache import compiler_for
from psdb_shardsvr.sharding.critical_sections import CriticalSections
from psdb_shardsvr.sharding.scope import Scope
from psdb_shardsvr.sharding.versions import ShardVersionCheck
from psdb_shardsvr.writes import units
from psdb_store.records.collection import Collection, Record
from psdb_store.records.states import State


class Selection(Struct):
    """The compiled query part of a write statement on the collection `name`."""

    name: str
    spec: Document
    compiler: Compiler
    env: Env
    scope: Scope
    collation: Document | None = None
    hint: Any = None
    sorter: Any = None
    multi: bool = False
    _filter: Filter | None = None

    @property
    def context(self) -> CompileContext:
        return self.compiler.context

    @property
    @pausable
    def filter(self) -> Filter:
        """The filter, compiled lazily because a lookup by `_id` rarely needs it."""
        if self._filter is None:
            own = self.compiler.filter(self.spec)
            self._filter = self.scope.guarded(own, writes=not self.multi)
        return self._filter

    def matches(self, record: Record) -> bool:
        return self.filter.matches(record.document(), self.env)

    @pausable
    def check(self) -> None:
        """Compile the filter unless it is always valid, to report errors before any effect."""
        if len(self.spec) != 1 or type(self.spec.get("_id", MISSING)) in _TO_BE_CHECKED:
            _ = self.filter


@pausable
async def planned(state: State, selection: Selection, *, limit: int | None) -> AnyExecution:
    """Open an execution over the documents a statement selects."""
    plan = plan_query(
        Query(
            state,
            selection.filter,
            selection.env,
            sort=selection.sorter,
            hint=selection.hint,
            limit=limit,
            collation=selection.context.collation,
        )
    )
    return plan.open()


def _looked_up(
    op: Operation, state: State, selection: Selection, limit: int | None
) -> list[Record] | None:
    """Return a statement's first matches, or None if its filter must be planned."""
    sorter, collation = selection.sorter, selection.context.collation
    if not (selection.scope.shows_all and has_lookups(state.collection)) or is_large_request():
        return None
    if sorter is not None and sorter.needs_meta:
        return None
    wanted, hint = sort_order(sorter), selection.hint
    lookup = bind_lookup(op, state, selection.spec, wanted, hint, collation)
    if lookup is None or (records := lookup.records(limit)) is None:
        return None
    lookup.charge(op)
    return records


def _still_matching(
    state: State, matches: Callable[[Record], bool], records: list[Record]
) -> list[Record]:
    """Return the latest versions of those records that still match."""
    latest = [state.get(record.rid) for record in records]
    return [
        new
        for old, new in zip(records, latest, strict=True)
        if new is old or (new is not None and matches(new))
    ]


def _is_as_good(execution: AnyExecution, selection: Selection, old: Record, new: Record) -> bool:
    """Return whether a newer version of a first match is certain to be the first match too.

    Searching again instead could starve a write to a document that changes all the time.
    """
    sorter, chosen = selection.sorter, selection.filter
    if chosen.is_scripted or chosen.near or not execution.matches(new):
        return False
    if sorter is None:
        return True
    return not sorter.needs_meta and bool(
        sorter.key(old.document(), selection.env) == sorter.key(new.document(), selection.env)
    )


def point_record(state: State, selection: Selection) -> tuple[bool, Record | None]:
    """Look a document up by `_id` when the filter is just that.

    Returns:
        Whether the filter is an `_id` equality, and the record if there is one.

    """
    spec = selection.spec
    if len(spec) != 1 or selection.hint is not None or selection.context.collation is not None:
        return False, None
    value = spec.get("_id", MISSING)
    if value is MISSING or type(value) in NOT_POINTS or not _is_plain_point(state.collection):
        return False, None
    return True, state.by_id(order.key(value))


NOT_POINTS: Final = (dict, list, type(None), Regex, RawRegex)
"""The value types for which `{_id: value}` is not a simple key lookup."""
_TO_BE_CHECKED: Final = (*NOT_POINTS, type(MISSING))


def _is_plain_point(collection: Collection) -> bool:
    return "collation" not in collection.options and not collection.is_timeseries


class DocumentSelector:
    """Finds the documents that an update or a delete applies to."""

    def __init__(
        self,
        collections: CollectionAccess,
        contexts: QueryContexts,
        versions: ShardVersionCheck,
        sections: CriticalSections,
    ) -> None:
        self._collections = collections
        self._contexts = contexts
        self._versions = versions
        self._sections = sections

    @pausable
    def compile(
        self,
        request: Request,
        name: str,
        spec: Document,
        *,
        collation: Document | None = None,
        hint: Any = None,
        sort: Document | None = None,
        let: Document | None = None,
        variables: tuple[str, ...] = (),
        multi: bool = False,
        for_update: bool = False,
    ) -> Selection:
        """Compile the query part of a write statement.

        Args:
            name: The collection's name.
            spec: The filter.
            collation: None or an empty document means the collection's default collation.
            variables: The names of additional variables that the update's expressions can use.
            multi: The statement applies to all matching documents.
            for_update: Leave the filter's errors to `compile_update_statement`, because MongoDB
                reports those of the update first.
        """
        request.op.write_time = None  # this statement reads what is newer than the earlier ones
        collection = self._collections.get(request.op, request.db, name)
        if not collation:
            collation = None if collection is None else collection.options.get("collation")
        context = self._contexts.context(
            collation, let, api_strict=request.generic.api_strict, scripts=True
        )
        if variables:
            context = context.binding(*variables)
        env = self._contexts.env(let, request.op)
        sort, hint = split_natural(sort, hint)
        compiler = compiler_for(request.op.optimizations, collection, context)
        sorter = compiler.sort(sort) if sort else None
        scope = self._versions.scope(request, name)
        scope.check()
        selection = Selection(name, spec, compiler, env, scope, collation, hint, sorter, multi)
        if not for_update:
            selection.check()
        return selection

    async def writable(self, request: Request, selection: Selection) -> Collection | None:
        """Return a statement's collection once it is writable, or None if it does not exist."""
        check_writable_name(request.db, selection.name)
        collection = await self._collections.ready(request.op, request.db, selection.name)
        if collection is None:
            check_no_text(selection.filter, f"{request.db}.{selection.name}")
        if collection is not None and collection.is_view:
            raise not_on_view(collection)
        return collection

    async def write(
        self,
        request: Request,
        collection: Collection,
        selection: Selection,
        change: Callable[[list[Record]], Awaitable[int]],
        *,
        may_reappear: bool,
    ) -> bool:
        """Pass a statement's matches to `change`, which returns how many it has handled.

        Return False if the first match has changed before a single write, which must then be
        repeated. With `may_reappear`, the scan can meet a document again after its change.
        """
        if not selection.multi:
            record = await self.first_match(request, collection, selection)
            selection.scope.check()
            return record is None or bool(await change([record]))

        async def change_all() -> None:
            op, seen = request.op, set[int]()
            state = self._collections.state_of(op, collection)
            if (few := _looked_up(op, state, selection, None)) is not None:
                await self._change_few(request, collection, selection, change, few)
                return
            execution = await planned(state, selection, limit=None)
            op.ran(execution)
            records: list[Record] = []
            while records or not execution.done:
                if not records:
                    records = await next_records(execution, op, units.DOCUMENTS_MAX)
                    if may_reappear:
                        records = [record for record in records if record.rid not in seen]
                        seen.update([record.rid for record in records])
                    done = len(records)
                await self.resume(request, collection, selection)
                if not done:  # the previous attempt has met a newer version or a write intent
                    records = _still_matching(state, execution.matches, records)
                if records:
                    count = units.fitting([len(record.raw) for record in records])
                    done = await change(records[:count])
                    records = records[done:]
                if records or not execution.done:
                    await self._collections.throttle()
                    await op.yield_point()

        selection.scope.check()
        await self._sections.multi_write(collection.ns, change_all)
        return True

    async def _change_few(
        self,
        request: Request,
        collection: Collection,
        selection: Selection,
        change: Callable[[list[Record]], Awaitable[int]],
        records: list[Record],
    ) -> None:
        """Pass all matches, which a lookup has just found, to `change`."""
        state = self._collections.state_of(request.op, collection)
        while records:
            count = units.fitting([len(record.raw) for record in records])
            if records := records[await change(records[:count]) :]:
                await request.op.yield_point()
                await self.resume(request, collection, selection)
                records = _still_matching(state, selection.matches, records)

    async def may_continue(
        self, request: Request, collection: Collection, selection: Selection
    ) -> bool:
        """Repeat a statement's checks after a pause, for `storing.store`. Raises like `resume`."""
        await self.resume(request, collection, selection)
        if not selection.multi:  # a critical section waits for the other kind
            selection.scope.check()
        return True

    async def first_match(
        self, request: Request, collection: Collection, selection: Selection
    ) -> Record | None:
        """Return the first record that a statement selects.

        There is no await between the check of the record and the return, so the caller may change
        it immediately. Return None if nothing matches. Raises like `resume`.
        """
        op = request.op
        state = self._collections.state_of(op, collection)
        is_point, record = point_record(state, selection)
        if is_point and selection.scope.shows_all:
            op.looked_up(found=record is not None)
            return record
        if (few := _looked_up(op, state, selection, 1)) is not None:
            return few[0] if few else None
        while True:
            execution = await planned(state, selection, limit=1)
            op.ran(execution)
            while not (found := await next_records(execution, op, 1)):
                await op.yield_point()
                if execution.done:
                    return None
                await self.resume(request, collection, selection)
            await self.resume(request, collection, selection)
            (record,) = found
            latest = state.get(record.rid)
            if latest is record or (
                latest is not None and _is_as_good(execution, selection, record, latest)
            ):
                return latest
            await op.yield_point(1)

    async def resume(self, request: Request, collection: Collection, selection: Selection) -> None:
        """Wait until a statement that has yielded may write to its collection again.

        Raises QueryPlanKilled (175) if the collection has been dropped or renamed, unless that is
        part of a change of placement, after which the router repeats the statement.
        """
        name = selection.name
        if collection.busy is None and collection is self._collections.get(
            request.op, request.db, name
        ):
            return
        if await self._collections.ready(request.op, request.db, name) is collection:
            return
        if not selection.multi:
            selection.scope.check()
        if collection.dropped:
            raise dropped(collection)
        raise MongoError(
            Code.QUERY_PLAN_KILLED,
            f"collection renamed from '{request.db}.{name}' to '{collection.ns}'. "
            f"UUID {collection.uuid.as_uuid()}",
        )
