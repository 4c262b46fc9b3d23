"""Dropping a sharded collection on all shards.

It leaves the catalog in the entry that begins the change. Until all shards have dropped their
parts, the name cannot be used again.
"""

from __future__ import annotations

from psdb_base.errors import MongoError
from psdb_configsvr.catalog import store
from psdb_configsvr.catalog.zones import with_chunks
from psdb_configsvr.shards.participants import command_on
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.commands.coordinated import carry_out
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase
from psdb_shardsvr.member import Member


async def drop_collection(request: Request[Member]) -> Reply:
    """Drop a sharded collection; tells whether it was one."""
    return {"dropped": True, **await carry_out(request, DROP, {"_id": request.args["ns"]})}


async def _forget(change: Coordinator) -> bool:
    """Take a collection out of the catalog; False when no shard has a part of it to drop.

    The zones of either kind of collection go with it.
    """
    member, ns = change.member, change.ns
    await store.ready(member, "chunks", "collections", "tags", store.COORDINATORS)
    gone = with_chunks(member, ns)
    row = store.find(member, "collections", ns)
    if row is None:
        if gone:
            store.write(member, [], gone)
            await store.settled(member)
        change.tell({"dropped": False})
        return False
    change.begin_with([], [("collections", ns), *gone], uuid=row["uuid"])
    await store.settled(member)
    await store.note(member, "dropCollection.start", ns, {})
    return True


async def _drop_parts(change: Coordinator) -> None:
    """Have every shard drop its part; one that is away does not keep the others from it."""
    member, ns = change.member, change.ns
    failed: MongoError | None = None
    for shard in store.shards(member):
        try:
            await command_on(
                member,
                shard["_id"],
                {"_shardsvrDropPart": 1, "ns": ns, "uuid": change.document["uuid"]},
            )
        except MongoError as error:
            failed = MongoError(error.code, f"on {shard['_id']}: {error}")
    if failed is not None:
        raise failed
    change.end_phase()
    await store.settled(member)
    await store.note(member, "dropCollection", ns, {})


DROP = Kind(
    "drop",
    "DropCollectionCoordinator",
    store.COORDINATORS,
    (Phase("dropParts", _drop_parts),),
    begin=_forget,
    locks=lambda document: (document["_id"],),
    lends_locks=True,
    late="is dropped, but not on all shards yet",
)

COMMANDS = (
    Command(
        "_configsvrDropCollection",
        drop_collection,
        (Field("ns", "string", required=True),),
        admin_only=True,
        writes=True,
        help="Internal: drop a sharded collection.",
    ),
)
