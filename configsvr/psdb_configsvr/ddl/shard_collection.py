"""The `shardCollection` coordinator.

One log entry makes a collection sharded: it writes the collection's document, its chunks and the
outcome. Until then, the primary shard holds the critical section, so that no router writes to the
collection as if it were unsharded. Every shard that receives chunks creates the collection before
the commit.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_configsvr.catalog import chunks, routing, sharding_catalog
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.shard_keys import initial_chunks, time_series
from psdb_configsvr.shard_keys.key_indexes import (
    check_unique_indexes,
    default_collation,
    index_for,
    usable_index,
)
from psdb_configsvr.shards.participants import (
    block,
    check_not_fenced,
    check_registered,
    command_on,
    refresh,
    shard_row,
    unblock,
)
from psdb_query.describe import text_of
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.auth.grants import exempt_from_write_block
from psdb_shardsvr.coordination.coordinator import (
    AttemptAbortedError,
    Coordinator,
    Kind,
    Phase,
    database_and_own_lock,
)

_NO_INDEX: Final = 6373200


async def _is_new(change: Coordinator[ClusterContext]) -> bool:
    """Return whether the collection is still unsharded.

    Raises AlreadyInitialized (23) if it is sharded with different options.
    """
    cluster, ns, args = change.context, change.ns, change.document
    pattern = KeyPattern(args["key"])
    existing = cluster.store.find("collections", ns)
    if existing is not None:
        _check_same(existing, pattern, args)
        return False
    row = await sharding_catalog.database(cluster, split_namespace(ns)[0], None)
    await cluster.store.note(
        "shardCollection.start",
        ns,
        {"shardKey": pattern.spec, "collection": ns, "primary": row["primary"]},
    )
    return True


def _check_same(existing: Document, pattern: KeyPattern, args: Document) -> None:
    time_series.check_same(args.get("timeseries"), existing.get("timeseriesFields"))
    same = list(existing["key"].items()) == list(pattern.spec.items())
    if not same or existing["unique"] != bool(args.get("unique", False)):
        raise MongoError(
            Code.ALREADY_INITIALIZED,
            f"sharding already enabled for collection {existing['_id']} with options "
            f"{{ key: {text_of(existing['key'])}, unique: {text_of(existing['unique'])} }}",
        )


def _check_not_capped(ns: str, part: Document) -> None:
    if part["options"].get("capped"):
        raise MongoError(Code.INVALID_OPTIONS, f"can't shard a capped collection: {ns}")


async def prepare(
    cluster: ClusterContext, ns: str, pattern: KeyPattern, args: Document, primary: str
) -> None:
    """Ensure that the collection exists on its primary shard and has an index on the shard key."""
    db, name = split_namespace(ns)
    part = await command_on(cluster, primary, {"_shardsvrDescribePart": 1, "ns": ns})
    peer = cluster.peers.peer(shard_row(cluster.store, primary)["host"])
    if not part["exists"]:
        await peer.command(
            db, exempt_from_write_block({"create": name, "timeseries": args.get("timeseries")})
        )
        part = await command_on(cluster, primary, {"_shardsvrDescribePart": 1, "ns": ns})
        if not part["exists"]:
            raise AttemptAbortedError  # dropped concurrently
    options = part["options"]
    _check_not_capped(ns, part)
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
        if pattern.spec == {"_id": 1}:
            raise MongoError(
                Code.BAD_VALUE,
                "The _id index must have the same collation as the collection. Index collation: "
                f'{{ locale: "simple" }}, collection collation: {text_of(options["collation"])}',
            )
    initial_chunks.check(cluster.store, ns, pattern, args, is_empty=not part["count"])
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
    await peer.command(db, exempt_from_write_block({"createIndexes": name, "indexes": [spec]}))


async def _commit(change: Coordinator[ClusterContext]) -> None:
    """Create the collection on the shards that receive chunks, and commit its metadata."""
    cluster, ns, args = change.context, change.ns, change.document
    pattern = KeyPattern(args["key"])
    primary = (await sharding_catalog.database(cluster, split_namespace(ns)[0], None))["primary"]
    await prepare(cluster, ns, pattern, args, primary)
    identifier = await block(change, [primary])
    part = await command_on(
        cluster, primary, {"_shardsvrDescribePart": 1, "ns": ns, "settled": True}
    )
    if not part["exists"]:
        raise AttemptAbortedError  # dropped concurrently
    _check_not_capped(ns, part)  # it may have been converted since `prepare`
    check_unique_indexes(ns, pattern, part)  # one may have been begun since `prepare`
    new_chunks = initial_chunks.initial_chunks_for(
        cluster.store, ns, pattern, args, primary, part["uuid"], is_empty=not part["count"]
    )
    shards = sorted({chunk["shard"] for chunk in new_chunks} - {primary})
    indexes = [spec for spec in part["indexes"] if spec["name"] != "_id_"]
    for shard in shards:
        await command_on(
            cluster,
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
        **chunks.new_epoch(cluster.store),
        "uuid": part["uuid"],
        "key": pattern.spec,
        **default_collation(part),
        "unique": bool(args.get("unique", False)),
        "noBalance": False,
    }
    if "timeseries" in part["options"]:
        row["timeseriesFields"] = part["options"]["timeseries"]
    await cluster.store.ready("chunks", "collections", "tags", routing.OUTCOMES)
    check_not_fenced(cluster.store, identifier)
    check_registered(cluster.store, [chunk["shard"] for chunk in new_chunks])
    change.end_phase(
        [
            ("collections", row),
            *(("chunks", chunk) for chunk in new_chunks),
            (routing.OUTCOMES, routing.outcome_row(cluster.store, identifier, "committed", ns)),
        ],
        shards=shards,
    )


async def _release(change: Coordinator[ClusterContext]) -> None:
    """Release the critical section and refresh the shards that received chunks."""
    cluster, ns = change.context, change.ns
    await unblock(change)
    await refresh(cluster, change.document["shards"], ns)
    row = cluster.store.find("collections", ns)
    count = 0 if row is None else len(chunks.ChunkMap(cluster.store, row).chunks)
    await cluster.store.note("shardCollection.end", ns, {"numChunks": count})


SHARD_COLLECTION = Kind(
    "shardCollection",
    "CreateCollectionCoordinator",
    COORDINATORS,
    (Phase("commit", _commit, undo=unblock, attempts=4), Phase("release", _release)),
    begin=_is_new,
    locks=database_and_own_lock,
)
