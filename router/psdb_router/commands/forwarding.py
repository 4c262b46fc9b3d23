"""The forwarding function, through which every routed command passes.

`forward` is the handler of every `Route` in `psdb_router.commands.routes`. It looks up the
placement of the collection, sends the command, and repeats both if a shard finds the placement
stale. If one shard can run the command, the client's bytes and the shard's reply pass through
undecoded. A request template only spares a repeated request its parsing, so privileges, time
limits, error labels and retries are those of the first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import cached_property, partial
from typing import Any, Final

from msgspec.structs import asdict, replace

from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_router import snapshot_reads
from psdb_router.catalog.attempts import has_past_placement, note_confirmed
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import REROUTE_CODES, ShardTarget
from psdb_router.catalog.stale_retry import retry_on_stale
from psdb_router.commands.routed import views
from psdb_router.commands.routed.writes import (
    attempted_count,
    fails_statements,
    has_unfinished,
    interrupted_reply,
    retry_rejected_statements,
    statement_count,
)
from psdb_router.server import Router
from psdb_router.transactions.sessions import with_body
from psdb_router.writes.statements import Result
from psdb_server.arguments.namespaces import BUCKETS, series_name
from psdb_server.auth.targets import means_series, placed_as
from psdb_server.declarations.table import DECLARATIONS
from psdb_server.dispatch.command import Command, Handler, Request
from psdb_server.dispatch.error_labels import SNAPSHOT_CODES, STALE_CODES, after_effect
from psdb_server.peers.messages import NOT_OK, STATEMENT_FIELDS
from psdb_wire.channel import error_of
from psdb_wire.frames import BODY_AT, CHECKSUM_PRESENT, MORE_TO_COME, Message, append_fields

_FLAGS_AT: Final = 16

type CustomHandler = Callable[[Request[Router]], Awaitable[Any]]
type ShardedHandler = Callable[[Request[Router], ChunkMap], Awaitable[Any]]


async def forward(request: Request[Router]) -> Any:
    """Run a command according to its route."""
    if request.message.flags & MORE_TO_COME:
        request.message = acknowledged(request.message)
    router = request.node
    route: Route = request.command  # type: ignore[assignment]
    count = statement_count(request) if route.batch_write else 0
    if count:  # the reply shows how many more of the statements were attempted
        router.operations.counters.attempted(route.name)
    if router.sampler.analyzers:
        router.sampler.sample(request)
    try:
        reply = await _answer(request, route)
    except (MongoError, asyncio.CancelledError) as stopped:
        if not route.batch_write or not fails_statements(request, stopped):
            raise
        reply = interrupted_reply(request, Result(), stopped)
    if type(reply) is bytes and reply[25:37] == NOT_OK:  # the dispatcher relays it unread
        router.operations.counters.failed[route.name] += 1
    if count > 1:
        router.operations.counters.attempted(route.name, attempted_count(request, reply) - 1)
    if request.op.deadline is not None and route.opens_cursor and type(reply) is bytes:
        router.owners.limit(reply, request)
    return reply


class Route(Command, frozen=True, kw_only=True):
    """A command table row for a command that shards run.

    Attributes:
        custom: A handler that runs first; it returns NotImplemented to fall back to forwarding.
        sharded: The handler for a sharded collection; if None, the command fails on one.
        collated: Whether `sharded` receives the collection's default collation in the command.
        creates: Whether the command creates a missing database.
        opens_cursor: Whether the reply may open a cursor that the router must register.
        database_level: Whether the command addresses a database or server, not a collection.
        alters_metadata: Whether it changes options or indexes. The primary shard keeps those even
            for a collection that has been moved.
        drops: Whether the collection's cached placement is obsolete afterward.
    """

    run: Handler | None = forward
    forwarded: bool = True
    custom: CustomHandler | None = None
    sharded: ShardedHandler | None = None
    collated: bool = False
    creates: bool = False
    opens_cursor: bool = False
    database_level: bool = False
    alters_metadata: bool = False
    drops: bool = False

    @cached_property
    def batch_write(self) -> bool:
        """Whether it is an insert, update or delete, whose statements are retried singly."""
        return self.name in STATEMENT_FIELDS


def route_for(name: str, **routing: Any) -> Route:
    """Return the table entry that forwards a declared command."""
    return Route(**asdict(DECLARATIONS[name]), **routing)


async def _answer(request: Request[Router], route: Route, number: int = 1) -> Any:
    """Run a command; if it reads a view on sharded collections, run the equivalent pipeline."""
    name = request.target if type(request.target) is str and not route.database_level else ""
    if name.startswith(BUCKETS):
        if means_series(request):
            name = await _resolve_buckets(request, name)
        name = placed_as(route, name)
    router, attempt = request.node, partial(_attempt, request, route, name)
    try:
        try:
            at = snapshot_reads.fixed_time(request)
            reply = await retry_on_stale(router.routing, f"{request.db}.{name}", attempt, at)
        except MongoError as error:
            if error.code != Code.COMMAND_ON_SHARDED_VIEW_NOT_SUPPORTED_ON_MONGOD:
                raise
            # The pipeline has a fixed read time, so only the client's request is retried.
            inner: Any = views.pipeline_for(request, error)
            reply = await _answer(inner, inner.command, snapshot_reads.ATTEMPTS_MAX)
            return views.answer_of(request, reply)
    except MongoError as error:
        if number == snapshot_reads.ATTEMPTS_MAX or not snapshot_reads.may_retry(request, error):
            raise
    else:
        if request.op.targeted and (placement := router.routing.known(request.db, name)):
            router.targeting.count(route.name, placement, len(request.op.targeted))
        return reply
    await asyncio.sleep(0.002 * (number - 1))
    return await _answer(request, route, number + 1)


async def _resolve_buckets(request: Request[Router], name: str) -> str:
    """Redirect a request to the time series itself, unless it only reads the primary shard."""
    routing, series, writes = request.node.routing, series_name(name), request.command.writes
    # No version check would keep a write from an ordinary collection that has replaced the series.
    placement = await (routing.find_latest if writes else routing.find)(request.db, series)
    is_series = isinstance(placement, ChunkMap) and "timeseriesFields" in placement.row
    if isinstance(placement, ShardTarget) and (writes or placement.moved is not None):
        listing = {"listCollections": 1, "filter": {"name": series, "type": "timeseries"}}
        reply = await placement.channel.command(request.db, listing)
        is_series = bool(reply["cursor"]["firstBatch"])
    if not is_series:
        return name
    request.target, request.body = series, request.body | {request.command.name: series}
    request.message = with_body(request.message, request.body)
    return series


async def _attempt(request: Request[Router], route: Route, name: str) -> Any:
    """Run a command on the current placement of its collection. Raises if that is stale."""
    if route.uses_cursor:  # it continues under the placement at which the cursor was opened
        note_confirmed()
    try:
        return await _route(request, route, name)
    except MongoError as error:
        if error.code in STALE_CODES and (request.op.has_effect or route.uses_cursor):
            raise after_effect(error) from error
        raise


async def _route(request: Request[Router], route: Route, name: str) -> Any:
    routing, request.op.targeted = request.node.routing, frozenset()
    reply = NotImplemented if route.custom is None else await route.custom(request)
    if reply is NotImplemented:
        placement = routing.known(request.db, name) or await routing.find(
            request.db, name, create=route.creates
        )
        try:
            reply = await _run_on(placement, request, route)
        finally:
            if route.drops and type(placement) is ShardTarget:
                routing.forget_dropped(f"{request.db}.{name}")
    if type(reply) is not bytes:
        return reply
    if reply[25:37] == NOT_OK:
        error = error_of(bson_codec.decode(reply[BODY_AT:]))
        is_retried = (
            error.code in REROUTE_CODES
            or snapshot_reads.may_retry(request, error)
            or (error.code in SNAPSHOT_CODES and snapshot_reads.fixed_time(request))
            or has_past_placement()
        )
        if is_retried or (route.batch_write and fails_statements(request, error)):
            raise error
    elif route.batch_write and has_unfinished(reply):
        return await retry_rejected_statements(request, reply)
    return reply


def _run_on(
    placement: ShardTarget | ChunkMap, request: Request[Router], route: Route
) -> Awaitable[Any]:
    """Forward a command to its collection's only shard, or call the route's sharded handler."""
    if isinstance(placement, ShardTarget):
        if not placement.exists and request.op.transaction is not None:
            request.op.transaction.check_not_dropped(request.db)
        if not route.alters_metadata or placement.moved is None:
            return request.node.forwarder.forward(
                request, placement.channel, placement.routed, opens_cursor=route.opens_cursor
            )
        placement = placement.moved
    if route.sharded is None:
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            f"can't do command: {route.name} on sharded collection: {placement.ns}",
        )
    if route.collated and placement.collation and not request.body.get("collation"):
        request = replace(request, body={**request.body, "collation": placement.collation})
    return route.sharded(request, placement)


def acknowledged(message: Message) -> Message:
    """Clear `moreToCome`: the router needs the shard's reply even if the client does not."""
    raw = append_fields(message.raw, b"")  # drop the checksum, which covers the flags
    flags = raw[_FLAGS_AT] & ~MORE_TO_COME
    raw = raw[:_FLAGS_AT] + bytes((flags,)) + raw[_FLAGS_AT + 1 :]
    return replace(message, raw=raw, flags=message.flags & ~(MORE_TO_COME | CHECKSUM_PRESENT))
