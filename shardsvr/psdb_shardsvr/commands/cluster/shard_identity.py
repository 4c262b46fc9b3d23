"""Internal commands for adding and removing a shard, which set and clear its identity."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers import resume_tokens
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.change_streams.events import changes_of
from psdb_shardsvr.change_streams.feed import READ_ENTRIES
from psdb_shardsvr.core.shard_identity import SHARD_IDENTITY, VERSION_COLLECTION
from psdb_shardsvr.member import Member
from psdb_shardsvr.resharding.recipient import PREFIX
from psdb_shardsvr.sharding import documents
from psdb_world.hybrid_clock import timestamp_to_int


async def set_identity(request: Request[Member]) -> Reply:
    """Store the shard's name and config servers. An existing name cannot be changed."""
    member = request.node
    name, config = request.args["shardName"], request.args.get("configsvrConnectionString")
    if member.identity.shard_name is not None and member.identity.shard_name != name:
        raise MongoError(
            Code.INCONSISTENT_SHARD_IDENTITY,
            f"this server is shard {member.identity.shard_name} already and cannot become {name}",
        )
    if member.identity.shard_name == name and member.identity.config_host == config:
        return {}
    collection = await member.catalog.for_write("admin", VERSION_COLLECTION)
    document: Document = {"_id": SHARD_IDENTITY, "shardName": name}
    if config is not None:
        document["configsvrConnectionString"] = config
    with member.engine.unit() as unit:
        unit.put(collection, document)
        unit.commit()
    return {}


async def may_leave(request: Request[Member]) -> Reply:
    """Report whether no migration, resharding or DDL operation is unfinished on this shard."""
    state = request.node.sharding
    busy = (
        request.node.migrations.donating is not None
        or request.node.migrations.incoming
        or state.records.all(documents.COORDINATORS)
    )
    filled = any(c.name.startswith(PREFIX) for c in request.node.engine.catalog.all())
    return {"mayLeave": not busy and not filled}


async def clear_identity(request: Request[Member]) -> Reply:
    """Remove the shard identity, the sharding metadata and the sharded collections.

    All ranges have migrated away, so these collections contain only orphans.
    """
    member = request.node
    for row in member.sharding.records.all(documents.COLLECTIONS):
        db, _, name = row["_id"].partition(".")
        part = member.engine.collection(db, name)
        own = member.sharding.ownership(row["_id"])
        if part is not None and own is not None and not own.ranges:
            await member.catalog.change(member.engine.drop_collection(part, "migration"))
    collection = await member.catalog.for_write("admin", VERSION_COLLECTION)
    with member.engine.unit() as unit:
        unit.remove(collection, SHARD_IDENTITY)
        for name in documents.ALL:
            owned = member.engine.collection("config", name)
            if owned is not None:
                for record in owned.scan(None, owned.count):
                    unit.delete(owned, record)
        unit.commit()
    return {}


async def last_event(request: Request[Member]) -> Reply:
    """Return the resume token of this shard's latest change event.

    If the log was truncated and has no event left, return the high-water mark of its oldest entry.
    """
    engine = request.node.engine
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
        await request.op.yield_point(READ_ENTRIES)
    return {"token": resume_tokens.high_water_mark(timestamp_to_int(time)) if first > 1 else ""}


COMMANDS = (
    Command(
        "_shardsvrLastEvent",
        last_event,
        admin_only=True,
        help="Internal: return the resume token of this shard's last change event.",
    ),
    Command(
        "_shardsvrClearIdentity",
        clear_identity,
        admin_only=True,
        writes=True,
        help="Internal: remove the shard identity and the sharding metadata.",
    ),
    Command(
        "_shardsvrMayLeave",
        may_leave,
        admin_only=True,
        writes=True,
        help="Internal: report whether all migrations have finished.",
    ),
    Command(
        "_shardsvrSetIdentity",
        set_identity,
        (Field("shardName", "string", required=True), Field("configsvrConnectionString", "string")),
        admin_only=True,
        writes=True,
        help="Internal: set the shard's name and config servers.",
    ),
)
