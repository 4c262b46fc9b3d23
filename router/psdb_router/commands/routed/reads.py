"""`find`, `count` and `distinct` on sharded collections."""

from __future__ import annotations

from functools import partial
from typing import Any

from msgspec.structs import replace

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import FIRST_BATCH_COUNT
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.targeting import shards_for
from psdb_router.commands.routed.catalog import rewritten
from psdb_router.passthrough import Passthrough
from psdb_router.reads.batches import first_batch, snapshot_time
from psdb_router.reads.find_split import split_find
from psdb_router.reads.merged_cursors import MergedSource, open_shard_cursors
from psdb_router.server import Router
from psdb_server.arguments.numbers import count_limit, shortest, sum_of, with_whole
from psdb_server.dispatch.command import Request
from psdb_server.sessions.transactions import not_supported


async def find(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Forward a `find` that targets one shard; otherwise open a merged cursor."""
    router, body = request.node, with_whole(request.body, "skip", "limit", "batchSize")
    shards = shards_for(router.contexts.of(request), chunk_map, body.get("filter", {}), body)
    is_partial = body.get("allowPartialResults") is True
    if (len(shards) == 1 and not is_partial) or not _well_formed(body):
        return await router.forwarder.forward_to(request, shards[0], chunk_map, opens_cursor=True)
    if body.get("tailable"):
        raise MongoError(Code.BAD_VALUE, "tailable cursor requested on a sharded collection")
    if len(shards) > 1:
        _check_window(body.get("skip", 0), body.get("limit", 0))
    passthrough = Passthrough.of(replace(request, body=body))
    key, shape, command = split_find(chunk_map, passthrough)
    streams, missing = await open_shard_cursors(
        passthrough,
        request.db,
        command,
        await router.routing.endpoints(chunk_map, shards),
        allows_partial=is_partial,
    )
    source = MergedSource(
        streams,
        key=key,
        skip=int(body.get("skip", 0)),
        limit=int(body.get("limit", 0)),
        shape=shape,
        allows_partial=is_partial,
    )
    source.missing = missing
    if missing and request.op.deadline is not None:
        # Unreachable shards used up the time limit; extend it to return the partial results.
        request.op.deadline += request.generic.max_time_ms / 1000
    size = body.get("batchSize", FIRST_BATCH_COUNT)
    return await first_batch(
        request,
        source,
        f"{request.db}.{request.target}",
        int(size),
        single=bool(body.get("singleBatch")),
        interrupt=source.close,
    )


def _check_window(skip: int, limit: int) -> None:
    """Raise Overflow (15), as mongos does, if the limit of each shard would exceed 64 bits."""
    if sum_of(skip, limit) != skip + limit:
        raise MongoError(
            Code.OVERFLOW, f"the sum of skip {skip} and limit {limit} exceeds a 64-bit integer"
        )


def _well_formed(body: Document) -> bool:
    """Return whether the fields that the router uses are valid; a shard reports errors."""
    amounts = body.get("skip", 0), body.get("limit", 0), body.get("batchSize", 0)
    specs = body.get("filter", {}), body.get("sort", {}), body.get("projection", {})
    return (
        set(map(type, amounts)) == {int} and min(amounts) >= 0 and set(map(type, specs)) == {dict}
    )


async def count_unsharded(request: Request[Router]) -> Any:
    """Count on the shard of an unsharded collection, and name that shard."""
    return await rewritten(request, partial(_with_shard, request.body))


def _with_shard(body: Document, shard: str, reply: Document) -> Document:
    """Add `shards`, in which a shard's count includes the documents that `skip` has discarded."""
    skipped = int(with_whole(body, "skip").get("skip") or 0) if reply["n"] else 0
    return reply | {"shards": {shard: shortest(reply["n"] + skipped)}}


async def count(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Sum the shards' counts, then apply `skip` and `limit`."""
    router, body = request.node, with_whole(request.body, "skip")
    shards = shards_for(router.contexts.of(request), chunk_map, body.get("query", {}), body)
    if not _countable(body):
        return await router.forwarder.forward_to(request, shards[0], chunk_map)
    limit, skip = count_limit(body), int(body.get("skip", 0))
    passthrough = Passthrough.of(request)
    command = passthrough.command_fields("skip", "limit") | passthrough.for_read()
    if limit:
        _check_window(skip, limit)
        command["limit"] = sum_of(limit, skip)
    parts = await _on_each(passthrough, request, command, chunk_map, shards)
    counts = {shard: part["n"] for shard, part in zip(shards, parts, strict=True)}
    total = max(0, sum(counts.values()) - skip)
    return {"n": shortest(min(total, limit) if limit else total), "shards": counts}


def _countable(body: Document) -> bool:
    """Return whether the fields that the router uses are valid; a shard reports errors."""
    skip = body.get("skip", 0)
    return type(body.get("query", {})) is dict and type(skip) is int and skip >= 0


async def _on_each(
    passthrough: Passthrough,
    request: Request[Router],
    command: Document,
    chunk_map: ChunkMap,
    shards: list[str],
) -> list[Document]:
    targets = await request.node.routing.endpoints(chunk_map, shards)
    return await passthrough.run_on_each(targets, request.db, command)


async def distinct(request: Request[Router], chunk_map: ChunkMap) -> Any:
    """Return the union of the shards' distinct values."""
    router, body = request.node, request.body
    shards = shards_for(router.contexts.of(request), chunk_map, body.get("query", {}), body)
    in_transaction = request.generic.autocommit is not None
    if len(shards) == 1 and not in_transaction:
        return await router.forwarder.forward_to(request, shards[0], chunk_map)
    passthrough = Passthrough.of(request)
    command = passthrough.command_fields() | passthrough.for_read()
    if in_transaction:
        # MongoDB's shards reject the command, so they join the transaction or report its abort.
        command["query"] = {"$alwaysFalse": 1}
        await _on_each(passthrough, request, command, chunk_map, shards)
        raise not_supported(
            "Cannot run 'distinct' on a sharded collection in a multi-document transaction. Please "
            "see http://dochub.mongodb.org/core/transaction-distinct for a recommended alternative."
        )
    parts = await _on_each(passthrough, request, command, chunk_map, shards)
    context = passthrough.query.compiling(body.get("collation"))
    values: dict[bytes, Any] = {}
    for part in parts:
        for value in part["values"]:
            values.setdefault(order.key(value, context.collation), value)
    reply: Document = {"values": [values[key] for key in sorted(values)]}
    at = snapshot_time(request.op)
    return reply if at is None else {**reply, "atClusterTime": at}
