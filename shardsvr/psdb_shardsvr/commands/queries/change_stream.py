"""Opening a change stream, and building its replies and errors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from psdb_base.errors import Code, MongoError
from psdb_query.event_pipeline import EventPipeline
from psdb_query.stages.events.change_stream import check_stream_read_concern
from psdb_server.dispatch.command import RawReply, Request
from psdb_server.dispatch.error_labels import with_stream_label
from psdb_server.dispatch.first_batch import open_cursor
from psdb_server.dispatch.replies import cursor_elements
from psdb_server.sessions.cursors import Cursor
from psdb_shardsvr.catalog.collections import not_on_view
from psdb_shardsvr.change_streams.stream import ChangeStreamSource, resume_position
from psdb_shardsvr.commands.queries.pipeline_ports import ports_for

if TYPE_CHECKING:
    from psdb_server.node import Node
    from psdb_shardsvr.member import Member

_IN_EXECUTOR: Final = (int(Code.CHANGE_STREAM_FATAL_ERROR), int(Code.NO_MATCHING_DOCUMENT))
"""Errors caused by an event, to whose messages MongoDB adds the executor context."""


async def open_stream(request: Request[Member], name: str | None, size: int) -> RawReply:
    """Open a change stream and return its first batch of up to `size` events.

    `name` is the collection, or None for a stream on a database or the cluster.
    """
    member = request.node
    op, args = request.op, request.args
    check_stream_read_concern(request.generic.read_concern.get("level"))
    _check_place(member, request, name)
    context, env = member.contexts.of(request).open(args.get("collation"))
    pipeline = EventPipeline(args["pipeline"], context, request.db, name)
    prefilter = None
    if "routerStages" in args:
        whole = [*args["pipeline"], *args["routerStages"]]
        prefilter = EventPipeline(whole, context, request.db, name).prefilter
    ports = ports_for(request)
    try:
        is_part = bool(args.get("fromRouter"))
        start = await member.change_streams.begin(op, pipeline.wanted, is_part=is_part)
        source = ChangeStreamSource(
            member.change_streams, pipeline, ports, env, start, is_part=is_part, prefilter=prefilter
        )
        opened, batch = await open_cursor(request, op.ns, source, size, is_stream=True)
    except MongoError as error:
        raise stream_error(error, "PlanExecutor error during aggregation") from error
    op.returned = len(batch)
    opened.tailable = opened.await_data = opened.outlives = True
    opened.seconds_left, opened.committed = None, True
    return await stream_reply(member, opened, batch, b"firstBatch", size)


def _check_place(member: Member, request: Request[Member], name: str | None) -> None:
    """Reject a change stream on a view, a time series or a standalone server."""
    routed = request.routed or request.args.get("fromRouter")
    if member.replica_set is None and member.identity.config_host is None and not routed:
        raise MongoError(40573, "The $changeStream stage is only supported on replica sets")
    collection = None if name is None else member.collections.latest(request.op, request.db, name)
    if collection is not None and (collection.is_view or collection.is_timeseries):
        raise not_on_view(collection)


async def stream_reply(
    node: Node, cursor: Cursor, batch: list[bytes], batch_name: bytes, size: int
) -> RawReply:
    """Reply with a batch of events, and close the cursor if the stream has ended.

    As in MongoDB, a client learns of the end only from a batch of fewer than `size` events.
    """
    source = cursor.source
    token = resume_position(source, cursor.pending, batch)
    cursor_id = cursor.id
    is_full = 0 < size == len(batch) and not cursor.command.get("fromRouter")
    if cursor.exhausted and not is_full:
        cursor_id = 0
        await node.cursors.end(cursor)
    return RawReply(
        cursor_elements(
            cursor_id, cursor.ns, batch, batch_name, resume_token=token, invalidated=not cursor_id
        )
    )


def stream_error(error: MongoError, where: str) -> MongoError:
    """Return a stream's error with the label that says whether it is resumable."""
    return with_stream_label(error.with_context(where) if error.code in _IN_EXECUTOR else error)
