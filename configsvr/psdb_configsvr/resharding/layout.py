"""The chunk boundaries and shard assignments of a resharded collection."""

from __future__ import annotations

from collections import Counter
from itertools import pairwise
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_configsvr.catalog import zones
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.shard_keys import initial_chunks
from psdb_configsvr.shard_keys.initial_chunks import Part
from psdb_configsvr.shards.participants import command_on, receiving_shard
from psdb_configsvr.shards.source import Source

_CHUNKS_DEFAULT: Final = 90
_SAMPLES_PER_CHUNK: Final = 10
_SAMPLES_MIN: Final = 1000
_TOO_FEW_VALUES: Final = 4952606
_NO_SHARD_FOR_ZONE: Final = 405


async def lay_out(cluster: ClusterContext, source: Source, args: Document) -> list[Part]:
    """Return the new chunks in key order: as requested, or with equal document counts."""
    pattern, given = KeyPattern(args["key"]), args.get("shardDistribution", [])
    named = [receiving_shard(cluster.store, row["shard"])["_id"] for row in given]
    tags = zone_rows(args)
    if any("min" in row or "max" in row for row in given):
        spans = _as_given(pattern, given, named)
        points = [low for low, _, _ in spans]
    else:
        shards = named or initial_chunks.eligible_shards(cluster.store)
        if args.get("unsplittable") and not named:
            shards = [await _emptiest(cluster, shards)]
        spans = [(pattern.lowest, pattern.highest, shard) for shard in shards]
        points = await _split_points(source, pattern, args, len(shards))
    key = pattern.bound_key
    points += [pattern.lowest, pattern.highest, *(t[side] for t in tags for side in ("min", "max"))]
    bounds = {key(point): point for point in points}
    load: Counter[str] = Counter()
    parts: list[Part] = []
    for low, high in pairwise(sorted(bounds)):
        zone = next((tag["tag"] for tag in tags if key(tag["min"]) <= low < key(tag["max"])), None)
        in_zone = initial_chunks.eligible_shards(cluster.store, zone)
        fit = [
            item for start, end, item in spans if item in in_zone and key(start) <= low < key(end)
        ]
        if not fit:
            raise MongoError(
                _NO_SHARD_FOR_ZONE,
                "The initial split policy is not able to find a chunk distribution that satisfies "
                "the given set of zones with the current shards",
            )
        shard = min(fit, key=load.__getitem__)
        load[shard] += 1
        parts.append((bounds[low], bounds[high], shard))
    return parts


async def _emptiest(cluster: ClusterContext, shards: list[str]) -> str:
    listed = {shard: await command_on(cluster, shard, {"listDatabases": 1}) for shard in shards}
    return min(shards, key=lambda shard: listed[shard]["totalSize"])


def zone_rows(args: Document) -> list[Document]:
    """Return the requested zones as `config.tags` documents. Raises BadValue (2) on overlap."""
    pattern = KeyPattern(args["key"])
    key = pattern.bound_key
    rows = sorted(
        (
            zones.tag_row(
                args["_id"],
                zones.full_bound(pattern, item["min"]),
                zones.full_bound(pattern, item["max"]),
                item["zone"],
            )
            for item in args.get("zones", ())
        ),
        key=lambda row: key(row["min"]),
    )
    if any(key(row["min"]) >= key(row["max"]) for row in rows):
        raise MongoError(Code.BAD_VALUE, "The min of a zone range must be below its max")
    if any(key(row["max"]) > key(following["min"]) for row, following in pairwise(rows)):
        raise MongoError(Code.BAD_VALUE, "Zone ranges must not overlap")
    return rows


def _as_given(pattern: KeyPattern, given: list[Document], shards: list[str]) -> list[Part]:
    if not all("min" in row and "max" in row for row in given):
        raise _invalid_options("ShardKeyRange should have a pair of min/max or none of them")
    key = pattern.bound_key
    parts = [(row["min"], row["max"], shard) for row, shard in zip(given, shards, strict=True)]
    parts.sort(key=lambda part: key(part[0]))
    if parts[0][0] != pattern.lowest:
        raise _invalid_options("ShardKeyRange must start at global min for the new shard key")
    if parts[-1][1] != pattern.highest:
        raise _invalid_options("ShardKeyRange must end at global max for the new shard key")
    if any(key(item[1]) != key(following[0]) for item, following in pairwise(parts)):
        raise _invalid_options("ShardKeyRanges must be continuous")
    return parts


def _invalid_options(message: str) -> MongoError:
    return MongoError(Code.INVALID_OPTIONS, message)


async def _split_points(
    source: Source, pattern: KeyPattern, args: Document, shards: int
) -> list[Document]:
    """Choose split points: evenly spaced for a hashed prefix, and otherwise from a sample.

    Without `numInitialChunks`, a sample with few distinct values just yields fewer chunks.
    """
    wanted: int = args.get("numInitialChunks", 0)
    if pattern.names[0] == pattern.hashed:
        return initial_chunks.hash_bounds(pattern, pattern.lowest, wanted or shards)
    count = wanted or _CHUNKS_DEFAULT
    if count == 1:
        return []
    sample = await source.sample(pattern, max(_SAMPLES_MIN, count * _SAMPLES_PER_CHUNK))
    points = pattern.even_split_points(sample, count)
    if len(points) + 1 < wanted:
        raise MongoError(
            _TOO_FEW_VALUES,
            "The shard key provided does not have enough cardinality to make the required number "
            f"of chunks of {wanted}, it can only make {len(points) + 1} chunks",
        )
    return points
