"""Opens change streams (`aggregate` with `$changeStream`) and answers their getMores."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError, without_traceback
from psdb_base.identifiers import resume_tokens
from psdb_query.event_pipeline import EventPipeline
from psdb_query.stages.events.change_stream import NAME, check_stream_read_concern
from psdb_router.catalog.routing_table import RoutingTable
from psdb_router.catalog.stale_retry import stale_placement
from psdb_router.change_streams.merged import MergedEvents, confirm_topology, find_move
from psdb_router.change_streams.shard_stream import ShardStream, token_of
from psdb_router.config_servers import PATIENCE_SECONDS
from psdb_router.foreign.change_streams import moved_error, truncate_batch
from psdb_router.passthrough import Passthrough
from psdb_router.server import Router
from psdb_router.transactions.sessions import with_body
from psdb_server.arguments.numbers import at_least
from psdb_server.dispatch.command import RawReply, Request
from psdb_server.dispatch.error_labels import OUTAGE_CODES, with_stream_label
from psdb_server.dispatch.first_batch import open_cursor
from psdb_server.dispatch.replies import close_body, cursor_elements, document_elements
from psdb_server.peers.shards import Shard
from psdb_server.sessions.cursors import Cursor, batch_size_of
from psdb_wire.frames import build_op_msg, parse
from psdb_world.hybrid_clock import int_to_timestamp, timestamp_to_int

_AWAIT_MS_DEFAULT: Final = 1000
_STARTS: Final = ("resumeAfter", "startAfter", "startAtOperationTime")
_PRIMARY_PREFERRED: Final = {"mode": "primaryPreferred"}


async def open_stream(request: Request[Router]) -> Any:
    """Open a change stream: forwarded if there is one shard, otherwise merged from all shards."""
    router, body = request.node, request.body
    shards = await router.routing.shards()
    topology = router.routing.topology
    if request.db in router.routing.foreign_databases:
        switch = router.routing.engine_switches.get(request.db, {})
        if (token := _requested_start(body)) and token < switch.get("resumableFrom", ""):
            raise moved_error(request.db)
        router.routing.forget(request.db)
        return NotImplemented  # the other engine serves or rejects the stream
    if move := find_move(router.routing, request.db, router.routing.latest_moves):
        raise moved_error(move[1])
    _check_history(router, body)
    if _requested_start(body) and "cursor" in body and batch_size_of(body["cursor"]):
        # As on mongos, past events arrive with the first getMore.
        body = request.body = {**body, "cursor": {"batchSize": 0}}
        request.message = with_body(request.message, body)
    is_from_removed = _may_be_from_removed_shard(router, body)
    later = _joined_since(router.routing, _requested_start(body))
    if len(shards) == 1 and not is_from_removed and not later:
        latest_moves = router.routing.latest_moves
        reply = await router.forwarder.forward(request, shards[0][1], None, opens_cursor=True)
        router.owners.mark_change_stream(reply, topology, latest_moves)
        return reply
    check_stream_read_concern(request.generic.read_concern.get("level"))
    if "cursor" not in body:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "The 'cursor' option is required, except for aggregate with the explain argument",
        )
    size = batch_size_of(body["cursor"])
    context, env = router.contexts.of(request).open(body.get("collation"))
    target = body["aggregate"]
    name = target if type(target) is str else None
    pipeline = EventPipeline(body["pipeline"], context, request.db, name)
    ports = router.pipeline_ports(Passthrough.of(request))
    ns = f"{request.db}.{name or '$cmd.aggregate'}"
    members = [channel for shard, channel in shards if shard not in later]
    start = await _start(router, ports.passthrough, pipeline, members)
    source = MergedEvents(ports, pipeline, env, start["token"], topology)
    if (after := pipeline.wanted.after) is not None and after.is_event and not is_from_removed:
        if not after.is_invalidate:
            source.resumed, start["stage"] = after.data, _resending(after.data)
            source.must_pass = not pipeline.passes and after.fragment is None
        elif not await _has_invalidation(ports.passthrough, pipeline, after.data, shards):
            source.resumed = after.data
    commands = {
        channel: _shard_command(ports.passthrough, later.get(shard) or start["stage"], pipeline)
        for shard, channel in shards
    }
    try:
        await _open_on_all(ports.passthrough, source, request.db, commands)
        if not router.routing.config.has_lost_primary():
            await _check_opened(source, ns)
        cursor, batch = await open_cursor(request, ns, source, size, is_stream=True)
        cursor.tailable = cursor.await_data = True
        return await _reply(router, cursor, batch, b"firstBatch", size)
    except BaseException:
        await source.close()
        raise


def _joined_since(routing: RoutingTable, start: str | None) -> dict[str, Document]:
    """Return the `$changeStream` option for each shard that was added after a stream's start.

    Its earlier log is not the cluster's, and may show the drop of a database of the same name. The
    first shard is the exception, so that a stream survives the conversion of its replica set.
    """
    first = routing.first_joined
    return {
        shard: _starting_at(at)
        for shard, at in routing.joined.items()
        if start is not None and at > first and start < resume_tokens.high_water_mark(at)
    }


def _may_be_from_removed_shard(router: Router, body: Document) -> bool:
    """Return whether a stream resumes after a removed shard's last event, which no log has now."""
    start, last = _requested_start(body), router.routing.events_lost_up_to
    if not start or not last:
        return False
    following = resume_tokens.parse(resume_tokens.document(last)).time + 1
    return start < resume_tokens.high_water_mark(following)


def _resending(token: str) -> Document:
    """Return the `$changeStream` option that makes a shard begin with a token's own event."""
    return {"startAfter": resume_tokens.document(resume_tokens.fragment_token(token, 0))}


async def _has_invalidation(
    passthrough: Passthrough, pipeline: EventPipeline, token: str, shards: list[tuple[str, Shard]]
) -> bool:
    """Return whether a shard has the cause of an invalidate event.

    This needs cursors of its own, because resending that event ends them.
    """
    origin = resume_tokens.origin_token(token)
    command = _shard_command(passthrough, _resending(origin), pipeline)
    for _, channel in shards:
        stream = await _probe(passthrough, channel, command)
        if stream.events and stream.events[0][0] == origin:
            return True
    return False


async def _probe(passthrough: Passthrough, channel: Shard, command: Document) -> ShardStream:
    """Return a closed stream with the first batch of a shard's primary. A secondary may lag."""
    db, command = passthrough.body["$db"], {**command, "$readPreference": _PRIMARY_PREFERRED}
    reply = await passthrough.send(channel, db, command)
    stream = ShardStream(passthrough, channel, db, _collection_of(command), reply, lambda: None)
    await stream.close()
    return stream


def _collection_of(command: Document) -> str:
    target = command["aggregate"]
    return target if type(target) is str else "$cmd.aggregate"


def _preference(body: Document) -> Document:
    return {name: body[name] for name in ("$readPreference",) if name in body}


def _check_history(router: Router, body: Document) -> None:
    """Raise ChangeStreamHistoryLost (286) if events after the starting point are unavailable.

    They are if they were on a shard that has since been removed, or on another engine.
    """
    returned = [
        at for db, at in router.routing.returned_databases.items() if body["$db"] in (db, "admin")
    ]
    lost = max([router.routing.events_lost_up_to, *returned])
    if (start := _requested_start(body)) is not None and start < lost:
        raise with_stream_label(resume_tokens.history_lost())


def _requested_start(body: Document) -> str | None:
    """Return the token from which a client wants a stream to start, or None for the present."""
    spec = body["pipeline"][0][NAME]
    if type(spec) is not dict:
        return None
    given = spec.get("resumeAfter") or spec.get("startAfter")
    if type(given) is dict and type(given.get("_data")) is str:
        return str(given["_data"].upper())
    time = spec.get("startAtOperationTime")
    return (
        resume_tokens.high_water_mark(timestamp_to_int(time)) if type(time) is Timestamp else None
    )


async def _start(
    router: Router, passthrough: Passthrough, pipeline: EventPipeline, shards: list[Shard]
) -> Document:
    """Return the starting token, and the `$changeStream` option that passes it to the shards."""
    wanted = pipeline.wanted
    if wanted.after is not None:
        data = wanted.after.data
        if wanted.after.fragment is not None:
            data = resume_tokens.fragment_token(data, wanted.after.fragment)
        return {"token": data, "stage": {"startAfter": resume_tokens.document(data)}}
    if wanted.start is None:
        # "Now" must follow writes made through other routers, so fetch each shard's time.
        for channel in shards:
            await passthrough.run(channel, "admin", {"ping": 1, **_preference(passthrough.body)})
        time = router.clock.number + 1
    else:
        time = await _earliest_start(passthrough, pipeline, wanted.start, shards)
    return {"token": resume_tokens.high_water_mark(time), "stage": _starting_at(time)}


async def _earliest_start(
    passthrough: Passthrough, pipeline: EventPipeline, time: int, shards: list[Shard]
) -> int:
    """Return the earliest time at which a shard starts a stream that is requested for `time`.

    A shard starts earlier to include a transaction that was still invisible there. The others must
    then do so too, or the stream would have the delete of a shard key change without its insert.
    """
    command = _shard_command(passthrough, _starting_at(time), pipeline)
    command["cursor"] = {"batchSize": 0}
    for channel in shards:
        token = (await _probe(passthrough, channel, command)).post_batch_token
        time = min(time, resume_tokens.parse(resume_tokens.document(token)).time)
    return time


def _starting_at(time: int) -> Document:
    return {"startAtOperationTime": int_to_timestamp(time)}


def _shard_command(passthrough: Passthrough, start: Document, pipeline: EventPipeline) -> Document:
    """Return the command that opens a shard's part of a stream."""
    body = passthrough.body
    spec = {name: value for name, value in body["pipeline"][0][NAME].items() if name not in _STARTS}
    # The router does the lookup, because the document may have moved to another shard.
    if spec.get("fullDocument") == "updateLookup":
        del spec["fullDocument"]
    command: Document = {
        "aggregate": body["aggregate"],
        "pipeline": [{NAME: {**spec, **start}}],
        "cursor": {},
        "fromRouter": True,
        **passthrough.for_read(),
    }
    if pipeline.prefilter.is_useful:  # the shard can then omit events that the stages reject
        command["routerStages"] = body["pipeline"][1:]
        command |= {name: body[name] for name in ("collation", "let") if name in body}
    return command


async def _open_on_all(
    passthrough: Passthrough, source: MergedEvents, db: str, commands: dict[Shard, Document]
) -> None:
    """Open a cursor on each shard."""
    collection = _collection_of(passthrough.body)
    replies = await asyncio.gather(
        *(passthrough.send(channel, db, command) for channel, command in commands.items()),
        return_exceptions=True,
    )
    streams: list[ShardStream] = []
    failure: BaseException | None = None
    for channel, reply in zip(commands, replies, strict=True):
        try:
            if isinstance(reply, BaseException):
                raise reply
            streams.append(ShardStream(passthrough, channel, db, collection, reply, source.notify))
        except (MongoError, asyncio.CancelledError) as error:
            failure = without_traceback(error)
    source.open(streams)
    if failure is not None:
        raise failure


async def _check_opened(source: MergedEvents, ns: str) -> None:
    """Verify that the list of shards has not changed while the cursors were opened.

    Drivers give up if a resumption fails, so during an outage the first batch does the check.
    """
    try:
        async with asyncio.timeout(PATIENCE_SECONDS):
            await source.check_shards()
    except TimeoutError:
        pass
    except MongoError as error:
        if error.code == Code.RETRY_CHANGE_STREAM:  # drivers resume only a stream that has opened
            raise stale_placement(ns) from error
        if error.code not in OUTAGE_CODES:
            raise


async def _reply(
    router: Router, cursor: Cursor, batch: list[bytes], name: bytes, size: int
) -> RawReply:
    source = cursor.source
    assert isinstance(source, MergedEvents)
    cursor_id, token = cursor.id, source.resume_token
    if cursor.pending and batch:  # not all fetched events fit in the reply
        token = token_of(batch[-1])
    if cursor.exhausted and not 0 < size == len(batch):  # as on a member
        cursor_id = 0
        await router.cursors.end(cursor)
    return RawReply(
        cursor_elements(
            cursor_id, cursor.ns, batch, name, resume_token=token, invalidated=not cursor_id
        )
    )


async def get_more(request: Request[Router]) -> RawReply:
    """Return the next events of a merged stream, waiting for some to arrive."""
    router, body, op = request.node, request.body, request.op
    Passthrough.of(request)
    op.ns = ns = f"{request.db}.{body.get('collection')}"
    size = int(at_least(0, body.get("batchSize") or 0, "getMore.batchSize"))
    cursor = router.cursors.checkout(int(body["getMore"]), ns, op.lsid, op)
    source = cursor.source
    assert isinstance(source, MergedEvents)
    op.deadline = None  # here `maxTimeMS` limits the wait, not the work
    end = op.elapsed_ms() + (request.generic.max_time_ms or _AWAIT_MS_DEFAULT)
    try:
        if router.fail_points.active:
            router.fail_points.on_get_more(request.connection, ns)
        batch = await cursor.batch(op, size)
        while not batch and await op.idle(source.wait(op, end - op.elapsed_ms())):
            batch = await cursor.batch(op, size)
    except MongoError as error:
        await router.cursors.end(cursor)
        raise with_stream_label(error) from error
    except BaseException:
        await router.cursors.end(cursor)
        raise
    router.cursors.checkin(cursor)
    return await _reply(router, cursor, batch, b"nextBatch", size)


async def check_single_shard(router: Router, cursor_id: int, body: Document, reply: bytes) -> bytes:
    """Return the reply to a forwarded change stream's getMore, or end the stream.

    It ends if its shard is no longer the only one, or at a move of its database to another engine.
    """
    topology, moves = router.owners.opened_under(cursor_id)
    try:
        await confirm_topology(router.routing, topology)
        move = find_move(router.routing, body["$db"], moves)
        if move is None:
            return reply
        end, db = move
        message = parse(reply)
        elements = truncate_batch(message.body, cursor_id, db, end)
    except MongoError:
        await router.close_cursor(cursor_id, body)
        raise
    fields = bson_codec.decode(message.body)
    del fields["cursor"]
    raw = close_body(elements + document_elements(fields))
    return build_op_msg(message.request_id, message.response_to, raw)
