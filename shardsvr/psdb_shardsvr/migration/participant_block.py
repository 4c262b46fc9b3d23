"""Critical sections that a shard holds for DDL such as `shardCollection` and `movePrimary`.

The config server makes the shard enter the critical section, commits the catalog change and then
releases the shard. If the release never arrives, the shard writes the fence, as a migration donor
does, and applies the outcome. A coordinator document keeps the critical section across a crash.

A drop and `movePrimary` first raise a write barrier (`hold_writes`), and may later close that same
section. A drop is never fenced while it runs, so its barrier stays for as long as necessary.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final, cast

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_shardsvr.coordination.coordinator import Kind, Phase
from psdb_shardsvr.migration import outcomes, replacement
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.database_donor import drop_moved_collections
from psdb_shardsvr.migration.section_holder import SectionHolder, holder_of
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.critical_sections import DROP, Section, Use
from psdb_shardsvr.sharding.state import ShardingState
from psdb_world.futures import shield

_WRITERS_SECONDS: Final = 30.0
_BUSY_SECONDS: Final = 10.0
_FETCH_ATTEMPTS: Final = 20
_FETCH_PAUSE_SECONDS: Final = 0.25
_SILENT_SECONDS: Final = 20.0
"""After this long without activity, the shard fences the operation and releases itself."""


async def close(migrations: Migrations, identifier: Any, ns: str) -> None:
    """Enter the critical section, after running multi-document writes have finished."""
    change = await _entered(migrations, {"_id": identifier, "ns": ns})
    records, engine = migrations.sharding.records, migrations.storage.engine
    await records.ready()
    if names.BARRIER in (spec := change.stored() or {}):
        change.close_section()
        with engine.unit() as unit:  # the secondaries observe a closed section in the log
            closed = {name: value for name, value in spec.items() if name != names.BARRIER}
            records.put(unit, names.COORDINATORS, closed)
            unit.commit()
        await change.settled()


async def hold_writes(migrations: Migrations, identifier: Any, ns: str, barrier: str) -> None:
    """Raise a write barrier, after running multi-document writes have finished."""
    await _entered(migrations, {"_id": identifier, "ns": ns, names.BARRIER: barrier})


async def _entered(migrations: Migrations, document: Document) -> SectionHolder:
    """Start or join the holder of a section, and wait until it has entered."""
    if (change := holder_of(migrations, document["_id"])) is None:
        change = cast("SectionHolder", migrations.coordinators.start(BLOCK, migrations, document))
    if change.is_new:
        await shield(change.answer)
    return change


async def _enter(change: SectionHolder) -> bool:
    migrations, ns = change.context, change.ns
    await _end_others(migrations, ns)
    if (barrier := change.document.get(names.BARRIER)) is None:
        await _wait_for_migration(migrations, ns)
        change.close_section()
    elif barrier == DROP:
        await _wait_for_transactions(migrations, ns, change.raise_barrier())
    else:
        change.raise_barrier()
    await change.wait_for_writers(_WRITERS_SECONDS)
    return True


async def _wait_for_transactions(migrations: Migrations, name: str, barrier: Section) -> None:
    """Let the transactions on the tracked collections of a drop finish, as MongoDB does."""
    tracked = [name]
    if "." not in name:
        collections = migrations.storage.engine.collections(name)
        tracked = [c.ns for c in collections if migrations.sharding.sections.is_tracked(c.ns)]
    transactions = migrations.storage.engine.transactions
    barrier.admitted.add(Use.TRANSACTION)
    with transactions.block_new_use(tracked):
        await transactions.wait_until_unused(tracked)
    barrier.admitted.remove(Use.TRANSACTION)


@contextmanager
def without_readers(migrations: Migrations, ns: str) -> Iterator[None]:
    """Abort the transactions that have read a collection since a drop raised its barrier."""
    transactions = migrations.storage.engine.transactions
    if migrations.sharding.sections.barrier_for(ns, Use.TRANSACTION) is not None:
        transactions.abort_users_of(lambda used: used == ns)
    with transactions.block_new_use([ns]):
        yield


async def _end_others(migrations: Migrations, ns: str) -> None:
    """Fence any earlier DDL operation that holds the section.

    The config servers run one DDL operation per namespace at a time, so an earlier one must belong
    to a former config primary.
    """
    for spec in migrations.sharding.records.all(names.COORDINATORS):
        if spec["ns"] == ns and BLOCK.has(spec):
            await outcomes.fence(migrations, spec["_id"])
            await release_section(migrations, spec["_id"], ns)


async def _wait_for_migration(migrations: Migrations, ns: str) -> None:
    """Wait briefly for a migration. Raises ConflictingOperationInProgress (117) if it continues."""
    section = migrations.sharding.sections.closed.get(ns)
    if section is not None:
        with suppress(TimeoutError):
            async with asyncio.timeout(_BUSY_SECONDS):
                await section.opened.wait()
    if migrations.donates(ns):
        raise MongoError(Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{ns} is being changed already")


async def _hold(change: SectionHolder) -> None:
    """Wait for the release. If it does not arrive in time, resolve the outcome by fencing."""
    section = change.section
    assert section is not None
    change.respond({})
    while not section.opened.is_set():
        try:
            async with asyncio.timeout(_SILENT_SECONDS):
                await section.opened.wait()
        except TimeoutError:
            if not section.busy:
                return await _resolve_outcome(change)
    return None


async def _resolve_outcome(change: SectionHolder) -> None:
    await outcomes.wait_for_drop(change.context, change.document["_id"])
    await outcomes.fence(change.context, change.document["_id"])
    await release_section(change.context, change.document["_id"], change.ns)


async def _fetch_metadata(sharding: ShardingState, ns: str) -> Document:
    """Fetch the metadata, retrying while the config servers fail over.

    The release is sent only once, possibly by a newly elected primary while this shard's
    connections still lead to the old one.
    """
    left = _FETCH_ATTEMPTS
    while True:
        try:
            return await sharding.fetch_metadata(ns)
        except MongoError as error:
            left -= 1
            if not left or error.code not in RETRYABLE_CODES:
                raise
            await asyncio.sleep(_FETCH_PAUSE_SECONDS)


async def release_section(migrations: Migrations, identifier: Any, ns: str) -> None:
    """Apply the config server's current metadata and leave the critical section."""
    holder = holder_of(migrations, identifier)
    if migrations.sharding.records.find(names.COORDINATORS, identifier) is None:
        if holder is not None:
            migrations.coordinators.abandon(holder)  # it may still be waiting to enter
        return
    epoch = migrations.sharding.sections.epoch_of(ns)
    reply = await _fetch_metadata(migrations.sharding, ns)
    if "." not in ns:
        await drop_moved_collections(migrations, identifier, reply.get("database"))
    elif "replacement" in reply:
        async with migrations.coordinators.lock(f"replacement of {reply['replacement']['to']}"):
            await replacement.replace_target(migrations, identifier, reply["replacement"])
    await migrations.sharding.records.ready()
    if migrations.sharding.records.find(names.COORDINATORS, identifier) is None:
        return  # a concurrent call has already done it
    engine = migrations.storage.engine
    with engine.unit() as unit:
        if "." in ns:
            before, row = migrations.sharding.ownership(ns), reply.get("ownership")
            migrations.sharding.store_ownership(unit, ns, row)
            # Otherwise the first unsharded request would need the config primary.
            migrations.sharding.store_database_of(unit, ns, reply, epoch)
            database = reply.get("database") or {}
            if row is not None and database.get("primary") == migrations.identity.shard_name:
                migrations.sharding.store_key_change(unit, ns, before, row)
        else:
            migrations.sharding.store_database(unit, ns, reply.get("database"))
        migrations.sharding.records.remove(unit, names.COORDINATORS, identifier)
        unit.commit()
    await engine.committed(engine.log_end)
    if holder is not None:
        holder.open_section()


async def end_drop(migrations: Migrations, ns: str) -> None:
    """Remove the metadata of a dropped collection, and with it the drop's write barrier."""
    state = migrations.sharding
    barriers = [
        spec["_id"]
        for spec in state.records.all(names.COORDINATORS)
        if spec["ns"] == ns and spec.get(names.BARRIER) == DROP
    ]
    await state.records.write(
        remove=[
            *((name, ns) for name in (names.COLLECTIONS, names.DELETED, names.KEYS, names.PARTS)),
            *((names.DELETIONS, task["_id"]) for task in state.tasks(ns)),
            *((names.COORDINATORS, identifier) for identifier in barriers),
        ]
    )
    for identifier in barriers:
        if (holder := holder_of(migrations, identifier)) is not None:
            holder.open_section()


BLOCK = Kind(
    "block",
    "ShardsvrParticipantBlock",
    names.COORDINATORS,
    (Phase("catalogue", _hold, undo=_resolve_outcome),),
    begin=_enter,
    make=SectionHolder,
)
