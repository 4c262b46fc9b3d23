"""Dropping a database on all shards.

The sharded collections go first, each as by a drop of its own. Then every shard drops
what it has of the database, its primary shard last and with the database's section closed: what
is written to it meanwhile waits, and finds at the section's opening that the database is gone.
The end is one entry that removes the database's row, its zones and the coordinator, and
decides both the drop and its hold on the section: a shard that did not wait any longer has
fenced that, and the primary shard's part is done once more.

A shard drops only what it had when it heard from the config server that the drop was going on. So a
command that comes late never touches a database that was created after it.
"""

from __future__ import annotations

from typing import Any

from bson.binary import Binary

from psdb_base.values import Document
from psdb_configsvr.catalog import engines, routing, store
from psdb_configsvr.ddl.drop_collection import DROP
from psdb_configsvr.foreign import leases
from psdb_configsvr.shards.participants import (
    block,
    check_not_fenced,
    command_on,
    shard_row,
    unblock,
)
from psdb_server.arguments.fields import Field
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.commands.coordinated import carry_out
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase
from psdb_shardsvr.member import Member


async def drop_database(request: Request[Member]) -> Reply:
    """Drop a database with all its collections on all shards; tells whether it was there."""
    document = {"_id": request.args["database"]}
    return {"existed": True, **await carry_out(request, DROP_DATABASE, document)}


async def _begin(change: Coordinator) -> bool:
    """Write down that a database is to go; False when it is not there."""
    member, db = change.member, change.ns
    await store.ready(member, "tags", store.COORDINATORS)
    if store.find(member, "databases", db) is None:
        zones = _zones_of(member, db)
        if zones:
            store.write(member, [], zones)
            await store.settled(member)
        change.tell({"existed": False})
        return False
    change.begin_with(id=Binary(member.world.random.uuid(), 4))
    await store.settled(member)
    await store.note(member, "dropDatabase.start", db, {})
    return True


def _zones_of(member: Member, db: str) -> list[tuple[str, Any]]:
    return [
        ("tags", tag["_id"])
        for tag in store.unordered(member, "tags")
        if split_namespace(tag["ns"])[0] == db
    ]


async def _drop(change: Coordinator) -> None:
    member, db = change.member, change.ns
    await _drop_sharded(change)
    known = store.find(member, "databases", db)
    primary = None if known is None else known["primary"]
    part: Document = {"_shardsvrDropDatabasePart": 1, "database": db, "id": change.document["id"]}
    for shard in store.shards(member):
        if shard["_id"] != primary:
            await command_on(member, shard["_id"], part)
    if primary is not None and engines.is_foreign(member, primary):
        async with leases.sealed(member, db):
            identifier = await change.new_attempt()
            way = engines.way_to(member, shard_row(member, primary, any_engine=True))
            await way.command(db, {"dropDatabase": 1})
            await _commit(change, identifier)
    else:
        identifier = await block(change, [] if primary is None else [primary])
        if primary is not None:
            await command_on(member, primary, part)
        await _commit(change, identifier)
        await unblock(change)
    await store.note(member, "dropDatabase", db, {})


async def _drop_sharded(change: Coordinator) -> None:
    """Drop the sharded collections, those too whose drop has begun before."""
    member = change.member
    names = [row["_id"] for row in store.documents(member, "collections")]
    names += [row["_id"] for row in store.documents(member, store.COORDINATORS) if DROP.has(row)]
    for ns in names:
        if split_namespace(ns)[0] == change.ns:
            await member.sharding.service.carry_out(DROP, {"_id": ns})


async def _commit(change: Coordinator, identifier: Binary) -> None:
    """End the drop in one entry."""
    member, db = change.member, change.ns
    await store.ready(member, "databases", "tags", routing.OUTCOMES)
    check_not_fenced(member, identifier)
    change.end_phase(
        [
            (routing.OUTCOMES, routing.outcome_row(member, one, "committed", db))
            for one in (change.document["id"], identifier)
        ],
        [("databases", db), *_zones_of(member, db)],
    )
    await store.settled(member)


DROP_DATABASE = Kind(
    "dropDatabase",
    "DropDatabaseCoordinator",
    store.COORDINATORS,
    (Phase("drop", _drop, undo=unblock),),
    begin=_begin,
    locks=lambda document: (document["_id"],),
    late="is dropped, but not on all shards yet",
)

COMMANDS = (
    Command(
        "_configsvrDropDatabase",
        drop_database,
        (Field("database", "string", required=True),),
        admin_only=True,
        writes=True,
        help="Internal: drop a database on all shards.",
    ),
)
