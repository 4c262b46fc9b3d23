"""`getMore` and `killCursors`: routed to the shard that owns the cursor, or run on a merged one."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_router.commands import routed
from psdb_router.reads.batches import next_batch
from psdb_router.server import Router
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.arguments.numbers import with_whole
from psdb_server.dispatch import replies
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.error_labels import with_stream_label
from psdb_server.peers.shards import Shard
from psdb_wire.frames import BODY_AT


def _is_plain(body: Document) -> bool:
    """Return whether the fields of a getMore are certainly valid."""
    size = with_whole(body, "batchSize").get("batchSize")
    return (
        bool(body["collection"])
        and body.keys() <= _GET_MORE
        and (size is None or (type(size) in (int, Int64) and size >= 0))
    )


_GET_MORE: Final = GENERIC_FIELDS | {"batchSize", "collection", "getMore", "term"}


async def get_more(request: Request[Router]) -> Any:
    """Forward a getMore to the shard that holds the cursor, or read from a merged cursor."""
    router, body = request.node, request.body
    cursor_id = body["getMore"]
    if type(cursor_id) is not Int64 or type(body.get("collection")) is not str:
        return NotImplemented
    owner = router.owners.owner(cursor_id)
    if owner is None and not _is_plain(body):
        return NotImplemented  # a shard reports the invalid field
    if owner is None:
        if cursor_id in router.cursors.open:
            if router.cursors.open[cursor_id].await_data:
                return await routed.change_streams.get_more(request)
            return await next_batch(router.cursors, request)
        raise MongoError(Code.CURSOR_NOT_FOUND, f"cursor id {cursor_id} not found")
    if router.fail_points.active:
        try:
            ns = f"{request.db}.{body.get('collection')}"
            router.fail_points.on_get_more(request.connection, ns)
        except MongoError as error:
            follows = router.owners.is_change_stream(cursor_id)
            await router.close_cursor(cursor_id, body)
            if follows:
                raise with_stream_label(error) from error
            raise
    request.op.deadline = None  # the `maxTimeMS` of a getMore limits only the wait for new data
    if (left := router.owners.seconds_left.get(cursor_id)) is not None:
        request.op.limit_seconds(left)
    is_stream = router.owners.is_change_stream(cursor_id)
    try:
        reply = await router.forwarder.forward(request, owner)
        if reply is not None and router.owners.is_change_stream(cursor_id):  # unless it was killed
            reply = await routed.change_streams.check_single_shard(router, cursor_id, body, reply)
    except MongoError as error:
        if is_stream:
            raise with_stream_label(error).copy() from error
        raise
    if reply is not None:
        cursor = replies.cursor_id_of(reply)
        if not cursor:
            # Of the errors, only CursorNotFound (43) proves that the cursor is closed.
            if cursor is not None or _is_gone(reply):
                router.owners.forget(cursor_id)
        else:
            router.owners.remember(cursor_id, owner, request.generic.lsid)
            router.owners.limit(reply, request)
    return reply


def _is_gone(reply: bytes) -> bool:
    return bson_codec.decode(reply[BODY_AT:]).get("code") == Code.CURSOR_NOT_FOUND


async def kill_cursors(request: Request[Router]) -> Any:
    """Kill merged cursors here, and other cursors on the shards that hold them."""
    router, body = request.node, request.body
    cursors = body.get("cursors")
    if type(cursors) is not list or type(body["killCursors"]) is not str:
        return NotImplemented
    cursors = [cursor_id for cursor_id in cursors if cursor_id is not None]
    if any(type(cursor_id) is not Int64 for cursor_id in cursors):
        return NotImplemented
    by_owner: dict[Shard, list[Any]] = {}
    not_found: list[Any] = []
    killed: list[Any] = []
    merged: dict[int, None] = {}
    for cursor_id in cursors:
        if (owner := router.owners.owner(cursor_id)) is not None:
            by_owner.setdefault(owner, []).append(cursor_id)
            router.owners.forget(cursor_id)
        elif cursor_id in router.cursors.open and cursor_id not in merged:
            merged[int(cursor_id)] = None
            killed.append(cursor_id)
        else:
            not_found.append(cursor_id)
    await asyncio.gather(*(router.housekeeping.release(router.cursors.kill(one)) for one in merged))
    for owner, ids in by_owner.items():
        command = {"killCursors": request.target, "cursors": ids}
        if (reply := await router.housekeeping.send(owner, request.db, command)) is None:
            killed += ids  # no client can reach them through this router any more
        else:
            killed += reply["cursorsKilled"]
            not_found += reply["cursorsNotFound"]
    return {
        "cursorsKilled": killed,
        "cursorsNotFound": not_found,
        "cursorsAlive": [],
        "cursorsUnknown": [],
    }
