"""The shard's own name: kept in `admin.system.version`, told by the router that added it."""

from __future__ import annotations

from psdb_base import resume_tokens
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.catalog.collections import collection_for_write, member_of
from psdb_shardsvr.catalog.compatibility import COLLECTION
from psdb_shardsvr.change_streams.events import changes_of
from psdb_shardsvr.change_streams.feed import READ_ENTRIES
from psdb_shardsvr.resharding.recipient import PREFIX
from psdb_shardsvr.sharding import documents
from psdb_shardsvr.sharding.config_servers import IDENTITY
from psdb_world.hybrid_clock import number_of


async def set_identity(request: Request) -> Reply:
    """Note which shard of which cluster this member belongs to; a second name is refused."""
    member = member_of(request)
    name, config = request.args["shardName"], request.args.get("configsvrConnectionString")
    if member.shard_name is not None and member.shard_name != name:
        raise MongoError(
            Code.INCONSISTENT_SHARD_IDENTITY,
            f"this server is shard {member.shard_name} already and cannot become {name}",
        )
    if member.shard_name == name and member.config_host == config:
        return {}
    collection = await collection_for_write(member, "admin", COLLECTION)
    document: Document = {"_id": IDENTITY, "shardName": name}
    if config is not None:
        document["configsvrConnectionString"] = config
    with member.engine.unit() as unit:
        unit.put(collection, document)
        unit.commit()
    return {}


async def may_leave(request: Request) -> Reply:
    """Tell whether no migration or change of the catalog is still to be brought to an end."""
    state = member_of(request).sharding
    busy = state.donating is not None or state.incoming or state.records.all(documents.COORDINATORS)
    filled = any(one.name.startswith(PREFIX) for one in state.member.engine.catalog.all())
    return {"mayLeave": not busy and not filled}


async def clear_identity(request: Request) -> Reply:
    """Forget the cluster this member was a shard of, with its parts of sharded collections.

    All ranges have moved away: what is left of them is to be deleted.
    """
    member = member_of(request)
    for row in member.sharding.records.all(documents.COLLECTIONS):
        db, _, name = row["_id"].partition(".")
        part = member.engine.collection(db, name)
        own = member.sharding.ownership(row["_id"])
        if part is not None and own is not None and not own.ranges:
            await member.catalog(member.engine.drop_collection(part, "migration"))
    collection = await collection_for_write(member, "admin", COLLECTION)
    with member.engine.unit() as unit:
        unit.remove(collection, IDENTITY)
        for name in documents.ALL:
            owned = member.engine.collection("config", name)
            if owned is not None:
                for one in owned.scan(None, owned.count):
                    unit.delete(owned, one)
        unit.commit()
    return {}


async def last_event(request: Request) -> Reply:
    """Return the token of the latest event that change streams have from here.

    Where the log has none any more, that of a time before which there may have been some.
    """
    engine = member_of(request).engine
    first = engine.journal.first_index
    at = engine.commit_index
    time = engine.versions.committed_time
    while at >= first:
        after = max(first - 1, at - READ_ENTRIES)
        entries = await engine.log_reader.read(after, at - after)
        found = [change.data for entry in entries for change in changes_of(entry)]
        if found:
            return {"token": max(found)}
        at, time = after, entries[0].time
        await request.op.checkpoint(READ_ENTRIES)
    return {"token": resume_tokens.high_water_mark(number_of(time)) if first > 1 else ""}


COMMANDS = (
    Command(
        "_shardsvrLastEvent",
        last_event,
        admin_only=True,
        help="Internal: up to where change streams lack the events of a shard that has left.",
    ),
    Command(
        "_shardsvrClearIdentity",
        clear_identity,
        admin_only=True,
        writes=True,
        help="Internal: the shard has left its cluster.",
    ),
    Command(
        "_shardsvrMayLeave",
        may_leave,
        admin_only=True,
        writes=True,
        help="Internal: whether all that moved has come to its end.",
    ),
    Command(
        "_shardsvrSetIdentity",
        set_identity,
        (Field("shardName", "string", required=True), Field("configsvrConnectionString", "string")),
        admin_only=True,
        writes=True,
        help="Internal: the shard's name and cluster.",
    ),
)
