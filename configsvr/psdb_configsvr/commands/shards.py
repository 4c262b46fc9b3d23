"""Commands that add and list shards, and that list databases."""

from __future__ import annotations

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.identifiers.namespaces import check_database_name
from psdb_base.sharding.shard_map import shard_map_reply
from psdb_configsvr.catalog import engines
from psdb_configsvr.catalog.sharding_catalog import CONFIG_SHARD, create_database, register
from psdb_configsvr.commands import key_analysis, security
from psdb_configsvr.ddl.add_shard import add
from psdb_configsvr.ddl.remove_shard import TOPOLOGY
from psdb_configsvr.member import ConfigMember
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.peers.shards import LocalShard
from psdb_shardsvr.auth import time_key
from psdb_shardsvr.commands.coordinated import detached


async def register_shard(request: Request[ConfigMember]) -> Reply:
    """Register a shard. Registering the same shard again has no effect."""
    cluster = request.node.cluster
    name = await register(cluster.store, request.args["host"], request.args.get("name"))
    return {"shardAdded": name}


async def add_shard(request: Request[ConfigMember]) -> Reply:
    """Add a server or replica set as a shard, together with its existing databases."""
    config_host = request.node.host_string(request.args.get("configdb"))
    name = await add(
        request.node.cluster,
        LocalShard(request.node.handle, lambda: 0),
        str(request.target),
        request.args,
        config_host,
    )
    await security.announce_and_wait(request.node)
    return {"shardAdded": name}


async def become_shard(request: Request[ConfigMember]) -> Reply:
    """`transitionFromDedicatedConfigServer`: let the config servers also hold user data."""
    cluster = request.node.cluster
    host = request.node.host_string(request.args.get("configdb"))
    identity = {"shardName": CONFIG_SHARD, "configsvrConnectionString": host}
    async with cluster.coordinators.lock(TOPOLOGY):
        await cluster.peers.hand_over(host, {"_shardsvrSetIdentity": 1, **identity})
        await register(cluster.store, host, CONFIG_SHARD)
    await cluster.store.note("addShard", "", {"name": CONFIG_SHARD, "host": host})
    await security.announce_and_wait(request.node)
    return {}


async def get_time_key(request: Request[ConfigMember]) -> Reply:
    """Return the stored key that signs cluster times. The first request generates it."""
    member = request.node
    if time_key.stored(member.engine) is None:
        async with member.fsync_lock.passage(request.op):
            await time_key.ensure(member.engine, member.catalog)
        await security.announce_and_wait(member)
    return {"key": time_key.stored(member.engine)}


async def get_shards(request: Request[ConfigMember]) -> Reply:
    """Return all shards, and the resume token up to which events of removed shards are lost."""
    cluster = request.node.cluster
    removed = cluster.store.documents("removedShards")
    return {
        "shards": cluster.store.documents("shards"),
        "clusterId": request.node.cluster_id,
        "removedJoinedAt": [row["topologyTime"] for row in removed if "topologyTime" in row],
        "lostUpTo": max((str(row["lastEvent"]) for row in removed), default=""),
        "foreign": engines.for_routers(cluster.store),
    }


async def shard_map(request: Request[ConfigMember]) -> Reply:
    """`getShardMap`, by which backup tools find the members of a cluster."""
    shards = request.node.cluster.store.documents("shards")
    return shard_map_reply(request.node.config_host, {row["_id"]: row["host"] for row in shards})


async def get_database(request: Request[ConfigMember]) -> Reply:
    """Return a database's catalog document. With `create`, create the database if it is missing."""
    cluster = request.node.cluster
    name = request.args["database"]
    check_database_name(name)
    row = cluster.store.find("databases", name)
    if row is None and request.args.get("create"):
        async with request.node.fsync_lock.passage(request.op):
            row = await create_database(cluster, name, request.args.get("primaryShard"))
    return {"database": row}


async def report_router(request: Request[ConfigMember]) -> Reply:
    """Record a router's heartbeat in `config.mongos`."""
    cluster = request.node.cluster
    await cluster.store.ready("mongos")
    cluster.store.write(
        [
            (
                "mongos",
                {
                    "_id": request.args["id"],
                    "advisoryHostFQDNs": [],
                    "created": request.args["created"],
                    "mongoVersion": request.args["mongoVersion"],
                    "ping": DatetimeMS(request.node.world.clock.now_ms()),  # ages need one clock
                    "up": Int64(request.args["up"]),
                    "waiting": True,
                },
            )
        ]
    )
    return {"analyzers": key_analysis.analyzers(cluster.store)}


COMMANDS = (
    bind("_configsvrGetTimeKey", detached(get_time_key)),
    bind("_configsvrAddShard", register_shard),
    bind("_configsvrGetDatabase", get_database),
    bind("_configsvrGetShards", get_shards),
    bind("_configsvrReportRouter", report_router),
    bind("addShard", detached(add_shard)),
    bind("getShardMap", shard_map),
    bind("transitionFromDedicatedConfigServer", detached(become_shard)),
)
