"""The initial chunks of a newly sharded collection: their boundaries and shard assignments."""

from __future__ import annotations

from itertools import cycle
from typing import Final

from bson.binary import Binary
from bson.int64 import Int64
from bson.min_key import MinKey
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_configsvr.catalog import chunks
from psdb_configsvr.catalog.store import CatalogStore
from psdb_configsvr.catalog.zones import check_hashed, zones_of
from psdb_query.describe import text_of

_CHUNKS_MAX: Final = 8192
"""The maximum number of initial chunks per shard."""
_CHUNKS_PER_ZONED_SHARD: Final = 2
_NO_ZONES: Final = 31387
_NOT_ONE_ZONE: Final = 31412
_SAME_PREFIX: Final = 31390
_NOT_FROM_MIN_KEY: Final = 31391
Part = tuple[Document, Document, str]
"""A chunk's lower bound, upper bound and shard."""


def initial_chunks_for(
    store: CatalogStore,
    ns: str,
    pattern: KeyPattern,
    args: Document,
    primary: str,
    uuid: Binary,
    *,
    is_empty: bool,
) -> list[Document]:
    """Return the initial chunks of a collection.

    An empty collection is distributed immediately if it has zones or a hashed key prefix. Any other
    collection starts as one chunk on its primary shard.
    """
    check(store, ns, pattern, args, is_empty=is_empty)
    zones = _zones(store, ns, pattern) if is_empty else []
    if zones:
        parts = _by_zones(store, pattern, zones, args)
    elif is_empty and pattern.hashed is not None and pattern.names[0] == pattern.hashed:
        parts = _by_hash(store, pattern, args.get("numInitialChunks", 0), primary)
    else:
        parts = [(pattern.lowest, pattern.highest, primary)]
    since = store.clock.tick()
    return [
        chunks.make_chunk(store, uuid, low, high, shard, Timestamp(1, number), since)
        for number, (low, high, shard) in enumerate(parts)
    ]


def check(
    store: CatalogStore, ns: str, pattern: KeyPattern, args: Document, *, is_empty: bool
) -> None:
    """Validate the initial chunk options and the zones against the collection."""
    count, presplit = args.get("numInitialChunks", 0), args.get("presplitHashedZones", False)
    if (count or presplit) and not is_empty:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "numInitialChunks and presplitHashedZones are not supported when the collection is "
            "not empty",
        )
    check_count(store, count)
    zones = _zones(store, ns, pattern)
    if presplit:
        _check_presplit(pattern, zones)
    elif count and pattern.names[0] != pattern.hashed:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "numInitialChunks needs presplitHashedZones when the hashed field is not the first one",
        )


def check_count(store: CatalogStore, count: int) -> None:
    """Raise InvalidOptions (72) if `count` exceeds the limit on initial chunks."""
    most = _CHUNKS_MAX * len(eligible_shards(store))
    if count > most:
        raise MongoError(
            Code.INVALID_OPTIONS,
            f"numInitialChunks cannot be more than {most}, {_CHUNKS_MAX} for each shard",
        )


def _check_presplit(pattern: KeyPattern, zones: list[Document]) -> None:
    if not zones:
        raise MongoError(
            _NO_ZONES, "presplitHashedZones needs zones that are defined before the sharding"
        )
    assert pattern.hashed is not None
    at = pattern.names.index(pattern.hashed)
    if not at:
        if len(zones) > 1 or (zones[0]["min"], zones[0]["max"]) != (
            pattern.lowest,
            pattern.highest,
        ):
            raise MongoError(
                _NOT_ONE_ZONE,
                "presplitHashedZones with a hashed first field needs one zone, with MinKey in all "
                "fields of its min and MaxKey in all fields of its max",
            )
        return
    prefix, rest = pattern.names[:at], pattern.names[at:]
    for row in zones:
        if all(row["min"][name] == row["max"][name] for name in prefix):
            raise MongoError(
                _SAME_PREFIX,
                "presplitHashedZones needs zones whose min and max differ in a field before the "
                f"hashed one: [{text_of(row['min'])}, {text_of(row['max'])})",
            )
        if any(type(row["min"][name]) is not MinKey for name in rest):
            raise MongoError(
                _NOT_FROM_MIN_KEY,
                "presplitHashedZones needs zones whose min has MinKey in the hashed field and all "
                f"fields after it: [{text_of(row['min'])}, {text_of(row['max'])})",
            )


def _zones(store: CatalogStore, ns: str, pattern: KeyPattern) -> list[Document]:
    """Return the zone ranges in order. Raises InvalidOptions (72) if one does not match the key."""
    rows = zones_of(store, ns)
    for row in rows:
        for bound in (row["min"], row["max"]):
            if tuple(bound) != pattern.names:
                raise MongoError(
                    Code.INVALID_OPTIONS,
                    f"the proposed shard key {text_of(pattern.spec)} does not match the zone range "
                    f"[{text_of(row['min'])}, {text_of(row['max'])})",
                )
        check_hashed(pattern, row["min"], row["max"])
    return sorted(rows, key=lambda row: pattern.bound_key(row["min"]))


def eligible_shards(store: CatalogStore, zone: str | None = None) -> list[str]:
    """Return the shards that are not draining, optionally only those of one zone."""
    return sorted(
        row["_id"]
        for row in store.shards()
        if not row.get("draining") and (zone is None or zone in row.get("tags", []))
    )


def _by_hash(store: CatalogStore, pattern: KeyPattern, count: int, primary: str) -> list[Part]:
    """Distribute the hash space evenly over all shards."""
    shards = eligible_shards(store)
    wanted = count or len(shards)
    owners = [shards[at * len(shards) // wanted] for at in range(wanted)]
    bounds = [pattern.lowest, *hash_bounds(pattern, pattern.lowest, wanted), pattern.highest]
    return list(zip(bounds, bounds[1:], owners if wanted > 1 else [primary], strict=False))


def hash_bounds(pattern: KeyPattern, low: Document, count: int) -> list[Document]:
    """Return the bounds that split the hash space into `count` equal parts.

    Fields that precede the hashed field take their values from `low`.
    """
    assert pattern.hashed is not None
    step = 2**64 // count
    return [
        {
            **pattern.lowest,
            **{name: low[name] for name in pattern.names[: pattern.names.index(pattern.hashed)]},
            pattern.hashed: Int64(-(2**63) + step * at),
        }
        for at in range(1, count)
    ]


def _by_zones(
    store: CatalogStore, pattern: KeyPattern, zones: list[Document], args: Document
) -> list[Part]:
    """Create each zone's chunks on its shards, and assign the gaps to all shards in rotation."""
    key = pattern.bound_key
    gaps = cycle(eligible_shards(store))
    taken: dict[str, int] = {}
    shares = _shares(store, zones, args.get("numInitialChunks", 0))
    parts: list[Part] = []
    at = pattern.lowest
    for row in zones:
        if key(at) < key(row["min"]):
            parts.append((at, row["min"], next(gaps)))
        shards = eligible_shards(store, row["tag"])
        if not shards:
            raise MongoError(Code.ZONE_NOT_FOUND, f"zone {row['tag']} has no shard")
        if args.get("presplitHashedZones"):
            owners = [name for name in shards for _ in range(shares[name])]
        else:
            number = taken.get(row["tag"], 0)
            taken[row["tag"]] = number + 1
            owners = [shards[number % len(shards)]]
        inner = hash_bounds(pattern, row["min"], len(owners)) if len(owners) > 1 else []
        bounds = [row["min"], *inner, row["max"]]
        parts += zip(bounds, bounds[1:], owners, strict=False)
        at = row["max"]
    if key(at) < key(pattern.highest):
        parts.append((at, pattern.highest, next(gaps)))
    return parts


def _shares(store: CatalogStore, zones: list[Document], count: int) -> dict[str, int]:
    """Return, for each shard, the number of chunks it receives of each of its zone ranges."""
    ranges: dict[str, int] = {}
    for row in zones:
        for name in eligible_shards(store, row["tag"]):
            ranges[name] = ranges.get(name, 0) + 1
    each = -(-count // len(ranges)) if count and ranges else _CHUNKS_PER_ZONED_SHARD
    return {name: -(-each // number) for name, number in ranges.items()}
