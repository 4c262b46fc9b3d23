"""The `enableSharding` and `shardCollection` commands."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import check_database_name
from psdb_base.sharding.shard_keys import KeyPattern, check_pattern
from psdb_configsvr.catalog import chunks, sharding_catalog, zones
from psdb_configsvr.commands.resharding import start_resharding
from psdb_configsvr.ddl.shard_collection import SHARD_COLLECTION, prepare
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.shard_keys import time_series
from psdb_configsvr.shard_keys.key_indexes import check_collation
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.commands.coordinated import run_coordinator

_INTERNAL: Final = ("admin", "config", "local")

_RESHARDED_BY: Final = ("key", "numInitialChunks", "unique")


async def enable_sharding(request: Request[ConfigMember]) -> Reply:
    """Create the database if necessary. Since MongoDB 6.0, the command has no other effect."""
    name = str(request.target)
    check_database_name(name)
    if name in _INTERNAL:
        raise MongoError(
            Code.INVALID_OPTIONS, f"Enabling sharding on the {name} database is not allowed"
        )
    await sharding_catalog.database(request.node.cluster, name, request.args.get("primaryShard"))
    return {}


async def shard_collection(request: Request[ConfigMember]) -> Reply:
    ns, args = str(request.target), request.args
    db, name = split_namespace(ns)
    if db in _INTERNAL or name.startswith("system."):
        raise MongoError(Code.ILLEGAL_OPERATION, f"can't shard internal namespace {ns}")
    _check_options(args, check_pattern(args["key"]))
    await sharding_catalog.database(request.node.cluster, db, None)
    options = {
        field.name: args[field.name] for field in request.command.fields if field.name in args
    }
    row = request.node.cluster.store.find("collections", ns)
    if row is None or chunks.is_sharded(row):
        await run_coordinator(
            request, SHARD_COLLECTION, request.node.cluster, {"_id": ns, **options}
        )
    else:
        await _shard_moved(request, chunks.ChunkMap(request.node.cluster.store, row))
    return {"collectionsharded": ns}


async def _shard_moved(request: Request[ConfigMember], chunk_map: chunks.ChunkMap) -> None:
    """Shard a collection that `moveCollection` has made tracked, which requires a resharding."""
    cluster, args = request.node.cluster, request.args
    await prepare(cluster, chunk_map.ns, KeyPattern(args["key"]), args, chunk_map.owners[0])
    options = {name: value for name, value in args.items() if name in _RESHARDED_BY}
    await start_resharding(
        request,
        {
            **options,
            "zones": [
                {"zone": tag["tag"], "min": tag["min"], "max": tag["max"]}
                for tag in zones.zones_of(cluster.store, chunk_map.ns)
            ],
        },
    )


def _check_options(args: Document, pattern: KeyPattern) -> None:
    time_series.check_key(pattern, args.get("timeseries"))
    if args.get("unique") and pattern.hashed is not None:
        raise MongoError(Code.INVALID_OPTIONS, "hashed shard keys cannot be declared unique.")
    if args.get("numInitialChunks") and pattern.hashed is None:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "numInitialChunks is not supported when the collection is not hashed",
        )
    if args.get("presplitHashedZones") and pattern.hashed is None:
        raise MongoError(
            Code.INVALID_OPTIONS, "presplitHashedZones is only supported for hashed shard keys"
        )
    check_collation("shardCollection", args.get("collation"))


COMMANDS = (bind("enableSharding", enable_sharding), bind("shardCollection", shard_collection))
