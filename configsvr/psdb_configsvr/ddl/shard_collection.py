"""`enableSharding`, `shardCollection`.

A collection becomes sharded in one entry of the config server's log (its row, its chunks, the
outcome of the change). Before that its primary shard holds its section closed, so no router
writes to it as to an unsharded one; all shards that get chunks have made their parts.
"""

from __future__ import annotations

from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_base.namespaces import check_database_name
from psdb_base.shard_keys import KeyPattern, check_pattern
from psdb_base.values import Document
from psdb_configsvr.catalog import chunks, routing, sharding_catalog, store, zones
from psdb_configsvr.resharding.commands import lay_out_anew
from psdb_configsvr.shard_keys import initial_chunks, time_series
from psdb_configsvr.shard_keys.key_indexes import check_collation, index_for, usable_index
from psdb_configsvr.shards.participants import (
    block,
    check_not_fenced,
    check_there,
    command_on,
    refresh,
    shard_row,
    unblock,
)
from psdb_query.describe import text_of
from psdb_server.arguments.fields import Field
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.commands.coordinated import carry_out
from psdb_shardsvr.coordination.coordinator import Coordinator, GivenUpError, Kind, Phase
from psdb_shardsvr.member import Member

_INTERNAL: Final = ("admin", "config", "local")
_RESHARDED_BY: Final = ("key", "numInitialChunks", "unique")
_NO_INDEX: Final = 6373200


async def enable_sharding(request: Request[Member]) -> Reply:
    """`enableSharding`: sees that the database exists; nothing else is needed since 6.0."""
    name = str(request.target)
    check_database_name(name)
    if name in _INTERNAL:
        raise MongoError(
            Code.INVALID_OPTIONS, f"Enabling sharding on the {name} database is not allowed"
        )
    await sharding_catalog.database(request.node, name, request.args.get("primaryShard"))
    return {}


async def shard_collection(request: Request[Member]) -> Reply:
    """`shardCollection`."""
    ns, args = str(request.target), request.args
    db, name = split_namespace(ns)
    if db in _INTERNAL or name.startswith("system."):
        raise MongoError(Code.ILLEGAL_OPERATION, f"can't shard internal namespace {ns}")
    _check_options(args, check_pattern(args["key"]))
    await sharding_catalog.database(request.node, db, None)
    options = {field.name: args[field.name] for field in _OPTIONS if field.name in args}
    row = store.find(request.node, "collections", ns)
    if row is None or chunks.is_sharded(row):
        await carry_out(request, SHARD_COLLECTION, {"_id": ns, **options})
    else:
        await _shard_moved(request, chunks.Map(request.node, row))
    return {"collectionsharded": ns}


async def _shard_moved(request: Request[Member], found: chunks.Map) -> None:
    """Shard a collection that has a row already, since it was moved: that is a resharding."""
    member, args = request.node, request.args
    await _prepare(member, found.ns, KeyPattern(args["key"]), args, found.owners[0])
    asked = {name: one for name, one in args.items() if name in _RESHARDED_BY}
    await lay_out_anew(
        request,
        {
            **asked,
            "zones": [
                {"zone": tag["tag"], "min": tag["min"], "max": tag["max"]}
                for tag in zones.zones_of(member, found.ns)
            ],
        },
    )


async def _is_new(change: Coordinator) -> bool:
    """Tell whether the collection is not sharded yet; 23 when it is, but in another way."""
    member, ns, args = change.member, change.ns, change.document
    pattern = KeyPattern(args["key"])
    known = store.find(member, "collections", ns)
    if known is not None:
        _check_same(known, pattern, args)
        return False
    row = await sharding_catalog.database(member, split_namespace(ns)[0], None)
    await store.note(
        member,
        "shardCollection.start",
        ns,
        {"shardKey": pattern.spec, "collection": ns, "primary": row["primary"]},
    )
    return True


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


def _check_same(known: Document, pattern: KeyPattern, args: Document) -> None:
    time_series.check_same(args.get("timeseries"), known.get("timeseriesFields"))
    same = list(known["key"].items()) == list(pattern.spec.items())
    if not same or known["unique"] != bool(args.get("unique", False)):
        raise MongoError(
            Code.ALREADY_INITIALIZED,
            f"sharding already enabled for collection {known['_id']} with options "
            f"{{ key: {text_of(known['key'])}, unique: {text_of(known['unique'])} }}",
        )


async def _prepare(
    member: Member, ns: str, pattern: KeyPattern, args: Document, primary: str
) -> None:
    """See that the collection is there on its primary shard, with an index for the key."""
    db, name = split_namespace(ns)
    part = await command_on(member, primary, {"_shardsvrDescribePart": 1, "ns": ns})
    peer = member.peers.peer(shard_row(member, primary)["host"])
    if not part["exists"]:
        await peer.command(db, {"create": name, "timeseries": args.get("timeseries")})
        part = await command_on(member, primary, {"_shardsvrDescribePart": 1, "ns": ns})
        if not part["exists"]:
            raise GivenUpError  # it was dropped at once
    options = part["options"]
    if options.get("capped"):
        raise MongoError(Code.INVALID_OPTIONS, f"can't shard a capped collection: {ns}")
    time_series.check_same(args.get("timeseries"), options.get("timeseries"))
    time_series.check_key(pattern, options.get("timeseries"))
    if "collation" in options and options["collation"].get("locale") != "simple":
        if args.get("collation") != {"locale": "simple"}:
            raise MongoError(
                Code.BAD_VALUE,
                "Collection has default collation: "
                + text_of(options["collation"])
                + ". Must specify collation {locale: 'simple'}.",
            )
    initial_chunks.check(member, ns, pattern, args, is_empty=not part["count"])
    unique = bool(args.get("unique", False))
    checked = unique and args.get("enforceUniquenessCheck", True)
    if usable_index(ns, pattern, part, unique=checked):
        return
    if not args.get("implicitlyCreateIndex", True):
        raise MongoError(_NO_INDEX, "Must have an index compatible with the proposed shard key")
    if part["count"]:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "Please create an index that starts with the proposed shard key before sharding the "
            "collection",
        )
    spec = index_for(pattern, part, unique=unique)
    await peer.command(db, {"createIndexes": name, "indexes": [spec]})


async def _commit(change: Coordinator) -> None:
    """Make the collection sharded."""
    member, ns, args = change.member, change.ns, change.document
    pattern = KeyPattern(args["key"])
    primary = (await sharding_catalog.database(member, split_namespace(ns)[0], None))["primary"]
    await _prepare(member, ns, pattern, args, primary)
    identifier = await block(change, [primary])
    part = await command_on(member, primary, {"_shardsvrDescribePart": 1, "ns": ns})
    if not part["exists"]:
        raise GivenUpError  # somebody has dropped it since
    made = initial_chunks.first_chunks(
        member, ns, pattern, args, primary, part["uuid"], is_empty=not part["count"]
    )
    shards = sorted({chunk["shard"] for chunk in made} - {primary})
    indexes = [spec for spec in part["indexes"] if spec["name"] != "_id_"]
    for shard in shards:
        await command_on(
            member,
            shard,
            {
                "_shardsvrMakePart": 1,
                "ns": ns,
                "uuid": part["uuid"],
                "options": part["options"],
                "indexes": indexes,
            },
        )
    row: Document = {
        "_id": ns,
        **chunks.new_epoch(member),
        "uuid": part["uuid"],
        "key": pattern.spec,
        "unique": bool(args.get("unique", False)),
        "noBalance": False,
    }
    if "timeseries" in part["options"]:
        row["timeseriesFields"] = part["options"]["timeseries"]
    await store.ready(member, "chunks", "collections", "tags", routing.OUTCOMES)
    check_not_fenced(member, identifier)
    check_there(member, [chunk["shard"] for chunk in made])
    change.end_phase(
        [
            ("collections", row),
            *(("chunks", chunk) for chunk in made),
            (routing.OUTCOMES, routing.outcome_row(member, identifier, "committed", ns)),
        ],
        shards=shards,
    )
    zones.cut_at_zones(member, ns)


async def _release(change: Coordinator) -> None:
    """Open the section; tell the shards that have got chunks."""
    member, ns = change.member, change.ns
    await unblock(change)
    await refresh(member, change.document["shards"], ns)
    row = store.find(member, "collections", ns)
    count = 0 if row is None else len(chunks.Map(member, row).chunks)
    await store.note(member, "shardCollection.end", ns, {"numChunks": count})


SHARD_COLLECTION = Kind(
    "shardCollection",
    "CreateCollectionCoordinator",
    store.COORDINATORS,
    (Phase("commit", _commit, undo=unblock, attempts=4), Phase("release", _release)),
    begin=_is_new,
    locks=lambda document: (split_namespace(document["_id"])[0], document["_id"]),
)

_OPTIONS: Final = (
    Field("key", "object", required=True),
    Field("unique", "safe bool"),
    Field("numInitialChunks", "count"),
    Field("presplitHashedZones", "safe bool"),
    Field("collation", "object"),
    Field("timeseries", "object"),
    Field("implicitlyCreateIndex", "safe bool"),
    Field("enforceUniquenessCheck", "safe bool"),
)
COMMANDS = (
    Command(
        "enableSharding",
        enable_sharding,
        (Field("primaryShard", "string"),),
        target="string",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Create a database.",
    ),
    Command(
        "shardCollection",
        shard_collection,
        _OPTIONS,
        target="string",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Shard a collection.",
    ),
)
