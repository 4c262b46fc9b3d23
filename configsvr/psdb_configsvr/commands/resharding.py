"""Commands that start, abort and commit a resharding, a collection move or an unsharding."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import check_pattern
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.resharding.coordinator import RESHARD
from psdb_configsvr.shard_keys import initial_chunks
from psdb_configsvr.shard_keys.key_indexes import check_collation
from psdb_configsvr.shards.participants import receiving_shard
from psdb_server.arguments.fields import Field, FieldSet
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.commands.coordinated import run_coordinator
from psdb_shardsvr.coordination.coordinator import Coordinator

_NO_CHUNKS: Final = 4952602
_ROWS: Final = {
    "shardDistribution": FieldSet(
        "ShardKeyRange",
        (Field("shard", "string", required=True), Field("min", "object"), Field("max", "object")),
    ),
    "zones": FieldSet(
        "ReshardingZoneType",
        (
            Field("zone", "string", required=True),
            Field("min", "object", required=True),
            Field("max", "object", required=True),
        ),
    ),
}


async def reshard(request: Request[ConfigMember]) -> Reply:
    args = request.args
    if args.get("unique"):
        raise MongoError(Code.BAD_VALUE, "The unique field must be false")
    check_collation("reshardCollection", args.get("collation"))
    return await start_resharding(request, _layout(request, check_pattern(args["key"]).spec))


async def rewrite(request: Request[ConfigMember]) -> Reply:
    """Run `rewriteCollection`, as a resharding to the same key."""
    store, ns = request.node.cluster.store, str(request.target)
    db, _ = split_namespace(ns)
    if store.find("databases", db) is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"database {db} not found")
    row = store.find("collections", ns)
    if row is None:
        raise MongoError(
            Code.NAMESPACE_NOT_FOUND, f"Collection '{ns}' not found in cluster catalog"
        )
    options = _layout(request, row["key"]) | {"forceRedistribution": True}
    return await start_resharding(request, options)


def _layout(request: Request[ConfigMember], key: Document) -> Document:
    """Return the options of a resharding that describe the new layout."""
    args = request.args
    if args.get("numInitialChunks", 1) < 1:
        raise MongoError(_NO_CHUNKS, "numInitialChunks should be > 0")
    initial_chunks.check_count(request.node.cluster.store, args.get("numInitialChunks", 1))
    options: Document = {"key": key}
    for name in ("forceRedistribution", "numInitialChunks", "reshardingUUID"):
        if name in args:
            options[name] = args[name]
    for name, fields in _ROWS.items():
        if name in args:
            options[name] = [fields.parse(row) for row in args[name]]
    return options


async def to_one_shard(request: Request[ConfigMember]) -> Reply:
    """Run `moveCollection` or `unshardCollection`, as a resharding to one unsplittable chunk."""
    options: Document = {"key": {"_id": 1}, "unsplittable": True, "numInitialChunks": 1}
    if "toShard" in request.args:
        shard = receiving_shard(request.node.cluster.store, request.args["toShard"])
        options["shardDistribution"] = [{"shard": shard["_id"]}]
    return await start_resharding(request, options)


async def start_resharding(request: Request[ConfigMember], options: Document) -> Document:
    """Start a resharding, or join an identical one.

    Raises ReshardCollectionInProgress (338) if one with different options is running.
    """
    ns = str(request.target)
    db, name = split_namespace(ns)
    if db in ("admin", "config", "local") or name.startswith("system."):
        raise MongoError(Code.ILLEGAL_OPERATION, f"Can't move an internal collection: {ns}")
    document = {"_id": ns, "provenance": request.command.name, **options}
    if _running_resharding(request) is not request.node.cluster.coordinators.joinable(
        RESHARD, document
    ):
        raise MongoError(
            Code.RESHARD_COLLECTION_IN_PROGRESS, f"{ns} is being resharded with other options"
        )
    return await run_coordinator(request, RESHARD, request.node.cluster, document)


def _running_resharding(request: Request[ConfigMember]) -> Coordinator[ClusterContext] | None:
    for change in request.node.cluster.coordinators.running:
        if change.kind is RESHARD and change.ns == request.target and "phase" in change.document:
            return change if change.stored() is not None else None
    return None


def _mark(change: Coordinator[ClusterContext], flag: str) -> bool:
    """Set a flag in a resharding's document. Returns False if it has already committed."""
    if "replacement" in (change.stored() or {}):
        return False
    change.document = {**change.document, flag: True}
    change.context.store.write([(COORDINATORS, change.document)])
    return True


async def abort(operation: str, request: Request[ConfigMember]) -> Reply:
    """Abort an uncommitted resharding and wait for its cleanup."""
    change = _running_resharding(request)
    if change is None:
        raise MongoError(
            Code.NO_SUCH_RESHARD_COLLECTION,
            "Could not find resharding-related metadata that matches the given namespace",
        )
    begun_by = change.document["provenance"]
    if begun_by != operation:
        raise MongoError(Code.ILLEGAL_OPERATION, f"The operation on {change.ns} is a {begun_by}")
    if not _mark(change, "aborted"):
        raise MongoError(
            Code.RESHARD_COLLECTION_COMMITTED,
            "Can't abort resharding operation after the decision has been committed",
        )
    with suppress(MongoError):
        await request.op.watch(change.answer)
    request.op.check()
    return {}


async def commit(request: Request[ConfigMember]) -> Reply:
    """Block writes as soon as the initial copy ends, without waiting to catch up."""
    change = _running_resharding(request)
    if change is None:
        raise MongoError(
            Code.NO_SUCH_RESHARD_COLLECTION,
            f"Could not find resharding metadata for {request.target}",
        )
    _mark(change, "hurried")
    return {}


async def clean_up(request: Request[ConfigMember]) -> Reply:
    """Succeed unless a resharding is running. A finished one leaves nothing to clean up."""
    if _running_resharding(request) is not None:
        raise MongoError(
            Code.RESHARD_COLLECTION_IN_PROGRESS, f"{request.target} is being resharded"
        )
    return {}


COMMANDS = (
    bind("abortMoveCollection", partial(abort, "moveCollection")),
    bind("abortReshardCollection", partial(abort, "reshardCollection")),
    bind("abortRewriteCollection", partial(abort, "rewriteCollection")),
    bind("abortUnshardCollection", partial(abort, "unshardCollection")),
    bind("cleanupReshardCollection", clean_up),
    bind("commitReshardCollection", commit),
    bind("moveCollection", to_one_shard),
    bind("reshardCollection", reshard),
    bind("rewriteCollection", rewrite),
    bind("unshardCollection", to_one_shard),
)
