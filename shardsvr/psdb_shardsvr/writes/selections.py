"""Selection of the documents that an update or a delete modifies.

There is no await between reading a record and changing it. After any await, both the record and its
collection are checked again, since the collection may have been dropped or renamed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_server.dispatch.command import Request
from psdb_shardsvr.catalog.access import CollectionAccess
from psdb_shardsvr.catalog.collections import (
    check_no_text,
    check_writable_name,
    dropped,
    not_on_view,
)
from psdb_shardsvr.planning import AnyExecution, Plan, ScriptedExecution, next_records
from psdb_shardsvr.reads.access_rules import plan_read
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.reads.source import ReadSource
from psdb_shardsvr.sharding.critical_sections import CriticalSections
from psdb_shardsvr.writes import units
from psdb_shardsvr.writes.statements import Statement
from psdb_store.records.collection import Collection, Record
from psdb_store.records.states import State


@pausable
def plan_for(state: State, statement: Statement) -> Plan:
    """Return the query plan for the documents that a statement selects."""
    read = Read(
        statement.context, statement.env, statement.spec, statement.filter, statement.sorter
    )
    read.limit, read.hint, read.is_live = None if statement.multi else 1, statement.hint, True
    # The statement's filter hides orphans itself, because it also checks the shard version.
    return plan_read(ReadSource(statement.command.op, state), read).planned


@pausable
async def _planned(state: State, statement: Statement) -> AnyExecution:
    return plan_for(state, statement).open()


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


def _is_as_good(execution: AnyExecution, statement: Statement, old: Record, new: Record) -> bool:
    """Return whether a newer version of a first match is certain to be the first match too.

    Searching again instead could starve a write to a document that changes all the time. That
    is the lesser harm for a script, which would block the event loop and fail if it were slow.
    """
    sorter, chosen = statement.sorter, statement.filter
    if chosen.near or chosen.dependencies.calls_scripts or not execution.matches(new):
        return False
    if sorter is None:
        return True
    return not sorter.needs_meta and bool(
        sorter.key(old.document(), statement.env) == sorter.key(new.document(), statement.env)
    )


class DocumentSelector:
    """Finds the documents that an update or a delete applies to."""

    def __init__(self, collections: CollectionAccess, sections: CriticalSections) -> None:
        self._collections = collections
        self._sections = sections

    async def writable(self, request: Request, statement: Statement) -> Collection | None:
        """Return a statement's collection once it is writable, or None if it does not exist."""
        check_writable_name(request.db, statement.command.name)
        collection = await self._collections.ready(request.op, request.db, statement.command.name)
        if collection is None:
            statement.scope.check()  # it may have moved during a wait
            check_no_text(statement.filter, f"{request.db}.{statement.command.name}")
        if collection is not None and collection.is_view:
            raise not_on_view(collection)
        return collection

    async def write(
        self,
        request: Request,
        collection: Collection,
        statement: Statement,
        change: Callable[[list[Record]], Awaitable[int]],
    ) -> bool:
        """Pass a statement's matches to `change`, which returns how many it has handled.

        Return False if the first match has changed before a single write, which must then be
        repeated.
        """
        if not statement.multi:
            record = await self.first_match(request, collection, statement)
            statement.scope.check()
            return record is None or bool(await change([record]))

        async def change_all() -> None:
            op, seen = request.op, set[int]()
            state = self._collections.state_of(op, collection)
            if (few := statement.pending or statement.look_up(state)) is not None:
                statement.charge()
                await self._change_few(request, collection, statement, change, few)
                return
            execution = await _planned(state, statement)
            op.ran(execution)
            calls_scripts = statement.filter.dependencies.calls_scripts
            records: list[Record] = []
            while records or not execution.done:
                if not records:
                    records = await next_records(execution, op, units.DOCUMENTS_MAX)
                    if statement.update is not None:  # the scan can meet a new version again
                        records = [record for record in records if record.rid not in seen]
                        seen.update([record.rid for record in records])
                    done = len(records)
                elif not done and calls_scripts and isinstance(execution, ScriptedExecution):
                    records = await execution.rechecked(op, records)
                    done = len(records)
                await self.resume(request, collection, statement)
                if not done:  # the previous attempt has met a newer version or a write intent
                    records = _still_matching(state, execution.matches, records)
                if records:
                    count = units.fitting([len(record.raw) for record in records])
                    done = await change(records[:count])
                    records = records[done:]
                if records or not execution.done:
                    await self._collections.throttle(collection.ns)
                    await op.yield_point()

        statement.scope.check()
        with self._sections.writing(collection.ns):
            await change_all()
        return True

    async def _change_few(
        self,
        request: Request,
        collection: Collection,
        statement: Statement,
        change: Callable[[list[Record]], Awaitable[int]],
        records: list[Record],
    ) -> None:
        """Pass all matches, which a lookup has just found, to `change`."""
        state = self._collections.state_of(request.op, collection)
        while records:
            count = units.fitting([len(record.raw) for record in records])
            if records := records[await change(records[:count]) :]:
                await self._collections.throttle(collection.ns)
                await request.op.yield_point()
                await self.resume(request, collection, statement)
                records = _still_matching(state, statement.matches, records)

    async def may_continue(
        self, request: Request, collection: Collection, statement: Statement
    ) -> bool:
        """Repeat a statement's checks after a pause, for `storing.store`. Raises like `resume`."""
        await self.resume(request, collection, statement)
        if not statement.multi:  # a critical section waits for the other kind
            statement.scope.check()
        return True

    async def first_match(
        self, request: Request, collection: Collection, statement: Statement
    ) -> Record | None:
        """Return the first record that a statement selects.

        There is no await between the check of the record and the return, so the caller may change
        it immediately. Return None if nothing matches. Raises like `resume`.
        """
        op = request.op
        state = self._collections.state_of(op, collection)
        if (few := statement.look_up(state)) is not None:
            statement.charge()
            return few[0] if few else None
        while True:
            execution = await _planned(state, statement)
            op.ran(execution)
            while not (found := await next_records(execution, op, 1)):
                await op.yield_point()
                if execution.done:
                    return None
                await self.resume(request, collection, statement)
            await self.resume(request, collection, statement)
            (record,) = found
            latest = state.get(record.rid)
            if latest is record or (
                latest is not None and _is_as_good(execution, statement, record, latest)
            ):
                return latest
            await op.yield_point(1)

    async def resume(self, request: Request, collection: Collection, statement: Statement) -> None:
        """Wait until a statement that has yielded may write to its collection again.

        Raises QueryPlanKilled (175) if the collection has been dropped or renamed, unless that is
        part of a change of placement, after which the router repeats the statement.
        """
        name = statement.command.name
        if collection.busy is None and collection is self._collections.get(
            request.op, request.db, name
        ):
            return
        if await self._collections.ready(request.op, request.db, name) is collection:
            return
        if not statement.multi:
            statement.scope.check()
        if collection.dropped:
            raise dropped(collection)
        raise MongoError(
            Code.QUERY_PLAN_KILLED,
            f"collection renamed from '{request.db}.{name}' to '{collection.ns}'. "
            f"UUID {collection.uuid.as_uuid()}",
        )
