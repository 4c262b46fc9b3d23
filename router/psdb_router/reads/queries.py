"""Reads of sharded collections: find, count, distinct, getMore on merged cursors."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from bson.int64 import Int64
from bson.timestamp import Timestamp
from msgspec.structs import replace

from psdb_base import order
from psdb_base.errors import Code, MongoError
from psdb_base.limits import FIRST_BATCH_COUNT
from psdb_base.shard_versions import Routed
from psdb_base.values import Document
from psdb_query.context import CompileContext, Env, make_env
from psdb_query.query_shapes import WHOLE_SHAPE, hash_of, shape_of_command
from psdb_query.stages.meta import META, SCORE_FIELD, asks_for_score
from psdb_router.catalog import targeting
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.reads.merged_cursors import Key, MergedSource, open_streams
from psdb_router.servers.passthrough import Passthrough
from psdb_router.servers.requests import router_of
from psdb_router.servers.shards import Shard
from psdb_server.arguments.numbers import at_least, count_limit, sum_of, with_whole
from psdb_server.auth.ownership import roles_of
from psdb_server.dispatch import replies
from psdb_server.dispatch.command import RawReply, Request
from psdb_server.dispatch.operations import Operation
from psdb_server.sessions.cursors import Cursor, Source

if TYPE_CHECKING:
    from psdb_query.filters.filter import Near
    from psdb_router.server import Router


def context_of(
    router: Router, body: Document, op: Operation | None = None
) -> tuple[CompileContext, Env]:
    """Make compile context and environment of a command from its collation and `let`."""
    from psdb_query.collation.spec import Collation

    collation, let = body.get("collation"), body.get("let")
    context = CompileContext(
        collation=Collation.parse(collation) if collation else None,
        variables=frozenset(let or ()),
        random=router.world.random.random,
        api_strict=bool(body.get("apiStrict", False)),
        javascript=router.scripts(),
    )
    env = make_env(*router.moment(op), user_roles=roles_of(op))
    if let:
        from psdb_query.expressions.variables import evaluate_let

        env.update(evaluate_let(let, context, env))
    return context, env


def shards_for(router: Router, found: ChunkMap, spec: Any, body: Document) -> list[str]:
    """Return the shards that may hold documents of a filter, at least one."""
    if len(found.owners) == 1:
        return found.owners
    if type(spec) is not dict:
        return found.owners[:1]  # which refuses it
    key = targeting.exact_key(found.pattern, spec, body.get("collation"))
    if key is not None:
        return [found.shard_of(key)]
    context, env = context_of(router, body)
    ranges = targeting.key_ranges(found.pattern, spec, context, env)
    return found.shards_of(ranges) or found.owners[:1]


async def targets_for(
    router: Router, found: ChunkMap, shards: list[str]
) -> list[tuple[Shard, Routed | None]]:
    """Return ways to shards, with what requests to them rely on."""
    return [(await router.routing.shard(name), found.routed(name)) for name in shards]


async def find(request: Request, found: ChunkMap) -> Any:
    """Run a find: on one shard as it came, on several with one cursor over all."""
    router, body = router_of(request), with_whole(request.body, "skip", "limit", "batchSize")
    shards = shards_for(router, found, body.get("filter", {}), body)
    partial = body.get("allowPartialResults") is True
    if (len(shards) == 1 and not partial) or not _well_formed(body):
        return await router.forward_to(request, shards[0], found, opens_cursor=True)
    if body.get("tailable"):
        raise MongoError(Code.BAD_VALUE, "tailable cursor requested on a sharded collection")
    passthrough = Passthrough.of(replace(request, body=body))
    key, shape, command = _split_find(router, passthrough)
    streams, missing = await open_streams(
        passthrough, request.db, command, await targets_for(router, found, shards), partial=partial
    )
    source = MergedSource(
        streams,
        key=key,
        skip=int(body.get("skip", 0)),
        limit=int(body.get("limit", 0)),
        shape=shape,
        partial=partial,
    )
    source.missing = missing
    if missing and request.op.deadline is not None:
        # Shards that are away have taken all the time there was: the others' part is there.
        request.op.deadline += request.generic.max_time_ms / 1000
    size = body.get("batchSize", FIRST_BATCH_COUNT)
    return await first_batch(
        request,
        source,
        found.ns,
        int(size),
        single=bool(body.get("singleBatch")),
        interrupt=source.close,
    )


def _well_formed(body: Document) -> bool:
    """Tell whether the fields that the router reads are of their types; a shard refuses others."""
    for name in ("skip", "limit", "batchSize"):
        if type(body.get(name, 0)) is not int or body.get(name, 0) < 0:
            return False
    return all(type(body.get(name, {})) is dict for name in ("filter", "sort", "projection"))


def _split_find(router: Router, passthrough: Passthrough) -> tuple[Key | None, Any, Document]:
    """Return the merge's key, the final projection, and the command for each shard."""
    body = passthrough.body
    context, env = context_of(router, body)
    command = passthrough.own_fields("skip", "limit", "singleBatch") | passthrough.reading()
    command[WHOLE_SHAPE] = hash_of(shape_of_command(body, body["$db"]))
    limit, skip = int(body.get("limit", 0)), int(body.get("skip", 0))
    if limit:
        command["limit"] = sum_of(limit, skip)
        if "batchSize" not in command:
            command["batchSize"] = min(limit + skip, FIRST_BATCH_COUNT) + 1
    elif skip and "batchSize" in command:
        command["batchSize"] = sum_of(command["batchSize"], skip)
    key, shape, near = None, None, None
    sort = body.get("sort")
    if sort and "$natural" not in sort:
        from psdb_query.sorting import compile_sort

        sorter = compile_sort(sort, context)
        key = lambda document: sorter.key(document, _scored(document, env))  # noqa: E731
    elif not sort:
        key = _near_key(body.get("filter", {}), context)
    if key is not None and body.get("projection"):
        from psdb_query.filters import compile_filter
        from psdb_query.projection import compile_projection

        del command["projection"]  # it may take away what the order rests on
        chosen = compile_filter(body.get("filter", {}), context)
        projection = compile_projection(body["projection"], context, chosen)
        if {"geoNearDistance", "geoNearPoint"} & projection.needs_meta:
            near = chosen.near
        shape = lambda document: projection.apply(  # noqa: E731
            _without_score(document), _scored(document, env, near)
        )
    if key is not None and asks_for_score((sort, body.get("projection"))):
        # The shards know the scores: they come along as a field that nobody sees.
        command["projection"] = {SCORE_FIELD: {"$meta": "textScore"}}
        shape = shape or _without_score
    return key, shape, command


def _scored(document: Document, env: Env, near: Near | None = None) -> Env:
    """Return an environment with a shard's score of a document, or its distance from a point."""
    if near is not None:
        return {**env, META: near.meta(document)}
    if SCORE_FIELD not in document:
        return env
    return {**env, META: {"textScore": document[SCORE_FIELD]}}


def _without_score(document: Document) -> Document:
    if SCORE_FIELD not in document:
        return document
    return {name: value for name, value in document.items() if name != SCORE_FIELD}


def _near_key(spec: Document, context: CompileContext) -> Key | None:
    """Return the distance of a `$near`, by which its documents are merged."""
    if not any("near" in str(value) for value in spec.values()):
        return None
    from psdb_query.filters import compile_filter

    near = compile_filter(spec, context).near
    if near is None:
        return None
    return lambda document: near.distance(document) or 0.0


async def first_batch(
    request: Request,
    source: Any,
    ns: str,
    size: int,
    *,
    single: bool = False,
    interrupt: Callable[[], Awaitable[None]] | None = None,
) -> RawReply:
    """Answer with a source's first batch; leave a cursor for the rest.

    `interrupt` ends what a fetch from the source waits for, when the cursor is killed.
    """
    router, op = router_of(request), request.op
    cursor = Cursor(0, ns, source, op.lsid)
    try:
        batch = await cursor.batch(op, size) if size else []
    except BaseException:
        await source.close()
        raise
    cursor_id = 0
    if single or (size and cursor.exhausted):
        await source.close()
    else:
        opened = router.cursors.register(ns, source, op.lsid)
        opened.pending, opened.returned = cursor.pending, cursor.returned
        opened.command = request.body
        opened.snapshot = op.snapshot
        opened.interrupt = interrupt
        opened.no_timeout = bool(request.body.get("noCursorTimeout", False))
        opened.seconds_left = op.remaining_seconds()
        cursor_id = opened.id
    return RawReply(
        replies.cursor_elements(
            cursor_id, ns, batch, b"firstBatch", partial=_is_partial(source), at=_time_of(op)
        )
    )


def _time_of(op: Operation) -> Timestamp | None:
    """Return the moment that a snapshot read tells."""
    return None if op.snapshot is None else op.snapshot.time


def _is_partial(source: Source) -> bool:
    """Tell whether a cursor has left out shards that could not be reached."""
    return isinstance(source, MergedSource) and source.missing


async def get_more(request: Request) -> RawReply:
    """Return the next batch of a merged cursor."""
    router, body, op = router_of(request), request.body, request.op
    op.ns = ns = f"{request.db}.{body.get('collection')}"
    size = at_least(0, body.get("batchSize") or 0, "getMore.batchSize")
    cursor = router.cursors.checkout(int(body["getMore"]), ns, op.lsid, op)
    op.snapshot = cursor.snapshot
    try:
        if body.get("maxTimeMS"):
            raise MongoError(
                Code.BAD_VALUE, "cannot set maxTimeMS on getMore command for a non-awaitData cursor"
            )
        if cursor.seconds_left is not None:
            op.deadline = op.started + cursor.seconds_left
        batch = await cursor.batch(op, int(size))
        op.check()
        cursor.seconds_left = op.remaining_seconds()
    except BaseException:
        await router.cursors.end(cursor)
        raise
    router.cursors.checkin(cursor)
    cursor_id = cursor.id
    if cursor.exhausted:
        await router.cursors.end(cursor)
        cursor_id = 0
    return RawReply(
        replies.cursor_elements(
            cursor_id, ns, batch, b"nextBatch", partial=_is_partial(cursor.source), at=_time_of(op)
        )
    )


async def count(request: Request, found: ChunkMap) -> Any:
    """Sum the counts of the shards."""
    router, body = router_of(request), with_whole(request.body, "skip")
    shards = shards_for(router, found, body.get("query", {}), body)
    if len(shards) == 1 or not _countable(body):
        return await router.forward_to(request, shards[0], found)
    limit, skip = count_limit(body), int(body.get("skip", 0))
    passthrough = Passthrough.of(request)
    command = passthrough.own_fields("skip", "limit") | passthrough.reading()
    if limit:
        command["limit"] = sum_of(limit, skip)
    parts = await _on_each(passthrough, request, command, found, shards)
    total = max(0, sum(int(part["n"]) for part in parts) - skip)
    if limit:
        total = min(total, limit)
    return {"n": total if total < 2**31 else Int64(total)}


def _countable(body: Document) -> bool:
    """Tell whether the fields that the router reads are of their types; a shard refuses others."""
    skip = body.get("skip", 0)
    return type(body.get("query", {})) is dict and type(skip) is int and skip >= 0


async def _on_each(
    passthrough: Passthrough,
    request: Request,
    command: Document,
    found: ChunkMap,
    shards: list[str],
) -> list[Document]:
    targets = await targets_for(router_of(request), found, shards)
    return await asyncio.gather(
        *(passthrough.run(channel, request.db, command, routed) for channel, routed in targets)
    )


async def distinct(request: Request, found: ChunkMap) -> Any:
    """Unite the values of the shards."""
    router, body = router_of(request), request.body
    shards = shards_for(router, found, body.get("query", {}), body)
    if len(shards) == 1:
        return await router.forward_to(request, shards[0], found)
    passthrough = Passthrough.of(request)
    command = passthrough.own_fields() | passthrough.reading()
    parts = await _on_each(passthrough, request, command, found, shards)
    context, _env = context_of(router, body)
    values: dict[bytes, Any] = {}
    for part in parts:
        for value in part["values"]:
            values.setdefault(order.key(value, context.collation), value)
    reply: Document = {"values": [values[key] for key in sorted(values)]}
    at = _time_of(request.op)
    return reply if at is None else {**reply, "atClusterTime": at}
