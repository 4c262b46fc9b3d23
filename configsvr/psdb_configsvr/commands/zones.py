"""Commands that assign shards and key ranges to zones."""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_configsvr.catalog import chunks
from psdb_configsvr.catalog.zones import (
    check_hashed,
    check_overlap,
    full_bound,
    required_shard,
    tag_row,
    zones_of,
)
from psdb_configsvr.member import ConfigMember
from psdb_query.describe import text_of
from psdb_server.arguments.fields import type_name
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Reply, Request, bind


async def add_shard_to_zone(request: Request[ConfigMember]) -> Reply:
    cluster, name, zone = request.node.cluster, str(request.target), request.args["zone"]
    await cluster.store.ready("shards")
    row = required_shard(cluster.store, name)
    if zone not in row.get("tags", []):
        cluster.store.write([("shards", {**row, "tags": [*row.get("tags", []), zone]})])
    return {}


async def remove_shard_from_zone(request: Request[ConfigMember]) -> Reply:
    """Remove a shard from a zone, unless that leaves the zone's ranges without a shard."""
    cluster, name, zone = request.node.cluster, str(request.target), request.args["zone"]
    await cluster.store.ready("shards")
    row = required_shard(cluster.store, name)
    if zone not in row.get("tags", []):
        return {}
    others = [
        other
        for other in cluster.store.unordered("shards")
        if other["_id"] != name and zone in other.get("tags", [])
    ]
    used = any(tag["tag"] == zone for tag in cluster.store.unordered("tags"))
    if not others and used:
        raise MongoError(
            Code.ZONE_STILL_IN_USE,
            f"at least one shard is required for the zone {zone}: ranges are assigned to it",
        )
    kept = [other for other in row["tags"] if other != zone]
    cluster.store.write([("shards", {**row, "tags": kept})])
    return {}


async def update_zone_key_range(request: Request[ConfigMember]) -> Reply:
    """Assign a key range to a zone, or remove the assignment if `zone` is null."""
    cluster, args = request.node.cluster, request.args
    ns = str(request.target)
    split_namespace(ns)
    await cluster.store.ready("tags", "chunks")
    collection = cluster.store.find("collections", ns)
    collection = collection if chunks.is_sharded(collection) else None
    names = collection["key"] if collection is not None else args["min"]
    pattern = KeyPattern(dict.fromkeys(names, 1) if collection is None else names)
    low = full_bound(pattern, args["min"])
    high = full_bound(pattern, args["max"])
    if pattern.bound_key(low) >= pattern.bound_key(high):
        raise MongoError(
            Code.BAD_VALUE, f"min: {text_of(low)} should be less than max: {text_of(high)}"
        )
    zone = args.get("zone")
    if "zone" not in request.body:
        raise MongoError(
            40414, "BSON field 'updateZoneKeyRange.zone' is missing but a required field"
        )
    if zone is not None and type(zone) is not str:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f'"zone" had the wrong type. Expected string, found {type_name(zone)}',
        )
    if zone is None:
        matching = [
            row for row in zones_of(cluster.store, ns) if row["min"] == low and row["max"] == high
        ]
        cluster.store.write([], [("tags", row["_id"]) for row in matching])
        return {}
    check_hashed(pattern, low, high)
    if not any(zone in row.get("tags", []) for row in cluster.store.unordered("shards")):
        raise MongoError(Code.ZONE_NOT_FOUND, f"zone {zone} does not exist")
    check_overlap(cluster.store, ns, pattern, low, high, zone)
    cluster.store.write([("tags", tag_row(ns, low, high, zone))])
    return {}


COMMANDS = (
    bind("addShardToZone", add_shard_to_zone),
    bind("removeShardFromZone", remove_shard_from_zone),
    bind("updateZoneKeyRange", update_zone_key_range),
)
