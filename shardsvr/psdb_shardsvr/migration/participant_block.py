"""Sections closed for changes of the catalog, such as shardCollection and movePrimary.

The config server closes them, commits the change, and opens them. A member that is not told the
end (the config server was lost meanwhile) fences the change, as a donor does, and goes on with
the outcome; its document among the coordinators keeps the section closed over a crash.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any, Final

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_shardsvr.coordination.coordinator import Kind, Phase
from psdb_shardsvr.migration import outcomes, replacement
from psdb_shardsvr.migration.context import Migrations
from psdb_shardsvr.migration.database_donor import drop_what_has_left
from psdb_shardsvr.migration.section_holder import SectionHolder
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.state import ShardingState

_WRITERS_SECONDS: Final = 30.0
_BUSY_SECONDS: Final = 10.0
_NEWS_ATTEMPTS: Final = 20
_NEWS_PAUSE_SECONDS: Final = 0.25
_SILENT_SECONDS: Final = 20.0
"""After so long without a step of the change its section is opened by the shard itself."""


async def close(migrations: Migrations, identifier: Any, ns: str) -> None:
    """Close a section; a multi-document write that runs ends first."""
    running = [one for one in migrations.coordinators.running if one.document["_id"] == identifier]
    change = (
        running[0]
        if running
        else migrations.coordinators.start(BLOCK, migrations, {"_id": identifier, "ns": ns})
    )
    await asyncio.shield(change.answer)


async def _close(change: SectionHolder) -> bool:
    migrations, ns = change.context, change.ns
    await _end_others(migrations, ns)
    if migrations.donates(ns):
        raise MongoError(Code.CONFLICTING_OPERATION_IN_PROGRESS, f"{ns} is being changed already")
    change.close_section()
    await change.writers_end(_WRITERS_SECONDS)
    return True


async def _end_others(migrations: Migrations, ns: str) -> None:
    """Fence a change that still keeps the section closed; wait a while for a migration.

    The config servers make one change at a time, so the other one is of a primary of theirs that
    is gone.
    """
    for spec in migrations.sharding.records.all(names.COORDINATORS):
        if spec["ns"] == ns and BLOCK.has(spec):
            await outcomes.fence(migrations, spec["_id"])
            await open_again(migrations, spec["_id"], ns)
    section = migrations.sharding.sections.closed.get(ns)
    if section is not None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_BUSY_SECONDS):
                await section.opened.wait()


async def _hold(change: SectionHolder) -> None:
    """Wait until the section is opened; when nobody does it, learn how the change has ended."""
    section = change.section
    assert section is not None
    change.tell({})
    while not section.opened.is_set():
        try:
            async with asyncio.timeout(_SILENT_SECONDS):
                await section.opened.wait()
        except TimeoutError:
            if not section.busy:
                return await _learn_end(change)
    return None


async def _learn_end(change: SectionHolder) -> None:
    await outcomes.fence(change.context, change.document["_id"])
    await open_again(change.context, change.document["_id"], change.ns)


async def _news_of(sharding: ShardingState, ns: str) -> Document:
    """Ask the config servers for as long as they change their primary.

    Who tells of a change's end may have just become it, and tells it once: connections to the one
    before are broken then.
    """
    left = _NEWS_ATTEMPTS
    while True:
        try:
            return await sharding.news_of(ns)
        except MongoError as error:
            left -= 1
            if not left or error.code not in RETRYABLE_CODES:
                raise
            await asyncio.sleep(_NEWS_PAUSE_SECONDS)


async def open_again(migrations: Migrations, identifier: Any, ns: str) -> None:
    """Take over what the config server says now, and open the section."""
    section = migrations.sharding.sections.closed.get(ns)
    if migrations.sharding.records.find(names.COORDINATORS, identifier) is None:
        return
    reply = await _news_of(migrations.sharding, ns)
    if "." not in ns:
        await drop_what_has_left(migrations, identifier, reply.get("database"))
    elif "replacement" in reply:
        async with migrations.coordinators.lock(f"replacement of {reply['replacement']['to']}"):
            await replacement.carry_out(migrations, identifier, reply["replacement"])
    await migrations.sharding.records.ready()
    if migrations.sharding.records.find(names.COORDINATORS, identifier) is None:
        return  # somebody else was first
    engine = migrations.storage.engine
    with engine.unit() as unit:
        if "." in ns:
            before, row = migrations.sharding.ownership(ns), reply.get("ownership")
            migrations.sharding.note_ownership(unit, ns, row)
            database = reply.get("database") or {}
            if row is not None and database.get("primary") == migrations.identity.shard_name:
                migrations.sharding.note_key(unit, ns, before, row)
        else:
            migrations.sharding.note_database(unit, ns, reply.get("database"))
        migrations.sharding.records.remove(unit, names.COORDINATORS, identifier)
        unit.commit()
    await engine.committed(engine.log_end)
    if section is not None:
        migrations.sharding.sections.open(ns, section)


BLOCK = Kind(
    "block",
    "ShardsvrParticipantBlock",
    names.COORDINATORS,
    (Phase("catalogue", _hold, undo=_learn_end),),
    begin=_close,
    make=SectionHolder,
)
