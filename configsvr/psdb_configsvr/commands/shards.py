"""Commands that add and list shards, and that list databases."""

from __future__ import annotations

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import check_database_name
from psdb_configsvr.catalog import engines
from psdb_configsvr.catalog.sharding_catalog import (
    CONFIG_SHARD,
    INTERNAL_DATABASES,
    check_databases,
    check_new_servers,
    create_database,
    existing_shard,
    register,
)
from psdb_configsvr.commands import key_analysis
from psdb_configsvr.member import ConfigMember
from psdb_server.arguments.fields import Field
from psdb_server.auth.client_login import client_host
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.commands.coordinated import detached
from psdb_wire.connectors import addresses, set_name


async def register_shard(request: Request[ConfigMember]) -> Reply:
    """Register a shard. Registering the same shard again has no effect."""
    cluster = request.node.cluster
    name = await register(cluster.store, request.args["host"], request.args.get("name"))
    return {"shardAdded": name}


async def add_shard(request: Request[ConfigMember]) -> Reply:
    """Add a server or replica set as a shard, together with its existing databases."""
    cluster, args = request.node.cluster, request.args
    host, name = str(request.target), args.get("name")
    if "maxSize" in args:
        raise MongoError(40415, "BSON field 'addShard.maxSize' is an unknown field.")
    if name == CONFIG_SHARD:
        raise MongoError(
            Code.BAD_VALUE, "use of shard replica set with name 'config' is not allowed"
        )
    if not host or not all(addresses(host)):
        raise MongoError(Code.FAILED_TO_PARSE, f"'{host}' names no host of a shard")
    is_new = existing_shard(cluster.store, host, name) is None
    engine, login = await engines.detect_engine(cluster.peers, host, args), engines.login_of(args)
    peer = cluster.peers.peer(host if engine is None else client_host(host, login))
    try:
        hello = await peer.command("admin", {"hello": 1})
        listed = await peer.command("admin", {"listDatabases": 1, "nameOnly": True})
    except MongoError as error:
        raise MongoError(
            Code.OPERATION_FAILED, f"Could not connect to shard {host} :: caused by :: {error}"
        ) from error
    _check_server(host, hello)
    names = [row["name"] for row in listed["databases"] if row["name"] not in INTERNAL_DATABASES]
    if is_new:
        check_new_servers(cluster.store, host)
        check_databases(cluster.store, host, names)
    if engine is None:
        added = await register(cluster.store, peer.follow() or host, name)
        await peer.command(
            "admin",
            {
                "_shardsvrSetIdentity": 1,
                "shardName": added,
                "configsvrConnectionString": config_host_string(request.node, args.get("configdb")),
            },
        )
    else:
        await engines.store_login(cluster.store, host, login)
        added = await register(cluster.store, host, name, engine)
    if is_new:
        for database in names:
            await create_database(cluster.store, database, added)
        await cluster.store.note("addShard", "", {"name": added, "host": host})
    return {"shardAdded": added}


async def become_shard(request: Request[ConfigMember]) -> Reply:
    """`transitionFromDedicatedConfigServer`: let the config servers also hold user data."""
    cluster = request.node.cluster
    host = config_host_string(request.node, request.args.get("configdb"))
    await cluster.peers.peer(host).command(
        "admin",
        {"_shardsvrSetIdentity": 1, "shardName": CONFIG_SHARD, "configsvrConnectionString": host},
    )
    await register(cluster.store, host, CONFIG_SHARD)
    await cluster.store.note("addShard", "", {"name": CONFIG_SHARD, "host": host})
    return {}


def _check_server(host: str, hello: Document) -> None:
    """Check that a server can be a shard, and that all addresses in `host` are in its set."""
    name, actual = set_name(host), hello.get("setName")
    problem = None
    if hello.get("msg") == "isdbgrid":
        raise MongoError(Code.ILLEGAL_OPERATION, f"{host} is a router, not a shard")
    if actual and not name:
        problem = (
            f"host is part of set {actual}; use replica set url format <setname>/<server1>,"
            "<server2>, ..."
        )
    elif name and actual and name != actual:
        problem = (
            f"the provided connection string ({host}) does not match the actual set name {actual}"
        )
    elif name and actual:
        members = {
            address.lower() for key in ("hosts", "passives") for address in hello.get(key, ())
        }
        unknown = [address for address in addresses(host) if address not in members]
        if unknown:
            problem = (
                f"in seed list {host}, host {unknown[0]} does not belong to replica set {name}"
            )
    if problem is not None:
        raise MongoError(Code.OPERATION_FAILED, problem)


async def get_shards(request: Request[ConfigMember]) -> Reply:
    """Return all shards, and the resume token up to which events of removed shards are lost."""
    cluster = request.node.cluster
    removed = [str(row["lastEvent"]) for row in cluster.store.unordered("removedShards")]
    return {
        "shards": cluster.store.documents("shards"),
        "lostUpTo": max(removed, default=""),
        "foreign": engines.for_routers(cluster.store),
    }


async def get_database(request: Request[ConfigMember]) -> Reply:
    """Return a database's catalog document. With `create`, create the database if it is missing."""
    cluster = request.node.cluster
    name = request.args["database"]
    check_database_name(name)
    row = cluster.store.find("databases", name)
    if row is None and request.args.get("create"):
        async with request.node.fsync_lock.passage(request.op):
            row = await create_database(cluster.store, name, request.args.get("primaryShard"))
    return {"database": row}


async def list_databases(request: Request[ConfigMember]) -> Reply:
    """Return the documents of `config.databases`."""
    return {"databases": request.node.cluster.store.documents("databases")}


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
                    "ping": request.args["ping"],
                    "up": Int64(request.args["up"]),
                    "waiting": True,
                },
            )
        ]
    )
    return {"analyzers": key_analysis.analyzers(cluster.store)}


def config_host_string(node: ConfigMember, configdb: str | None = None) -> str:
    """Return the config servers' host string. `configdb` is the one a router was started with."""
    replica_set = node.replica_set
    if replica_set is not None and replica_set.config is not None:
        hosts = [row.host for row in replica_set.config.members if not row.hidden]
        return f"{replica_set.name}/{','.join(hosts)}"
    return configdb or node.identity.config_host or node.host


COMMANDS = (
    Command(
        "_configsvrAddShard",
        register_shard,
        (Field("host", "string", required=True), Field("name", "string")),
        admin_only=True,
        writes=True,
        help="Internal: register a shard.",
    ),
    Command(
        "_configsvrGetDatabase",
        get_database,
        (
            Field("database", "string", required=True),
            Field("create", "bool"),
            Field("primaryShard", "string"),
        ),
        admin_only=True,
        writes=True,
        passes_lock=True,
        help="Internal: return a database's primary shard.",
    ),
    Command("_configsvrGetShards", get_shards, admin_only=True, help="Internal: list shards."),
    Command(
        "_configsvrListDatabases", list_databases, admin_only=True, help="Internal: list databases."
    ),
    Command(
        "_configsvrReportRouter",
        report_router,
        (
            Field("id", "string", required=True),
            Field("created", "any", required=True),
            Field("mongoVersion", "string", required=True),
            Field("ping", "any", required=True),
            Field("up", "int", required=True),
        ),
        admin_only=True,
        writes=True,
        help="Internal: record a router's heartbeat.",
    ),
    Command(
        "addShard",
        detached(add_shard),
        (
            Field("name", "string"),
            Field("maxSize", "number"),
            Field("configdb", "string"),
            Field("foreign", "bool"),
            Field("user", "string"),
            Field("pwd", "string"),
            Field("authSource", "string"),
        ),
        target="string",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Register a shard.",
    ),
    Command(
        "transitionFromDedicatedConfigServer",
        detached(become_shard),
        (Field("configdb", "string"),),
        target="any",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Make the config servers a shard.",
    ),
)
