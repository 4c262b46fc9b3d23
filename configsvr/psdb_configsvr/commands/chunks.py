"""Commands that move, split and merge chunks."""

from __future__ import annotations

from bson.timestamp import Timestamp

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog import chunks
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.migration.coordinator import CHUNKS_MAX, chunk_by, merge_runs, move, open_ended
from psdb_configsvr.shards.participants import command_on, shard_row
from psdb_query.describe import text_of
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.commands.coordinated import detached


async def move_chunk(request: Request[ConfigMember]) -> Reply:
    """Move the chunk selected by `find` or `bounds`."""
    cluster, args = request.node.cluster, request.args
    ns, began = str(request.target), request.node.cluster.store.world.clock.monotonic()
    split_namespace(ns)
    chunk_map = chunks.map_of(cluster.store, ns)
    recipient = shard_row(cluster.store, args["to"])["_id"]
    chunk = chunk_by(chunk_map, args)
    size = args.get("maxChunkSizeBytes") or 2 * chunks.chunk_bytes(cluster.store, chunk_map.row)
    await _move(request, chunk_map, chunk, recipient, size)
    return {"millis": int((cluster.store.world.clock.monotonic() - began) * 1000)}


async def _move(
    request: Request[ConfigMember],
    chunk_map: chunks.ChunkMap,
    chunk: Document,
    recipient: str,
    size: int,
) -> None:
    cluster, args = request.node.cluster, request.args
    bounds = {"min": chunk["min"], "max": chunk["max"]}
    await move(
        cluster,
        chunk_map.ns,
        bounds,
        recipient,
        force_jumbo=bool(args.get("forceJumbo", False)),
        wait_for_delete=bool(args.get("waitForDelete", args.get("_waitForDelete", False))),
        bytes_max=size,
    )


async def move_range(request: Request[ConfigMember]) -> Reply:
    """Move the range from `min` to `max`. One of the two may be omitted."""
    cluster, args = request.node.cluster, request.args
    ns = str(request.target)
    split_namespace(ns)
    chunk_map = chunks.map_of(cluster.store, ns)
    recipient = shard_row(cluster.store, args["toShard"])["_id"]
    low, high = args.get("min"), args.get("max")
    if low is None and high is None:
        raise MongoError(Code.INVALID_OPTIONS, "Must specify at least one of min and max")
    _check_bounds(chunk_map, low, high)
    size = chunks.chunk_bytes(cluster.store, chunk_map.row)
    if low is not None:
        chunk = chunk_map.at(low)
    else:
        assert high is not None
        chunk = chunk_map.below(high)
    if low is None or high is None:
        low, high = await open_ended(cluster, chunk_map, chunk, low, high, size)
    if chunk_map.key(low) >= chunk_map.key(high):
        raise MongoError(Code.INVALID_OPTIONS, "min must be below max")
    part = {**chunk, "min": low, "max": high}
    if chunk_map.key(chunk["max"]) < chunk_map.key(high) or chunk_map.key(low) < chunk_map.key(
        chunk["min"]
    ):
        raise MongoError(Code.BAD_VALUE, "the range must lie within one chunk")
    await _move(request, chunk_map, part, recipient, 2 * size)
    return {}


def _check_bounds(chunk_map: chunks.ChunkMap, low: Document | None, high: Document | None) -> None:
    key = chunk_map.row["key"]
    for name, bound in (("min", low), ("max", high)):
        if bound is not None and list(bound) != list(key):
            raise MongoError(
                Code.INVALID_OPTIONS,
                f"The '{name}' bound {text_of(bound)} is not valid for shard key pattern "
                f"{text_of(key)}",
            )


async def split_chunk(request: Request[ConfigMember]) -> Reply:
    """Split a chunk at `middle`, or at the median of the chunk selected by `find` or `bounds`."""
    cluster, args = request.node.cluster, request.args
    ns = str(request.target)
    split_namespace(ns)
    given = [name for name in ("find", "middle", "bounds") if name in args]
    if len(given) != 1:
        raise MongoError(
            Code.INVALID_OPTIONS, "need to specify exactly one of find, bounds, and middle"
        )
    chunk_map = chunks.map_of(cluster.store, ns)
    point = args.get("middle")
    if point is not None:
        chunk = chunk_map.at(point)
        if chunk_map.key(point) in (chunk_map.key(chunk["min"]), chunk_map.key(chunk["max"])):
            return {}  # the chunks already end there
    else:
        chunk = chunk_by(chunk_map, args)
        reply = await command_on(
            cluster,
            chunk["shard"],
            {
                "_shardsvrMedian": 1,
                "ns": ns,
                "keyPattern": chunk_map.row["key"],
                "min": chunk["min"],
                "max": chunk["max"],
            },
        )
        point = reply["median"]
        if point is None:
            raise MongoError(Code.OPERATION_FAILED, "cannot find median in chunk, possibly empty")
    async with cluster.coordinators.lock(ns):
        await cluster.store.ready("chunks")
        chunk_map = chunks.map_of(cluster.store, ns)
        chunk = chunk_map.at(point)
        if chunk_map.key(chunk["min"]) != chunk_map.key(point):
            chunks.split(cluster.store, chunk_map, chunk, [point])
    await cluster.store.note(
        "split",
        ns,
        {
            "before": {"min": chunk["min"], "max": chunk["max"]},
            "left": {"min": chunk["min"], "max": point},
            "right": {"min": point, "max": chunk["max"]},
        },
    )
    return {}


async def merge_chunks(request: Request[ConfigMember]) -> Reply:
    """Merge the adjacent chunks between two bounds, which must all be on one shard."""
    cluster, args = request.node.cluster, request.args
    ns = str(request.target)
    split_namespace(ns)
    bounds = args["bounds"]
    if len(bounds) != 2 or any(type(bound) is not dict for bound in bounds):
        raise MongoError(Code.BAD_VALUE, "Invalid bounds: two documents are needed")
    if order.compare(*bounds) >= 0:
        low, high = map(text_of, bounds)
        raise MongoError(Code.BAD_VALUE, f"min: {low} should be less than max: {high}")
    async with cluster.coordinators.lock(ns):
        await cluster.store.ready("chunks")
        chunk_map = chunks.map_of(cluster.store, ns)
        shown = f"[{text_of(bounds[0])}, {text_of(bounds[1])})"
        _check_bounds(chunk_map, *bounds)
        parts = chunk_map.between(bounds[0], bounds[1])
        is_filled = bool(parts) and [parts[0]["min"], parts[-1]["max"]] == bounds
        if not is_filled or len({part["shard"] for part in parts}) > 1:
            raise MongoError(
                Code.STALE_CONFIG,
                f"Shard does not contain a sequence of chunks that exactly fills the range {shown}",
            )
        if len(parts) > 1:
            chunks.merge(cluster.store, chunk_map, parts)
    await cluster.store.note("merge", ns, {"merged": parts})
    return {}


async def merge_all(request: Request[ConfigMember]) -> Reply:
    """Merge all mergeable chunks of a collection on one shard."""
    cluster, ns = request.node.cluster, str(request.target)
    shard = shard_row(cluster.store, request.args["shard"])["_id"]
    most = request.args.get("maxNumberOfChunksToMerge", CHUNKS_MAX)
    async with cluster.coordinators.lock(ns):
        await cluster.store.ready("chunks")
        count = merge_runs(cluster, ns, shard, most)
    if count:
        await cluster.store.note("autoMerge", ns, {"shard": shard, "merged": count})
    return {}


async def clear_jumbo(request: Request[ConfigMember]) -> Reply:
    cluster, ns = request.node.cluster, str(request.target)
    async with cluster.coordinators.lock(ns):
        await cluster.store.ready("chunks")
        chunk_map = chunks.map_of(cluster.store, ns)
        chunk = chunk_by(chunk_map, request.args)
        if chunk.get("jumbo"):
            version = Timestamp(chunk_map.version.time + 1, 0)
            rest = {name: value for name, value in chunk.items() if name != "jumbo"}
            cluster.store.write([("chunks", {**rest, "lastmod": version})])
    return {}


COMMANDS = (
    bind("clearJumboFlag", clear_jumbo),
    bind("mergeAllChunksOnShard", merge_all),
    bind("mergeChunks", merge_chunks),
    bind("moveChunk", detached(move_chunk)),
    bind("moveRange", detached(move_range)),
    bind("split", split_chunk),
)
