"""Commands that drop, rename, refine and move collections and databases."""

from __future__ import annotations

from bson.binary import Binary

from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import check_pattern
from psdb_configsvr.catalog import engines, routing
from psdb_configsvr.ddl.alter_collection import ALTER
from psdb_configsvr.ddl.create_indexes import CREATE_INDEXES, state_document
from psdb_configsvr.ddl.drop_collection import DROP
from psdb_configsvr.ddl.drop_database import DROP_DATABASE
from psdb_configsvr.ddl.move_primary import MOVE_PRIMARY
from psdb_configsvr.ddl.refine_key import REFINE
from psdb_configsvr.ddl.rename_collection import RENAME
from psdb_configsvr.foreign.move import FOREIGN_MOVE
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.shards.barriers import wait_for_database, wait_for_end
from psdb_configsvr.shards.participants import receiving_shard
from psdb_server.arguments.namespaces import check_new_collection_name, split_namespace
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.commands.coordinated import run_coordinator


async def alter_collection(request: Request[ConfigMember]) -> Reply:
    """Run `collMod` or `dropIndexes` on a collection's shards, and return their `replies`."""
    args = request.args
    # The command is stored as BSON, because a validator has `$` names.
    document = {"_id": str(request.target), "command": bson_codec.encode(args["command"])}
    document |= {name: args[name] for name in ("uuid", "partial") if name in args}
    await wait_for_database(request.node.cluster, request.op, str(request.target))
    return await run_coordinator(request, ALTER, request.node.cluster, document)


async def create_indexes(request: Request[ConfigMember]) -> Reply:
    """Build indexes on a collection's shards, and return their `replies`."""
    args = request.args
    document = state_document(str(request.target), args["uuid"], args["key"], args["command"])
    await wait_for_database(request.node.cluster, request.op, str(request.target))
    return await run_coordinator(request, CREATE_INDEXES, request.node.cluster, document)


async def drop_collection(request: Request[ConfigMember]) -> Reply:
    """Drop a sharded collection. `dropped` in the reply is false if it was not in the catalog."""
    document = {"_id": request.args["ns"]}
    if "uuid" in request.args:
        document["uuid"] = request.args["uuid"]
    await wait_for_database(request.node.cluster, request.op, request.args["ns"])
    return {"dropped": True, **await run_coordinator(request, DROP, request.node.cluster, document)}


async def drop_database(request: Request[ConfigMember]) -> Reply:
    """Drop a database on all shards. `existed` in the reply is false if there was none."""
    document = {"_id": request.args["database"]}
    return {
        "existed": True,
        **await run_coordinator(request, DROP_DATABASE, request.node.cluster, document),
    }


async def await_drop(request: Request[ConfigMember]) -> Reply:
    """Answer a shard once no drop needs its critical section with this `id`."""
    await wait_for_end(request.node.cluster, request.op, request.args["id"])
    return {}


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
    bind("_configsvrAlterCollection", alter_collection),
    bind("_configsvrAwaitDrop", await_drop),
    bind("_configsvrCreateIndexes", create_indexes),
    bind("_configsvrDropCollection", drop_collection),
    bind("_configsvrDropDatabase", drop_database),
    bind("movePrimary", move_primary),
    bind("refineCollectionShardKey", refine),
    bind("_configsvrRenameCollection", rename),
)
