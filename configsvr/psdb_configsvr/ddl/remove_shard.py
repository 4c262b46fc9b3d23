"""`removeShard`: draining, its progress, the end."""

from __future__ import annotations

from bson.int64 import Int64

from psdb_base import resume_tokens
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_configsvr.catalog import store
from psdb_configsvr.catalog.chunks import Map, is_sharded
from psdb_configsvr.catalog.engines import LOGINS
from psdb_configsvr.catalog.sharding_catalog import CONFIG_SHARD
from psdb_configsvr.shards.participants import shard_row
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.member import Member
from psdb_world.hybrid_clock import number_of


async def remove_shard(request: Request[Member]) -> Reply:
    """`removeShard`."""
    member, name = request.node, str(request.target)
    if shard_row(member, name, any_engine=True)["_id"] == CONFIG_SHARD:
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            "Cannot remove the config server as a shard using removeShard. To transition the "
            "config shard to a dedicated config server use the transitionToDedicatedConfigServer "
            "command.",
        )
    return await _drain(member, name)


async def become_dedicated(request: Request[Member]) -> Reply:
    """`transitionToDedicatedConfigServer`."""
    return await _drain(request.node, CONFIG_SHARD)


async def _drain(member: Member, name: str) -> Document:
    """Begin to drain a shard, tell how far it is, or take it out."""
    await store.ready(member, "shards")
    rows = store.documents(member, "shards")
    identifier = shard_row(member, name, any_engine=True)["_id"]
    row = next(one for one in rows if one["_id"] == identifier)
    others = [one for one in store.shards(member) if one != row and not one.get("draining")]
    if not row.get("draining"):
        if not others:
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                "Operation not allowed because it would remove the last shard",
            )
        _check_zones(member, row, rows)
        store.write(member, [("shards", {**row, "draining": True})])
        await store.note(member, "removeShard.start", "", {"shard": row["_id"]})
        return _progress(member, "draining started successfully", "started", identifier)
    is_ours = "engine" not in row
    if any(_remaining(member, identifier).values()) or (
        is_ours and not await _may_leave(member, row["host"])
    ):
        return _ongoing(member, identifier)
    last = await _last_event(member, row["host"]) if is_ours else ""
    await store.ready(member, "removedShards", "shards")
    if any(_remaining(member, identifier).values()):  # a move to it was committed meanwhile
        return _ongoing(member, identifier)
    store.write(
        member,
        [("removedShards", {"_id": row["_id"], "lastEvent": last})],
        [("shards", row["_id"]), (LOGINS, row["host"])],
    )
    await store.settled(member)
    await store.note(member, "removeShard", "", {"shard": row["_id"]})
    if is_ours:
        await _dismiss(member, row["host"])
    return {"msg": "removeshard completed successfully", "state": "completed", "shard": row["_id"]}


async def _dismiss(member: Member, host: str) -> None:
    try:
        await member.peers.peer(host).command("admin", {"_shardsvrClearIdentity": 1})
    except MongoError as error:
        member.sharding.log.warning(21923, "A removed shard was not told", error=str(error))


def _remaining(member: Member, shard: str) -> Document:
    chunks = [
        chunk
        for row in store.unordered(member, "collections")
        if is_sharded(row)
        for chunk in Map(member, row).of_shard(shard)
    ]
    return {
        "chunks": Int64(len(chunks)),
        "collectionsToMove": Int64(len(_moved_to(member, shard))),
        "dbs": Int64(len(_databases_of(member, shard))),
        "jumboChunks": Int64(sum(bool(chunk.get("jumbo")) for chunk in chunks)),
    }


def _moved_to(member: Member, shard: str) -> list[str]:
    return [
        row["_id"]
        for row in store.documents(member, "collections")
        if not is_sharded(row) and Map(member, row).of_shard(shard)
    ]


def _databases_of(member: Member, shard: str) -> list[str]:
    return [row["_id"] for row in store.documents(member, "databases") if row["primary"] == shard]


async def _may_leave(member: Member, host: str) -> bool:
    """Tell whether a drained shard has brought its migrations to their end; a dead one may go."""
    try:
        reply = await member.peers.peer(host).command("admin", {"_shardsvrMayLeave": 1})
    except MongoError:
        return True
    return bool(reply["mayLeave"])


async def _last_event(member: Member, host: str) -> str:
    """Return the token of a shard's last event: change streams cannot begin before it any more."""
    try:
        reply = await member.peers.peer(host).command("admin", {"_shardsvrLastEvent": 1})
    except MongoError:  # a dead one may have had some until now
        return resume_tokens.high_water_mark(number_of(member.clock.tick()))
    return str(reply["token"])


def _check_zones(member: Member, row: Document, rows: list[Document]) -> None:
    used = {tag["tag"] for tag in store.unordered(member, "tags")}
    for zone in row.get("tags", []):
        if zone in used and not any(one is not row and zone in one.get("tags", []) for one in rows):
            raise MongoError(
                Code.ZONE_STILL_IN_USE,
                f"the shard is the only one of zone {zone}, to which ranges are assigned",
            )


def _progress(member: Member, msg: str, state: str, shard: str) -> Document:
    return {
        "msg": msg,
        "state": state,
        "shard": shard,
        "note": "you need to call moveCollection for collectionsToMove and afterwards movePrimary "
        "for the dbsToMove",
        "dbsToMove": _databases_of(member, shard),
        "collectionsToMove": _moved_to(member, shard),
    }


def _ongoing(member: Member, shard: str) -> Document:
    reply = _progress(member, "draining ongoing", "ongoing", shard)
    return {**reply, "remaining": _remaining(member, shard)}


COMMANDS = (
    Command(
        "removeShard",
        remove_shard,
        target="string",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Drain a shard and take it out.",
    ),
    Command(
        "transitionToDedicatedConfigServer",
        become_dedicated,
        target="any",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Drain the config servers of users' data.",
    ),
)
