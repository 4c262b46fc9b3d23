"""`reshardCollection`, `moveCollection`, `unshardCollection`, and what hurries or ends them."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_base.shard_keys import check_pattern
from psdb_base.values import Document
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.resharding.coordinator import RESHARD
from psdb_configsvr.shard_keys import initial_chunks
from psdb_configsvr.shard_keys.key_indexes import check_collation
from psdb_configsvr.shards.participants import receiving_shard
from psdb_server.arguments.fields import Field, FieldSet
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Command, Handler, Reply, Request
from psdb_shardsvr.commands.coordinated import carry_out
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
_ABORTS: Final = {
    "abortMoveCollection": "moveCollection",
    "abortReshardCollection": "reshardCollection",
    "abortUnshardCollection": "unshardCollection",
}


async def reshard(request: Request[ConfigMember]) -> Reply:
    """`reshardCollection`."""
    args = request.args
    if args.get("unique"):
        raise MongoError(Code.BAD_VALUE, "The unique field must be false")
    check_collation("reshardCollection", args.get("collation"))
    if args.get("numInitialChunks", 1) < 1:
        raise MongoError(_NO_CHUNKS, "numInitialChunks should be > 0")
    initial_chunks.check_count(request.node.cluster.store, args.get("numInitialChunks", 1))
    asked: Document = {"key": check_pattern(args["key"]).spec}
    for name in ("forceRedistribution", "numInitialChunks", "reshardingUUID"):
        if name in args:
            asked[name] = args[name]
    for name, fields in _ROWS.items():
        if name in args:
            asked[name] = [fields.parse(row) for row in args[name]]
    return await lay_out_anew(request, asked)


async def to_one_shard(request: Request[ConfigMember]) -> Reply:
    """`moveCollection`, `unshardCollection`: one chunk that is never cut."""
    asked: Document = {"key": {"_id": 1}, "unsplittable": True, "numInitialChunks": 1}
    if "toShard" in request.args:
        shard = receiving_shard(request.node.cluster.store, request.args["toShard"])
        asked["shardDistribution"] = [{"shard": shard["_id"]}]
    return await lay_out_anew(request, asked)


async def lay_out_anew(request: Request[ConfigMember], asked: Document) -> Document:
    """Begin a resharding of a command's collection, or join the same one; 338 beside another."""
    ns = str(request.target)
    db, name = split_namespace(ns)
    if db in ("admin", "config", "local") or name.startswith("system."):
        raise MongoError(Code.ILLEGAL_OPERATION, f"Can't move an internal collection: {ns}")
    document = {"_id": ns, "provenance": request.command.name, **asked}
    if _under_way(request) is not request.node.cluster.coordinators.joinable(RESHARD, document):
        raise MongoError(
            Code.RESHARD_COLLECTION_IN_PROGRESS, f"{ns} is being resharded with other options"
        )
    return await carry_out(request, RESHARD, request.node.cluster, document)


def _under_way(request: Request[ConfigMember]) -> Coordinator[ClusterContext] | None:
    for change in request.node.cluster.coordinators.running:
        if change.kind is RESHARD and change.ns == request.target and "phase" in change.document:
            return change if change.stored() is not None else None
    return None


def _mark(change: Coordinator[ClusterContext], flag: str) -> bool:
    """Note a wish in a resharding's document; False when it is committed already."""
    if "replacement" in (change.stored() or {}):
        return False
    change.document = {**change.document, flag: True}
    change.context.store.write([(COORDINATORS, change.document)])
    return True


async def abort(request: Request[ConfigMember]) -> Reply:
    """End a resharding that is not committed, and wait until nothing is left of it."""
    change = _under_way(request)
    if change is None:
        raise MongoError(
            Code.NO_SUCH_RESHARD_COLLECTION,
            "Could not find resharding-related metadata that matches the given namespace",
        )
    begun_by = change.document["provenance"]
    if begun_by != _ABORTS[request.command.name]:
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
    """Have writes held back as soon as all is copied once, however much has changed since."""
    change = _under_way(request)
    if change is None:
        raise MongoError(
            Code.NO_SUCH_RESHARD_COLLECTION,
            f"Could not find resharding metadata for {request.target}",
        )
    _mark(change, "hurried")
    return {}


async def clean_up(request: Request[ConfigMember]) -> Reply:
    """Confirm that nothing is left: a resharding does not end before it has tidied up."""
    if _under_way(request) is not None:
        raise MongoError(
            Code.RESHARD_COLLECTION_IN_PROGRESS, f"{request.target} is being resharded"
        )
    return {}


def _command(name: str, run: Handler, text: str, *fields: Field) -> Command:
    return Command(
        name,
        run,
        fields,
        target="string",
        admin_only=True,
        writes=True,
        write_concern=True,
        help=text,
    )


COMMANDS = (
    *(_command(name, abort, f"End a {what}.") for name, what in _ABORTS.items()),
    _command("cleanupReshardCollection", clean_up, "See that a resharding has left nothing."),
    _command("commitReshardCollection", commit, "Hold writes back until a resharding is done."),
    _command(
        "moveCollection",
        to_one_shard,
        "Move an unsharded collection.",
        Field("toShard", "string", required=True),
    ),
    _command(
        "reshardCollection",
        reshard,
        "Give a collection another shard key.",
        Field("key", "object", required=True),
        Field("unique", "safe bool"),
        Field("collation", "object"),
        Field("numInitialChunks", "int"),
        Field("zones", "objects"),
        Field("shardDistribution", "objects"),
        Field("forceRedistribution", "bool"),
        Field("reshardingUUID", "uuid"),
    ),
    _command(
        "unshardCollection",
        to_one_shard,
        "Gather a collection on one shard.",
        Field("toShard", "string"),
    ),
)
