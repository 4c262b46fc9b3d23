"""Internal commands for adding and removing a shard, which set and clear its identity."""

from __future__ import annotations

from bson.int64 import Int64

from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers import resume_tokens
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.auth import time_key
from psdb_shardsvr.change_streams.events import changes_of
from psdb_shardsvr.change_streams.feed import READ_ENTRIES
from psdb_shardsvr.core.shard_identity import (
    SHARD_IDENTITY,
    TWO_SHARDS,
    VERSION_COLLECTION,
    is_of_cluster,
)
from psdb_shardsvr.member import Member
from psdb_shardsvr.migration import departure, stranded
from psdb_shardsvr.migration.database_recipient import settle_copies
from psdb_shardsvr.resharding.recipient import PREFIX
from psdb_shardsvr.sharding import documents
from psdb_world.hybrid_clock import timestamp_to_int


async def set_identity(request: Request[Member]) -> Reply:
    """Make this replica set a shard of the sender's cluster, or update the config servers' address.

    Raises IllegalOperation (20) if the server lacks the role or belongs to another cluster.
    """
    await departure.finish(request.node.migrations, awaits_readers=False)
    async with request.node.coordinators.lock(departure.IDENTITY_LOCK):
        return await _set_identity(request)


async def _set_identity(request: Request[Member]) -> Reply:
    member, sender = request.node, request.connection.cluster_id
    name, config = request.args["shardName"], request.args.get("configsvrConnectionString")
    identity = member.identity
    known = identity.shard_name, identity.config_host, identity.cluster_id
    if known == (name, config, sender) and not identity.is_leaving:
        return {}
    collection = await member.catalog.for_write("admin", VERSION_COLLECTION)
    if identity.shard_name is None:
        if not identity.has_role:
            raise MongoError(
                Code.ILLEGAL_OPERATION, f"{member.host} was not started with --shardsvr"
            )
    elif identity.shard_name != name or not is_of_cluster(
        identity.cluster_id, identity.config_host, sender, config
    ):
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            f"{member.host} is shard {identity.shard_name} of the cluster with the config servers "
            f"{identity.config_host}",
        )
    document: Document = {"_id": SHARD_IDENTITY, "shardName": name}
    if (cluster_id := sender or identity.cluster_id) is not None:
        document["clusterId"] = cluster_id
    if identity.has_had_two_shards:
        document[TWO_SHARDS] = True
    if config is not None:
        document["configsvrConnectionString"] = config
    with member.engine.unit() as unit:
        if identity.shard_name is None:  # an operator may have deleted only its former identity
            departure.delete_metadata(member.engine, unit)
        unit.put(collection, document)
        unit.commit()
    return {}


async def check_reachable(request: Request[Member]) -> Reply:
    """Return the `failure` of a request to another server. An error would seem to be this one's."""
    try:
        peer = request.node.peers.peer(request.args["host"], request.args["shard"])
        await peer.command("admin", {"ping": 1})
    except MongoError as error:
        return {"failure": error.message}
    return {}


async def set_security(request: Request[Member]) -> Reply:
    """Adopt what `psdb_configsvr.commands.security` announces."""
    member = request.node
    await member.catalog.for_write("admin", VERSION_COLLECTION)
    if request.args["twoShards"] and not member.identity.has_had_two_shards:
        member.identity.update({TWO_SHARDS: True})
    if request.args["timeKey"]:  # it is fetched, because `currentOp` and the log show commands
        reply = await member.peers.config.command("admin", {"_configsvrGetTimeKey": 1})
        await time_key.ensure(member.engine, member.catalog, reply["key"])
    return {}


async def data_size(request: Request[Member]) -> Reply:
    """Return the size of the users' documents on this shard."""
    collections = request.node.engine.catalog.all()
    sizes = [each.data_size_bytes for each in collections if each.db not in INTERNAL_DATABASES]
    return {"size": Int64(sum(sizes))}


async def may_leave(request: Request[Member]) -> Reply:
    """Report whether no migration, resharding or DDL operation is unfinished on this shard."""
    state = request.node.sharding
    for row in state.records.all(documents.COLLECTIONS):
        if await stranded.has_stranded(request.node.migrations, row["_id"], request.op.yield_point):
            return {"mayLeave": False, "stranded": row["_id"]}
    await settle_copies(request.node.migrations)
    busy = (
        request.node.migrations.donating is not None
        or request.node.migrations.incoming
        or state.records.all(documents.COORDINATORS)
    )
    filled = any(c.name.startswith(PREFIX) for c in request.node.engine.catalog.all())
    return {"mayLeave": not busy and not filled}


async def clear_identity(request: Request[Member]) -> Reply:
    """Leave the cluster: at once, or after its last readers with the value `afterReaders`."""
    await departure.begin(request.node.migrations, awaits_readers=request.target == "afterReaders")
    return {}


async def finish_departure(request: Request[Member]) -> Reply:
    """Let a removed shard join any cluster. A shard that has not been removed does nothing."""
    await departure.finish(request.node.migrations, awaits_readers=False)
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
    bind("_shardsvrCheckReachable", check_reachable),
    bind("_shardsvrDataSize", data_size),
    bind("_shardsvrLastEvent", last_event),
    bind("_shardsvrClearIdentity", clear_identity),
    bind("_shardsvrFinishDeparture", finish_departure),
    bind("_shardsvrMayLeave", may_leave),
    bind("_shardsvrSetSecurity", set_security),
    bind("_shardsvrSetIdentity", set_identity),
)
