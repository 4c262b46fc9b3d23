"""Critical sections that a shard holds for DDL such as `shardCollection` and `movePrimary`.

The config server makes the shard enter the critical section, commits the catalog change and then
releases the shard. If the release never arrives, the shard writes the fence, as a migration donor
does, and applies the outcome. A coordinator document keeps the critical section across a crash.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_shardsvr.coordination.coordinator import Kind, Phase
from psdb_shardsvr.migration import outcomes, replacement
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.database_donor import drop_moved_collections
from psdb_shardsvr.migration.section_holder import SectionHolder
from psdb_shardsvr.sharding import documents as names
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
    running = [c for c in migrations.coordinators.running if c.document["_id"] == identifier]
    change = (
        running[0]
        if running
        else migrations.coordinators.start(BLOCK, migrations, {"_id": identifier, "ns": ns})
    )
    await shield(change.answer)


async def _close(change: SectionHolder) -> bool:
    migrations, ns = change.context, change.ns
    await _end_others(migrations, ns)
    if migrations.donates(ns):
        raise MongoError(Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{ns} is being changed already")
    change.close_section()
    await change.wait_for_writers(_WRITERS_SECONDS)
    return True


async def _end_others(migrations: Migrations, ns: str) -> None:
    """Fence any earlier DDL operation that holds the section, and wait briefly for a migration.

    The config servers run one DDL operation per namespace at a time, so an earlier one must belong
    to a former config primary.
    """
    for spec in migrations.sharding.records.all(names.COORDINATORS):
        if spec["ns"] == ns and BLOCK.has(spec):
            await outcomes.fence(migrations, spec["_id"])
            await release_section(migrations, spec["_id"], ns)
    section = migrations.sharding.sections.closed.get(ns)
    if section is not None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_BUSY_SECONDS):
                await section.opened.wait()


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
    section = migrations.sharding.sections.closed.get(ns)
    if migrations.sharding.records.find(names.COORDINATORS, identifier) is None:
        return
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
            database = reply.get("database") or {}
            if row is not None and database.get("primary") == migrations.identity.shard_name:
                migrations.sharding.store_key_change(unit, ns, before, row)
        else:
            migrations.sharding.store_database(unit, ns, reply.get("database"))
        migrations.sharding.records.remove(unit, names.COORDINATORS, identifier)
        unit.commit()
    await engine.committed(engine.log_end)
    if section is not None:
        migrations.sharding.sections.open(ns, section)


BLOCK = Kind(
    "block",
    "ShardsvrParticipantBlock",
    names.COORDINATORS,
    (Phase("catalogue", _hold, undo=_resolve_outcome),),
    begin=_close,
    make=SectionHolder,
)
