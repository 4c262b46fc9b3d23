"""Size statistics: `collStats`, `dbStats`, `dataSize` and `storageStats` in `$collStats`."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.sharding.shard_keys import check_pattern
from psdb_server.arguments import numbers
from psdb_server.arguments.namespaces import BUCKETS, check_collection_name, split_namespace
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog.collections import not_on_view
from psdb_shardsvr.commands.targets import find_collection, name_of
from psdb_shardsvr.member import Member
from psdb_shardsvr.migration.cloning import records_in
from psdb_shardsvr.sharding.orphan_counts import count_orphans
from psdb_shardsvr.sharding.shard_index import shard_index
from psdb_store.maintenance import disk_space
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.statistics import blocks_size, storage_size


def as_number(value: int) -> Any:
    """Return a BSON int if the value fits in 32 bits, or else a long."""
    return value if -(2**31) <= value < 2**31 else Int64(value)


def _scaled(value: int, scale: int) -> Any:
    return as_number(value // scale)


def free_bytes(collection: Collection) -> int:
    """Return the bytes that compaction would free. The effect of unsaved changes is estimated."""
    data = collection.data
    if data is None:
        return 0
    return min(data.size, data.garbage_bytes + data.cached_file.superseded_bytes)


def storage_stats(member: Member, collection: Collection | None, scale: int) -> Document:
    """Return the `storageStats` of a collection; zeros for one that does not exist."""
    if collection is None:
        return {
            "size": 0,
            "count": 0,
            "numOrphanDocs": 0,
            "storageSize": 0,
            "totalIndexSize": 0,
            "totalSize": 0,
            "nindexes": 0,
            "indexSizes": {},
            "scaleFactor": scale,
        }
    if collection.is_view:
        raise not_on_view(collection)
    sizes = {name: index.size_bytes for name, index in collection.indexes.items()}
    total = sum(sizes.values())
    stats: Document = {
        "size": _scaled(collection.data_size_bytes, scale),
        "count": collection.count,
        "numOrphanDocs": count_orphans(member.sharding, collection),
    }
    if collection.count:
        stats["avgObjSize"] = collection.data_size_bytes // collection.count
    stats |= {
        "storageSize": _scaled(storage_size(collection), scale),
        "freeStorageSize": _scaled(free_bytes(collection), scale),
        "capped": collection.is_capped,
    }
    if collection.is_capped:
        stats["max"] = collection.options.get("max", 0)
        stats["maxSize"] = _scaled(collection.options["size"], scale)
    if collection.is_timeseries:
        # Each measurement is its own record, so it counts as one bucket.
        stats["timeseries"] = {
            "bucketsNs": f"{collection.db}.{BUCKETS}{collection.name}",
            "bucketCount": collection.count,
            "avgBucketSize": stats.get("avgObjSize", 0),
            "numMeasurementsCommitted": collection.count,
            "avgNumMeasurementsPerCommit": int(collection.count > 0),
        }
    if collection.is_clustered:
        stats["clusteredIndex"] = True
    if searchable := member.search_indexes.of(collection):
        stats["searchIndexSizes"] = {
            name: _scaled(index.size_bytes, scale) for name, index in searchable.items()
        }
    return stats | {
        "nindexes": len(collection.indexes),
        "indexBuilds": list(collection.building),
        "totalIndexSize": _scaled(total, scale),
        "totalSize": _scaled(storage_size(collection) + total, scale),
        "indexSizes": {name: _scaled(size, scale) for name, size in sizes.items()},
        "scaleFactor": scale,
    }


def _scale(request: Request[Member]) -> int:
    return numbers.at_least(1, request.args.get("scale", 1), "scale")


async def coll_stats(request: Request[Member]) -> Reply:
    """Return a collection's sizes."""
    name_of(request)
    stats = storage_stats(request.node, find_collection(request), _scale(request))
    return {"ns": request.op.ns, **stats}


async def db_stats(request: Request[Member]) -> Reply:
    """Return a database's sizes."""
    scale = _scale(request)
    found = request.node.collections.of_database(request.op, request.db)
    stored = [collection for collection in found if not collection.is_view]
    count = sum(collection.count for collection in stored)
    data = sum(collection.data_size_bytes for collection in stored)
    storage = sum(storage_size(collection) for collection in stored)
    indexes = [index for collection in stored for index in collection.indexes.values()]
    index_size = sum(index.size_bytes for index in indexes)
    reply: Document = {
        "db": request.db,
        "collections": Int64(len(stored)),
        "views": Int64(len(found) - len(stored)),
        "objects": Int64(count),
        "avgObjSize": data / count if count else 0.0,
        "dataSize": data / scale,
        "storageSize": storage / scale,
        "indexes": Int64(len(indexes)),
        "indexSize": index_size / scale,
        "totalSize": (storage + index_size) / scale,
        "scaleFactor": Int64(scale),
    }
    if request.args.get("freeStorage"):
        free = sum(free_bytes(collection) for collection in stored)
        reply |= {
            "freeStorageSize": free / scale,
            "indexFreeStorageSize": 0.0,
            "totalFreeStorageSize": free / scale,
        }
    if blocks := sum(map(blocks_size, stored)):
        reply["blocksSize"] = blocks / scale
    used, total = disk_space(request.node.engine)
    return reply | {"fsUsedSize": used / scale, "fsTotalSize": total / scale}


async def data_size(request: Request[Member]) -> Reply:
    """Return the size of a collection's documents, or of those in a range of an index."""
    args, clock = request.args, request.node.world.clock
    began = clock.monotonic()
    collection = _measured(request)
    if collection is None:
        return {"size": Int64(0), "numObjects": Int64(0), "millis": Int64(0)}
    if ("min" in args) != ("max" in args):
        raise MongoError(Code.BAD_VALUE, "only one of min or max specified")
    reply: Document = {}
    estimate = bool(args.get("estimate", False))
    if "min" in args or (not estimate and (args.get("maxSize") or args.get("maxObjects"))):
        read = _records_in_range if "min" in args else _all_records
        size, count, reached = await _size_up_to(args, read(request, collection))
        reply = {"maxReached": True} if reached else {}
    else:
        size, count = collection.data_size_bytes, collection.count
    return {
        "size": Int64(size),
        "numObjects": Int64(count),
        "millis": Int64(int((clock.monotonic() - began) * 1000)),
        "estimate": estimate,
        **reply,
    }


def _measured(request: Request[Member]) -> Collection | None:
    """Return the collection that `dataSize` names as `database.collection`, or None."""
    db, _, name = request.target.partition(".")
    if not db or not name:
        raise MongoError(Code.INVALID_NAMESPACE, f"Namespace {db} is not a valid collection name")
    check_collection_name(db, name)
    collection = request.node.collections.latest(request.op, *split_namespace(request.target))
    if collection is None:
        derived = request.node.collections.derived(request.op, db, name)
        return request.node.catalog.series_of(db, name) or derived
    if collection.is_view:
        raise not_on_view(collection)
    if collection.is_timeseries:
        raise MongoError(
            Code.COMMAND_NOT_SUPPORTED_ON_VIEW,
            f"Taking {collection.ns} lock for timeseries is not allowed",
        )
    return collection


async def _size_up_to(
    args: Document, batches: AsyncIterator[list[Record]]
) -> tuple[int, int, bool]:
    """Sum document sizes until `maxSize` or `maxObjects` is exceeded."""
    size_most, count_most = (args.get(name) or None for name in ("maxSize", "maxObjects"))
    size = count = 0
    async for records in batches:
        for record in records:
            size += len(record.raw)
            count += 1
            if (size_most is not None and size > size_most) or (
                count_most is not None and count > count_most
            ):
                return size, count, True
    return size, count, False


async def _all_records(
    request: Request[Member], collection: Collection
) -> AsyncIterator[list[Record]]:
    after: int | None = None
    while records := collection.scan(after, YIELD_DOCUMENTS):
        after = records[-1].rid
        yield records
        await request.op.yield_point(len(records))


def _records_in_range(
    request: Request[Member], collection: Collection
) -> AsyncIterator[list[Record]]:
    args = request.args
    pattern = check_pattern(args.get("keyPattern") or dict.fromkeys(args["min"], 1))
    if shard_index(collection, pattern) is None:
        raise MongoError(Code.OPERATION_FAILED, "couldn't find valid index containing key pattern")
    low, high = pattern.bound_key(args["min"]), pattern.bound_key(args["max"])
    return records_in(collection, pattern, low, high, request.op.yield_point, peeks=True)


COMMANDS = (bind("collStats", coll_stats), bind("dataSize", data_size), bind("dbStats", db_stats))
