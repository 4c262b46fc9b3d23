"""A shard's sharding commands, sent by config servers, other shards and administrators."""

from __future__ import annotations

from typing import Final

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_base.sharding.shard_versions import NO_EPOCH
from psdb_query.numeric import to_double
from psdb_server.arguments.namespaces import check_collection_name, split_namespace
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog.collections import dropped, not_on_view
from psdb_shardsvr.member import Member
from psdb_shardsvr.migration import (
    cloning,
    database_donor,
    database_recipient,
    definitions,
    participant_block,
    recipient,
    stranded,
)
from psdb_shardsvr.migration.donor import MOVE_RANGE
from psdb_shardsvr.migration.orphans import delete_now, size_of_orphans
from psdb_shardsvr.sharding import documents as names
from psdb_shardsvr.sharding.critical_sections import DROP, MOVE, Section
from psdb_store.records.collection import Collection
from psdb_world.futures import shield

_PARTS_BYTES_MAX: Final = 2**20


async def move_range(request: Request[Member]) -> Reply:
    """Migrate a range to another shard, or join the running migration of the same range."""
    state, args = request.node.sharding, request.args
    document: Document = {
        "_id": args["id"],
        "ns": args["ns"],
        "uuid": bytes(args["uuid"]),
        "range": args["range"],
        "keyPattern": args["keyPattern"],
        "toShard": args["toShard"],
        "toHost": args["toHost"],
        stranded.ONLY_COPIES: True,
        stranded.FIRST_VALUES: True,
    } | {key: args[key] for key in ("bytesMax", "forceJumbo", "waitForDelete") if key in args}
    await recipient.resolve_incoming(request.node.migrations)
    running = request.node.migrations.donating
    if running is None:
        if request.node.migrations.incoming or any(
            map(MOVE_RANGE.has, state.records.all(names.COORDINATORS))
        ):
            raise _busy()
        running = request.node.coordinators.start(MOVE_RANGE, request.node.migrations, document)
    elif any(running.document[name] != document[name] for name in ("ns", "range")):
        raise _busy()
    result = await shield(running.answer)
    if args.get("waitForDelete"):
        await delete_now(request.node.migrations, [running.document])
    return dict(result)


def _busy() -> MongoError:
    return MongoError(
        Code.CONFLICTING_OPERATION_IN_PROGRESS,
        "Unable to start new balancer operation because this shard is currently donating or "
        "receiving another chunk",
    )


async def receive_start(request: Request[Member]) -> Reply:
    """Start receiving a range from another shard."""
    await database_recipient.clear_way(
        request.node.migrations, request.args["ns"], request.args["uuid"]
    )
    await recipient.start(request.node.migrations, request.args)
    return {}


async def receive_batch(request: Request[Member]) -> Reply:
    """Apply a batch of an incoming migration."""
    await recipient.take(request.node.migrations, request.args)
    return {}


async def receive_end(request: Request[Member]) -> Reply:
    """Apply the outcome of an incoming migration."""
    await recipient.end(request.node.migrations, request.args)
    return {}


async def block(request: Request[Member]) -> Reply:
    """Enter the critical section of a collection or database for a DDL operation."""
    args = request.args
    await participant_block.close(request.node.migrations, args["id"], args["ns"])
    return {}


async def hold_writes(request: Request[Member]) -> Reply:
    """Raise a write barrier on a collection or database."""
    args = request.args
    if args["barrier"] not in (DROP, MOVE):
        raise MongoError(Code.BAD_VALUE, f"unknown write barrier: {args['barrier']}")
    migrations = request.node.migrations
    await participant_block.hold_writes(migrations, args["id"], args["ns"], args["barrier"])
    return {}


async def unblock(request: Request[Member]) -> Reply:
    """Apply the outcome of a DDL operation and leave the critical section."""
    args, member = request.args, request.node
    await member.catalog.change(
        participant_block.release_section(member.migrations, args["id"], args["ns"])
    )
    return {}


async def clone_database(request: Request[Member]) -> Reply:
    """Copy a database's unsharded collections to its new primary shard."""
    args = request.args
    await database_donor.clone_database(request.node.migrations, request.op, args)
    return {}


async def arrive(request: Request[Member]) -> Reply:
    """Begin, end or abort the transfer of a database that is moving to this shard."""
    args = request.args
    if args["step"] == "begin":
        await database_recipient.expect_database(request.node.migrations, args)
    elif args["step"] == "end":
        request.node.migrations.arrivals.end(args["database"], args["id"])
    else:
        request.node.migrations.arrivals.end(args["database"], args["id"])
        await database_recipient.settle_copies(request.node.migrations)
    return {}


async def take_copies(request: Request[Member]) -> Reply:
    """Apply a batch of documents of an incoming database."""
    await database_recipient.take(request.node.migrations, request.args)
    return {}


async def refresh(request: Request[Member]) -> Reply:
    """Refresh the metadata of some collections from the config server."""
    state = request.node.sharding
    for ns in request.args["namespaces"]:
        await state.refresh(ns)
    return {}


async def make_part(request: Request[Member]) -> Reply:
    """Create the local part of a sharded collection, or a collection of an incoming database."""
    args = request.args
    if "id" in args:
        await database_recipient.make_copy(request.node.migrations, args)
    else:
        await database_recipient.clear_way(request.node.migrations, args["ns"], args["uuid"])
        definition = args["uuid"], args["options"], args["indexes"]
        await definitions.make_part(request.node.migrations, args["ns"], *definition)
    return {}


async def drop_part(request: Request[Member]) -> Reply:
    """Drop the local part of a collection and its sharding metadata."""
    member, ns = request.node, request.args["ns"]
    db, name = split_namespace(ns)
    state = member.sharding
    collection = member.engine.collection(db, name)
    uuid = request.args.get("uuid")
    if collection is not None and (uuid is None or bytes(collection.uuid) == bytes(uuid)):
        # Change streams show the drop only once, from the primary shard.
        by = "" if await state.is_primary_shard(db) else "migration"
        with participant_block.without_readers(member.migrations, ns):
            await member.catalog.change(member.engine.drop_collection(collection, by))
        await member.cursors.fail(ns, dropped(collection))
    await participant_block.end_drop(member.migrations, ns)
    return {}


async def drop_database_part(request: Request[Member]) -> Reply:
    """Drop the local part of a database and its version, unless that drop has already ended."""
    member, db = request.node, request.args["database"]
    state, found = member.sharding, member.engine.collections(db)
    reply = await state.fetch_outcome(db, request.args["id"])
    if reply.get("outcome") is not None:
        raise MongoError(
            Code.CONFLICTING_OPERATION_IN_PROGRESS, f"this drop of database {db} has already ended"
        )
    section = state.sections.closed.get(db) or Section()
    section.busy += 1
    try:
        by = "" if await state.is_primary_shard(db) else "migration"
        await member.catalog.change(member.engine.drop_database(db, found, by))
        for collection in found:
            await member.cursors.fail(collection.ns, dropped(collection))
        member.profiler.forget(db)
        await state.records.write(remove=[(names.DATABASES, db)])
    finally:
        section.busy -= 1
    return {}


async def pass_time(request: Request[Member]) -> Reply:
    """Advance the log past a cluster time, for change streams that are waiting on this shard."""
    engine, time = request.node.engine, request.args["time"]
    engine.clock.observe(time)
    if engine.state.last_time <= time:
        engine.writer.append_noop()
    return {}


async def describe_part(request: Request[Member]) -> Reply:
    """Return the options, indexes and size of a collection, as needed to shard it."""
    if request.args.get("settled"):  # wait for running catalog changes
        async with request.node.engine.catalog_lock:
            pass
    collection = _collection(request, required=False)
    if collection is not None and collection.is_view:
        raise MongoError(Code.COMMAND_NOT_SUPPORTED_ON_VIEW, f"Namespace {collection.ns} is a view")
    return _described(request.node, collection)


async def describe_parts(request: Request[Member]) -> Reply:
    """Describe as many of the first `namespaces` as fit in a reply, for a consistency check."""
    member, op, size = request.node, request.op, 0
    parts: list[Document] = []
    for ns in request.args["namespaces"]:
        part = _described(member, member.collections.latest(op, *split_namespace(ns)))
        part["stranded"] = await stranded.count_stranded(member.migrations, ns, op.yield_point)
        size += len(bson_codec.encode(part))
        if parts and size > _PARTS_BYTES_MAX:
            break
        parts.append(part)
    return {"parts": parts}


def _described(member: Member, collection: Collection | None) -> Document:
    if collection is None or collection.is_view:
        return {"exists": False}
    multikey = [index.name for index in collection.indexes.values() if index.multikey]
    return {
        "exists": True,
        "uuid": collection.uuid,
        "options": collection.stored_options,
        "indexes": [index.spec for index in collection.indexes.values()],
        "multikey": multikey,
        "count": Int64(collection.count),
        "size": Int64(collection.data_size_bytes),
        "isReplaceable": definitions.is_replaceable(member.migrations, collection),
        "building": list(collection.building),
        "buildingIndexes": [index.spec for index in collection.building.values()],
    }


def _collection(request: Request[Member], *, required: bool = True) -> Collection | None:
    db, name = split_namespace(request.args["ns"])
    collection = request.node.collections.latest(request.op, db, name)
    if collection is None and required:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"Collection [{request.args['ns']}] not found.")
    return collection


def _range(args: Document) -> tuple[KeyPattern, bytes, bytes]:
    pattern = KeyPattern(args["keyPattern"])
    return pattern, pattern.bound_key(args["min"]), pattern.bound_key(args["max"])


async def auto_split(request: Request[Member]) -> Reply:
    """Return split points that divide a range into chunks of at most `bytesMax`."""
    collection = _collection(request, required=False)
    if collection is None:
        return {"splitKeys": []}
    args = request.args
    return {
        "splitKeys": await cloning.split_points(
            collection,
            *_range(args),
            bytes_max=args["bytesMax"],
            documents_max=None,
            points_max=args.get("limit"),
            pause=request.op.yield_point,
        )
    }


async def median(request: Request[Member]) -> Reply:
    """Return the median split point of a range, or None if it cannot be split."""
    collection = _collection(request)
    assert collection is not None
    pattern, low, high = _range(request.args)
    _size, count = await cloning.size_of(collection, pattern, low, high, request.op.yield_point)
    points = await cloning.split_points(
        collection,
        pattern,
        low,
        high,
        bytes_max=2**62,
        documents_max=max(1, count // 2),
        points_max=1,
        pause=request.op.yield_point,
    )
    found = [point for point in points if pattern.bound_key(point) > low]
    return {"median": found[0] if found else None}


async def split_vector(request: Request[Member]) -> Reply:
    """Propose split points that leave chunks half full, by the average size of a document."""
    args, pause = request.args, request.op.yield_point
    db, name = split_namespace(str(request.target))
    if bool(args.get("min")) != bool(args.get("max")):
        raise MongoError(Code.UNKNOWN_ERROR, "either provide both min and max or leave both empty")
    limit = to_double(args.get("maxChunkSize", 0)) * 2**20 or args.get("maxChunkSizeBytes", 0)
    if not args.get("force") and not 2**20 <= limit <= 2**30:
        raise MongoError(
            Code.INVALID_OPTIONS, "maxChunkSize must lie within the range [1MB, 1024MB]"
        )
    collection = request.node.collections.latest(request.op, db, name)
    if collection is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, "ns not found")
    pattern = KeyPattern(args["keyPattern"])
    if not any(pattern.is_supported_by(index.spec) for index in collection.indexes.values()):
        raise MongoError(Code.INDEX_NOT_FOUND, "couldn't find index over splitting key")
    low = pattern.bound_key(args.get("min") or pattern.lowest)
    high = pattern.bound_key(args.get("max") or pattern.highest)
    if args.get("force"):
        gap = (await cloning.size_of(collection, pattern, low, high, pause))[1] // 2
    elif collection.data_size_bytes < limit:
        return {"splitKeys": []}
    else:
        gap = int(limit) // (2 * (collection.data_size_bytes // collection.count))
        gap = min(gap, args.get("maxChunkObjects") or 250_000)
    points = cloning.spaced_keys(collection, pattern, low, high, gap, pause)
    return {"splitKeys": [point async for point in points][: args.get("maxSplitPoints") or None]}


async def cleanup_orphaned(request: Request[Member]) -> Reply:
    """Delete a collection's orphans without further delay, and wait for that."""
    check_collection_name(*split_namespace(str(request.target)))
    if request.node.identity.shard_name is None:
        raise MongoError(
            Code.SHARDING_STATE_NOT_INITIALIZED, "server is not part of a sharded cluster"
        )
    tasks = request.node.sharding.tasks(str(request.target))
    await delete_now(request.node.migrations, [task for task in tasks if not task.get("pending")])
    return {}


async def get_shard_version(request: Request[Member]) -> Reply:
    """Report this shard's version of a collection."""
    ns = str(request.target)
    split_namespace(ns)
    own = request.node.sharding.ownership(ns)
    placed = Timestamp(0, 0) if own is None else own.version.placed
    reply: Document = {
        "configServer": request.node.identity.config_host or "",
        "inShardedMode": own is not None,
        "mine": Timestamp(0, 0),
        "global": placed,
        "globalEpoch": NO_EPOCH if own is None else own.version.epoch,
    }
    if request.args.get("fullMetadata"):
        reply["metadata"] = {} if own is None else own.describe()
    return reply


async def sharding_state(request: Request[Member]) -> Reply:
    """Report the shard identity and the versions of the sharded collections."""
    member = request.node
    if member.identity.shard_name is None:
        return {"enabled": False}
    versions: Document = {}
    for row in member.sharding.records.all(names.COLLECTIONS):
        versions[row["_id"]] = {"placementVersion": row["version"], "timestamp": row["timestamp"]}
    return {
        "enabled": True,
        "configServer": member.identity.config_host or "",
        "shardName": member.identity.shard_name,
        **({} if member.cluster_id is None else {"clusterId": member.cluster_id}),
        "versions": versions,
    }


async def orphans(request: Request[Member]) -> Reply:
    """Report the counts and sizes of owned and orphaned documents, per collection."""
    member = request.node
    rows: list[Document] = []
    for row in member.sharding.records.all(names.COLLECTIONS):
        db, name = split_namespace(row["_id"])
        collection = member.engine.collection(db, name)
        own = member.sharding.ownership(row["_id"])
        if collection is None or own is None or row.get("unsplittable"):
            continue
        size, count = await size_of_orphans(member.migrations, collection, request.op.yield_point)
        rows.append(
            {
                "ns": row["_id"],
                "numOrphanedDocs": Int64(count),
                "numOwnedDocuments": Int64(collection.count - count),
                "ownedSizeBytes": Int64(collection.data_size_bytes - size),
                "orphanedSizeBytes": Int64(size),
            }
        )
    return {"collections": rows}


async def find_for_write(request: Request[Member]) -> Reply:
    """Find the local document that a write without a shard key would target.

    If the statement has already been executed on this shard, report that instead.
    """
    args, name = request.args, str(request.target)
    routed = request.routed
    if routed is not None and routed.attempt is not None:
        request.node.acquisitions.attempts.begin(routed.attempt)
    if request.node.writers.for_request(request).result(0) is not None:
        return {"executed": True}
    executor = request.node.statements
    collection, scope = executor.open(request, name)
    source = {**args, "q": args["filter"]}
    statement = executor.compiler(request, name).selection(collection, scope, source)
    statement.check_filter()
    await statement.wait_for_prepared()
    scope.check()
    collection = request.node.collections.get(request.op, request.db, name)
    if collection is None:
        return {}
    if collection.is_view:
        raise not_on_view(collection)
    record = await executor.selector.first_match(request, collection, statement)
    if record is None:
        return {}
    execution = request.op.execution  # the router needs its scores to compare the shards' matches
    return {"document": record.document(), "meta": execution.meta(record) if execution else {}}


COMMANDS = (
    bind("_shardsvrAutoSplit", auto_split),
    bind("_shardsvrArrive", arrive),
    bind("_shardsvrBlock", block),
    bind("_shardsvrCloneDatabase", clone_database),
    bind("_shardsvrDescribePart", describe_part),
    bind("_shardsvrDescribeParts", describe_parts),
    bind("_shardsvrDropDatabasePart", drop_database_part),
    bind("_shardsvrDropPart", drop_part),
    bind("_shardsvrFindForWrite", find_for_write),
    bind("_shardsvrHoldWrites", hold_writes),
    bind("_shardsvrMakePart", make_part),
    bind("_shardsvrMedian", median),
    bind("_shardsvrMoveRange", move_range),
    bind("_shardsvrOrphans", orphans),
    bind("_shardsvrPassTime", pass_time),
    bind("_shardsvrReceiveBatch", receive_batch),
    bind("_shardsvrReceiveEnd", receive_end),
    bind("_shardsvrReceiveStart", receive_start),
    bind("_shardsvrRefresh", refresh),
    bind("_shardsvrTakeCopies", take_copies),
    bind("_shardsvrUnblock", unblock),
    bind("cleanupOrphaned", cleanup_orphaned),
    bind("getShardVersion", get_shard_version),
    bind("shardingState", sharding_state),
    bind("splitVector", split_vector),
)
