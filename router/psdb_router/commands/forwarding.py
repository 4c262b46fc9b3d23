"""Commands that shards run: where each goes, and that it goes there again when that was stale.

`forward` is the handler of every row of `psdb_router.commands.routes`. Where one shard is
concerned, the client's bytes pass through to it and its reply comes back untouched.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.fresh import until_fresh
from psdb_router.catalog.routing_table import STALE_CODES, Target
from psdb_router.servers.requests import ARRAYS, NOT_OK, router_of
from psdb_router.transactions import moments
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.replies import read_cursor
from psdb_wire.channel import error_of
from psdb_wire.frames import BODY_AT, CHECKSUM_PRESENT, MORE_TO_COME, Message, append_fields

if TYPE_CHECKING:
    from psdb_router.commands.routes import Route
    from psdb_router.server import Router

GRACE_SECONDS: Final = 0.5
RETURNED_CODES: Final = STALE_CODES | {int(Code.COMMAND_ON_SHARDED_VIEW_NOT_SUPPORTED_ON_MONGOD)}
"""Errors of a shard that are for the router, not for the client."""
_FLAGS_AT: Final = 16


async def forward(request: Request) -> Any:
    """Run a command by its route."""
    if request.message.flags & MORE_TO_COME:
        request.message = acknowledged(request.message)
    router: Router = request.node  # type: ignore[assignment]
    route: Route = request.command  # type: ignore[assignment]
    if route.written:
        count = statements_of(route.name, request.message, request.body)
        router.operations.counters.statements[route.name] += count
    if router.sampler.analyzers:
        router.sampler.look_at(request)
    reply = await _answer(request, route)
    if type(reply) is bytes:
        router.keep_up(reply)
    return reply


async def _answer(request: Request, route: Route) -> Any:
    """Have a command answered, by its route or the route of what it turns out to stand for."""
    reply: Any = None
    try:
        if request.generic.max_time_ms and route.name != "getMore":
            reply = await _in_time(request, route)
        elif route.straight and request.op.transaction is None:
            reply = await _straight(request, route)
        if reply is None:
            reply = await _by_route(request, route)
    except MongoError as error:
        if moments.is_too_early(request, error):
            return await _answer(request, route)
        if error.code != Code.COMMAND_ON_SHARDED_VIEW_NOT_SUPPORTED_ON_MONGOD:
            raise
        from psdb_router.catalog import views

        inner = views.pipeline_for(request, error)
        return views.answer_of(request, await _answer(inner, inner.command))  # type: ignore[arg-type]
    return reply


def statements_of(kind: str, message: Message, body: Document) -> int:
    """Return how many statements an insert, update or delete brings."""
    if message.sequences:
        return len(message.sequences[0][1])
    statements = body.get(ARRAYS[kind])
    return len(statements) if type(statements) is list else 1


def acknowledged(message: Message) -> Message:
    """Return a write without acknowledgement as one with: what a shard says of it is needed."""
    raw = append_fields(message.raw, b"")  # without the checksum, which covers the flags
    flags = raw[_FLAGS_AT] & ~MORE_TO_COME
    raw = raw[:_FLAGS_AT] + bytes((flags,)) + raw[_FLAGS_AT + 1 :]
    return replace(message, raw=raw, flags=message.flags & ~(MORE_TO_COME | CHECKSUM_PRESENT))


async def _in_time(request: Request, route: Route) -> Any:
    """Run a command that has a time limit.

    A server that answers keeps to it by itself; here it is kept for those that do not answer.
    """
    try:
        async with asyncio.timeout(request.generic.max_time_ms / 1000 + GRACE_SECONDS):
            return await _by_route(request, route)
    except TimeoutError:
        raise MongoError(Code.MAX_TIME_MS_EXPIRED, "operation exceeded time limit") from None


async def _straight(request: Request, route: Route) -> Any:
    """Send a command where its unsharded collection is known to be.

    None when that is not known, or not so any more: the long way has to be taken. Most commands
    come here: a turn less on their way is worth the lines.
    """
    router: Router = request.node  # type: ignore[assignment]
    message = request.message
    target = router.routing.known(request.db, request.target)
    if type(target) is not Target:
        return None
    message.routed = target.routed
    reply = await target.channel.forward(request.connection, message)
    assert reply is not None, "the command wants a reply"
    if reply[25:37] != NOT_OK:
        if route.opens_cursor and request.body.get("singleBatch") is not True:
            cursor = read_cursor(reply[BODY_AT:])
            if cursor is not None and cursor[0]:
                router.owners.remember(cursor[0], target.channel, request.generic.lsid)
        elif route.written and b"\x04writeErrors\x00" in reply:
            from psdb_router.writes.write_routes import resumed

            return await resumed(request, reply)
        return reply
    error = error_of(bson_codec.decode(reply[BODY_AT:]))
    if error.code not in RETURNED_CODES:
        return reply
    if not router.routing.learn(error, f"{request.db}.{request.target}"):
        raise error
    return None


async def _by_route(request: Request, route: Route) -> Any:
    """Run a command by its route; again when a shard says that the routing is stale."""
    router = router_of(request)
    name = request.target if type(request.target) is str and not route.whole else ""

    async def once() -> Any:
        reply: Any = NotImplemented
        if route.by is not None:
            reply = await route.by(request)
        if reply is NotImplemented:
            reply = await _by_target(request, route, name)
        if type(reply) is bytes and reply[25:37] == NOT_OK:
            error = error_of(bson_codec.decode(reply[BODY_AT:]))
            if error.code in RETURNED_CODES:
                raise error
        return reply

    return await until_fresh(router.routing, f"{request.db}.{name}", once)


async def _by_target(request: Request, route: Route, name: str) -> Any:
    """Send a command to the shard of its collection, or run it on those of a sharded one."""
    router = router_of(request)
    target = router.routing.known(request.db, name)
    if target is None:
        target = await router.routing.find(request.db, name, create=route.creates)
    if route.defines and isinstance(target, Target):
        target = target.moved or target
    if isinstance(target, ChunkMap):
        if route.sharded is not None:
            if "defaultCollation" in target.row and "collation" not in request.body:
                body = {**request.body, "collation": target.row["defaultCollation"]}
                request = replace(request, body=body)
            return await route.sharded(request, target)
        target = await router.routing.primary_target(request.db, create=False)
    try:
        return await router.forward(
            request, target.channel, target.routed, opens_cursor=route.opens_cursor
        )
    finally:
        if route.drops:
            router.routing.forget_dropped(f"{request.db}.{name}")
