"""Commands that drop, rename, refine and move collections and databases."""

from __future__ import annotations

from bson.binary import Binary

from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import check_pattern
from psdb_configsvr.catalog import engines, routing
from psdb_configsvr.ddl.alter_collection import ALTER, join
from psdb_configsvr.ddl.create_indexes import CREATE_INDEXES, state_document
from psdb_configsvr.ddl.drop_collection import DROP
from psdb_configsvr.ddl.drop_database import DROP_DATABASE
from psdb_configsvr.ddl.move_primary import MOVE_PRIMARY
from psdb_configsvr.ddl.refine_key import REFINE
from psdb_configsvr.ddl.rename_collection import RENAME
from psdb_configsvr.foreign.move import FOREIGN_MOVE
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.shards.participants import receiving_shard
from psdb_server.arguments.fields import Field
from psdb_server.arguments.namespaces import check_new_collection_name, split_namespace
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.commands.coordinated import run_coordinator


async def alter_collection(request: Request[ConfigMember]) -> Reply:
    """Run `collMod` or `dropIndexes` on a collection's shards, and return their `replies`."""
    args = request.args
    # The command is stored as BSON, because a validator has `$` names.
    document = {"_id": str(request.target), "command": bson_codec.encode(args["command"])}
    document |= {name: args[name] for name in ("uuid", "partial") if name in args}
    return await run_coordinator(request, ALTER, request.node.cluster, document)


async def join_alterations(request: Request[ConfigMember]) -> Reply:
    """Serve a router of version 0.4.0, which sends `createIndexes` to the shards itself."""
    await join(request.node.cluster, str(request.target))
    return {}


async def create_indexes(request: Request[ConfigMember]) -> Reply:
    """Build indexes on a collection's shards, and return their `replies`."""
    args = request.args
    document = state_document(str(request.target), args["uuid"], args["key"], args["command"])
    return await run_coordinator(request, CREATE_INDEXES, request.node.cluster, document)


async def drop_collection(request: Request[ConfigMember]) -> Reply:
    """Drop a sharded collection. `dropped` in the reply is false if it was not in the catalog."""
    return {
        "dropped": True,
        **await run_coordinator(request, DROP, request.node.cluster, {"_id": request.args["ns"]}),
    }


async def drop_database(request: Request[ConfigMember]) -> Reply:
    """Drop a database on all shards. `existed` in the reply is false if there was none."""
    document = {"_id": request.args["database"]}
    return {
        "existed": True,
        **await run_coordinator(request, DROP_DATABASE, request.node.cluster, document),
    }


async def move_primary(request: Request[ConfigMember]) -> Reply:
    db = str(request.target)
    if db in ("admin", "config", "local"):
        raise MongoError(Code.INVALID_OPTIONS, f"Can't move primary for {db} database")
    cluster = request.node.cluster
    target = receiving_shard(cluster.store, request.args["to"], any_engine=True)
    is_native = "engine" not in target and not engines.is_foreign(
        cluster.store, routing.database_row(cluster.store, db)["primary"]
    )
    kind = MOVE_PRIMARY if is_native else FOREIGN_MOVE
    await run_coordinator(request, kind, request.node.cluster, {"_id": db, "to": target["_id"]})
    return {"primary": target["_id"]}


async def refine(request: Request[ConfigMember]) -> Reply:
    ns, args = str(request.target), request.args
    split_namespace(ns)
    check_pattern(args["key"])
    return await run_coordinator(
        request,
        REFINE,
        request.node.cluster,
        {
            "_id": ns,
            "key": args["key"],
            "enforceUniquenessCheck": bool(args.get("enforceUniquenessCheck", True)),
        },
    )


async def rename(request: Request[ConfigMember]) -> Reply:
    """Rename a collection within its database. A retry with the same `id` has no effect."""
    ns, args = str(request.target), request.args
    db, name = split_namespace(args["to"])
    check_new_collection_name(db, name)
    if ns == args["to"]:
        raise MongoError(Code.ILLEGAL_OPERATION, "Can't rename a collection to itself")
    if split_namespace(ns)[0] != db:
        raise MongoError(
            Code.COMMAND_FAILED,
            f"Source and destination collections must be on the same database because {ns} is "
            "sharded.",
        )
    if type(args.get("dropTarget", False)) not in (bool, Binary):
        raise MongoError(
            Code.TYPE_MISMATCH,
            "BSON field 'renameCollection.dropTarget' is the wrong type, expected types "
            "'[binData, bool]'",
        )
    options = {name: args.get(name) for name in ("id", "to", "dropTarget", "collectionUUID")}
    if "targetDefinition" in args:  # as BSON, because a validator has `$` names
        options["targetDefinition"] = bson_codec.encode(args["targetDefinition"])
    return await run_coordinator(request, RENAME, request.node.cluster, {"_id": ns, **options})


COMMANDS = (
    Command(
        "_configsvrAlterCollection",
        alter_collection,
        (
            Field("uuid", "uuid", required=True),
            Field("command", "object", required=True),
            Field("partial", "bool"),
        ),
        target="string",
        admin_only=True,
        writes=True,
        help="Internal: change the options or indexes of a collection on all shards.",
    ),
    Command(
        "_configsvrCreateIndexes",
        create_indexes,
        (
            Field("uuid", "uuid", required=True),
            Field("key", "object", required=True),
            Field("command", "object", required=True),
        ),
        target="string",
        admin_only=True,
        writes=True,
        help="Internal: build indexes on all shards of a collection.",
    ),
    Command(
        "_configsvrJoinAlterations",
        join_alterations,
        target="string",
        admin_only=True,
        writes=True,
        help="Internal: wait for a change of a collection's options or indexes.",
    ),
    Command(
        "_configsvrDropCollection",
        drop_collection,
        (Field("ns", "string", required=True),),
        admin_only=True,
        writes=True,
        help="Internal: drop a sharded collection.",
    ),
    Command(
        "_configsvrDropDatabase",
        drop_database,
        (Field("database", "string", required=True),),
        admin_only=True,
        writes=True,
        help="Internal: drop a database on all shards.",
    ),
    Command(
        "movePrimary",
        move_primary,
        (Field("to", "string", required=True),),
        target="string",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Change a database's primary shard.",
    ),
    Command(
        "refineCollectionShardKey",
        refine,
        (Field("key", "object", required=True), Field("enforceUniquenessCheck", "safe bool")),
        target="string",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Add fields to a shard key.",
    ),
    Command(
        "_configsvrRenameCollection",
        rename,
        (
            Field("id", "uuid", required=True),
            Field("to", "string", required=True),
            Field("dropTarget", "any"),
            Field("collectionUUID", "uuid"),
            Field("stayTemp", "bool"),
            Field("targetDefinition", "object"),
        ),
        target="string",
        admin_only=True,
        writes=True,
        help="Internal: rename a collection on all shards.",
    ),
)
