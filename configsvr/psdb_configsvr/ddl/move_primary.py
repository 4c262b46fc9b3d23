"""`movePrimary`: give a database's unsharded collections to another shard.

They are copied while the database's section is closed on the shard that has them. The commit is one
entry: the database's row names the other shard. A copy of a move that was given up is dropped.
"""

from __future__ import annotations

from bson.binary import Binary

from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog import chunks, engines, routing, store
from psdb_configsvr.foreign.move import FOREIGN_MOVE
from psdb_configsvr.shards.participants import (
    block,
    check_not_fenced,
    check_there,
    command_on,
    receiving_shard,
    refresh,
    shard_row,
    unblock,
)
from psdb_configsvr.shards.source import Source
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.commands.coordinated import carry_out
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase, locked
from psdb_shardsvr.member import Member


async def move_primary(request: Request[Member]) -> Reply:
    """`movePrimary`."""
    db = str(request.target)
    if db in ("admin", "config", "local"):
        raise MongoError(Code.INVALID_OPTIONS, f"Can't move primary for {db} database")
    member = request.node
    target = receiving_shard(member, request.args["to"], any_engine=True)
    stays_here = "engine" not in target and not engines.is_foreign(
        member, routing.database_row(member, db)["primary"]
    )
    kind = MOVE_PRIMARY if stays_here else FOREIGN_MOVE
    await carry_out(request, kind, {"_id": db, "to": target["_id"]})
    return {"primary": target["_id"]}


async def _is_elsewhere(change: Coordinator) -> bool:
    row = routing.database_row(change.member, change.ns)
    if row["primary"] == change.document["to"]:
        return False
    await store.note(
        change.member,
        "movePrimary.start",
        change.ns,
        {"from": row["primary"], "to": change.document["to"]},
    )
    return True


async def _clone(change: Coordinator) -> None:
    """Copy the collections and commit."""
    member, db = change.member, change.ns
    row = routing.database_row(member, db)
    old, target = row["primary"], shard_row(member, change.document["to"])
    await _introduce(member, db, target["_id"])
    identifier = await block(change, [old])
    await command_on(
        member,
        old,
        {
            "_shardsvrCloneDatabase": 1,
            "id": identifier,
            "database": db,
            "toHost": target["host"],
            "sharded": [one["_id"] for one in store.documents(member, "collections")],
        },
    )
    await store.ready(member, "databases", routing.OUTCOMES)
    check_not_fenced(member, identifier)
    check_there(member, [target["_id"]])
    change.end_phase(routing.moved_database(member, db, target["_id"], identifier))


async def _introduce(member: Member, db: str, shard: str) -> None:
    """Have the next primary shard know the sharded collections: it lists them, and their views."""
    for row in store.documents(member, "collections"):
        ns = row["_id"]
        if not ns.startswith(f"{db}."):
            continue
        async with locked(member, ns):
            if store.find(member, "collections", ns) is None:
                continue
            if not chunks.Map(member, row).of_shard(shard, limit=1):
                await (await Source.look_up(member, ns)).make_part(shard)
                await command_on(member, shard, {"_shardsvrRefresh": 1, "namespaces": [ns]})


async def _rollback(change: Coordinator) -> None:
    """Open the section; have the copies dropped."""
    await unblock(change)
    identifier = change.document.get("attempt")
    if identifier is not None and await routing.fence(change.member, identifier) == "aborted":
        await _forget_copies(change.member, change.document["to"], identifier, change.ns)


async def _forget_copies(member: Member, shard: str, identifier: Binary, db: str) -> None:
    """Have a shard drop what a move brought that was given up.

    One that does not hear it drops it when the database moves there once more.
    """
    try:
        await command_on(
            member,
            shard,
            {"_shardsvrArrive": 1, "id": identifier, "database": db, "step": "forget"},
        )
    except MongoError as error:
        member.sharding.log.warning(
            22065,
            "A shard keeps copies of a move that was given up",
            shard=shard,
            database=db,
            error=str(error),
        )


async def _release(change: Coordinator) -> None:
    """Open the section: the shard drops what has left it. The other one learns what it has."""
    db, target = change.ns, change.document["to"]
    await unblock(change)
    await refresh(change.member, [target], f"{db}.")
    await store.note(
        change.member,
        "movePrimary.commit",
        db,
        {"from": change.document["blocked"][0], "to": target},
    )


MOVE_PRIMARY = Kind(
    "movePrimary",
    "MovePrimaryCoordinator",
    store.COORDINATORS,
    (Phase("clone", _clone, undo=_rollback, attempts=4), Phase("release", _release)),
    begin=_is_elsewhere,
    locks=lambda document: (document["_id"],),
)

COMMANDS = (
    Command(
        "movePrimary",
        move_primary,
        (Field("to", "string", required=True),),
        target="string",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Move a database's primary shard.",
    ),
)
