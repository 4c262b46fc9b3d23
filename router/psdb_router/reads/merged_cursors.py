"""Merges the cursors of several shards into one, sorted or in arrival order.

All shard cursors are opened under one routing version before any document is returned. If one shard
rejects that version as stale, all cursors are closed and the operation starts over. The next batch
of each cursor is prefetched while the previous one is returned.
"""

from __future__ import annotations

import asyncio
import heapq
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import repeat, starmap
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError, without_traceback
from psdb_base.limits import FIRST_BATCH_COUNT, REPLY_BATCH_BYTES_MAX, YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import hosted_for_all, pausable
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_query.stages.encoding import encode_result
from psdb_query.stages.fragments import EXAMINED, is_for_stages
from psdb_router.passthrough import Passthrough
from psdb_server.dispatch.operations import Operation
from psdb_server.peers.messages import read_batch
from psdb_server.peers.shards import Shard
from psdb_wire.frames import Message
from psdb_world.futures import shield

Key = Callable[[bytes], Any]
"""Returns the sort key of an encoded document."""
_GROWTH: Final = 8
"""Read-ahead grows with the number of documents read, so an abandoned cursor holds little."""
_UNREACHABLE: Final = frozenset(
    {
        int(Code.HOST_UNREACHABLE),
        int(Code.HOST_NOT_FOUND),
        int(Code.MAX_TIME_MS_EXPIRED),
        int(Code.NETWORK_TIMEOUT),
        int(Code.FAILED_TO_SATISFY_READ_PREFERENCE),
    }
)


type _Reply = tuple[int, list[bytes]] | MongoError
"""The cursor id and the batch of a shard's reply, or the error that it reports."""


async def _split_reply(send: Callable[[], Awaitable[bytes]]) -> _Reply:
    """Send a request, and split its reply into documents. That takes long for 16 MiB."""

    @pausable
    async def split(body: bytes) -> _Reply:
        try:
            return read_batch(body)
        except MongoError as error:
            return error.copy()

    return await hosted_for_all(split(await send()))


class ShardCursor:
    """A cursor on one shard, with a buffer of the documents received."""

    def __init__(
        self,
        passthrough: Passthrough,
        channel: Shard,
        db: str,
        collection: str,
        cursor_id: int,
        batch: list[bytes],
    ) -> None:
        self.passthrough = passthrough
        self._channel = channel
        self._db = db
        self._collection = collection
        self.cursor_id = cursor_id
        self.batch = deque(batch)
        self._received = len(batch)
        self._next: asyncio.Task[_Reply] | None = None

    @property
    def at_end(self) -> bool:
        return not self.batch and not self.cursor_id

    def take(self, count: int) -> list[bytes]:
        """Remove up to `count` documents from the buffer."""
        return list(starmap(self.batch.popleft, repeat((), min(count, len(self.batch)))))

    def prefetch(self, wanted: int = 0) -> None:
        """Request the next batch, unless the cursor is exhausted or a request is outstanding.

        `wanted` is the number of documents that the client is waiting for.
        """
        if self.cursor_id and self._next is None:
            command: Document = {
                "getMore": Int64(self.cursor_id),
                "collection": self._collection,
                "batchSize": max(wanted, _GROWTH * (self._received + 1)),
                **self.passthrough.for_get_more(),
            }
            work = partial(self.passthrough.send, self._channel, self._db, command)
            self._next = asyncio.get_running_loop().create_task(_split_reply(work))

    async def fill(self) -> None:
        """Wait until a document is buffered or the cursor is exhausted."""
        while not self.batch and self.cursor_id:
            self.prefetch()
            request = self._next
            assert request is not None
            try:
                reply = await shield(request)
            except asyncio.CancelledError:
                request.cancel()  # the batch is no longer needed, so stop the shard
                raise
            finally:
                if request.done() and self._next is request:
                    self._next = None
                del request  # break the cycle task -> error -> traceback -> this frame
            if isinstance(reply, MongoError):
                self.cursor_id = 0
                raise _located(reply.copy(), self._channel)
            self.cursor_id, batch = reply
            self.batch.extend(batch)
            self._received += len(batch)
            self.passthrough.examined += len(batch)

    @property
    def is_open(self) -> bool:
        return bool(self.cursor_id) or self._next is not None

    async def kill(self) -> None:
        """Kill the shard's cursor, which also ends an outstanding getMore. See `close_all`."""
        cursor_id, self.cursor_id = self.cursor_id, 0
        if cursor_id:
            with suppress(MongoError):  # the shard times the cursor out
                await self._channel.command(
                    self._db, {"killCursors": self._collection, "cursors": [Int64(cursor_id)]}
                )
        request = self._next
        if request is not None:
            await asyncio.gather(request, return_exceptions=True)
            if self._next is request:
                self._next = None


async def close_all(cursors: list[ShardCursor]) -> None:
    """Kill cursors in a task of its own, which outlives a slow shard and the request's deadline."""

    async def kill_all() -> None:
        await asyncio.gather(*(cursor.kill() for cursor in left))

    if left := [cursor for cursor in cursors if cursor.is_open]:
        await left[0].passthrough.housekeeping.release(kill_all())


async def open_shard_cursors(
    passthrough: Passthrough,
    db: str,
    command: Document,
    targets: list[tuple[Shard, RoutingMetadata | None]],
    *,
    allows_partial: bool = False,
) -> tuple[list[ShardCursor], bool]:
    """Open a cursor on every target, or on none if one fails.

    Args:
        command: A `find` or `aggregate`.
        targets: The channel of each shard, with the versions to attach.
        allows_partial: Skip unreachable shards (`allowPartialResults`).

    Returns:
        The cursors in the order of the targets, and whether any shard was skipped.
    """
    message = passthrough.message(db, command)
    send = partial(_reply_or_error, passthrough, message, is_timed=allows_partial)
    # The first shard is asked in this task, which saves a task and two loop iterations.
    others = [asyncio.create_task(send(*target)) for target in targets[1:]]
    bodies: list[bytes | BaseException] = []
    try:
        bodies.append(await send(*targets[0]))
        bodies += [await request for request in others]
    except BaseException:
        for request in others:
            request.cancel()
        bodies = bodies or [asyncio.CancelledError()]
        bodies += await asyncio.gather(*others, return_exceptions=True)
        await close_all(_streams(passthrough, db, command, targets, bodies)[0])
        raise
    streams, errors = _streams(passthrough, db, command, targets, bodies)
    missing = [error for error in errors if allows_partial and _is_unreachable(error)]
    if len(missing) < len(errors):
        await close_all(streams)
        try:
            raise next(error for error in errors if error not in missing)
        finally:
            del others, bodies, errors, missing  # the traceback refers to this frame
    return streams, bool(missing)


async def _reply_or_error(
    passthrough: Passthrough,
    message: Message,
    channel: Shard,
    routed: RoutingMetadata | None,
    *,
    is_timed: bool,
) -> bytes | MongoError:
    """Send a request. With `is_timed`, the operation's deadline ends only this request."""
    try:
        if not is_timed:
            return await passthrough.send_message(channel, message, routed)
        async with asyncio.timeout(passthrough.op.remaining_seconds()):
            return await passthrough.send_message(channel, message, routed)
    except TimeoutError:
        return MongoError(Code.MAX_TIME_MS_EXPIRED, "operation exceeded time limit")
    except MongoError as error:
        return without_traceback(error)


def _located(error: BaseException, channel: Shard) -> BaseException:
    """Return an error whose message names its shard, if that is a replica set."""
    if isinstance(error, MongoError) and (host := channel.follow()):
        return error.with_context(f"Error on remote shard {host}")
    return error


def _is_unreachable(error: BaseException) -> bool:
    return isinstance(error, MongoError) and error.code in _UNREACHABLE


def _streams(
    passthrough: Passthrough,
    db: str,
    command: Document,
    targets: list[tuple[Shard, RoutingMetadata | None]],
    bodies: list[bytes | BaseException],
) -> tuple[list[ShardCursor], list[BaseException]]:
    """Return a cursor for each successful reply, and the errors of the other replies."""
    name = next(iter(command.values()))
    collection = name if type(name) is str else "$cmd.aggregate"
    streams: list[ShardCursor] = []
    errors: list[BaseException] = []
    for (channel, _routed), body in zip(targets, bodies, strict=True):
        try:
            if isinstance(body, BaseException):
                raise body
            cursor_id, batch = read_batch(body)
        except (MongoError, asyncio.CancelledError) as error:
            without_traceback(error)
            errors.append(_located(error, channel) if "aggregate" in command else error)
            continue
        streams.append(ShardCursor(passthrough, channel, db, collection, cursor_id, batch))
        passthrough.reached.add(channel)
        passthrough.examined += max(len(batch), _examined(body) if is_for_stages(command) else 0)
    return streams, errors


def _examined(body: bytes) -> int:
    """Return the work that a reply reports. A small lookup reports none."""
    found = (value for name, _, value in bson_codec.fields(body) if name == EXAMINED)
    return int.from_bytes(next(found, b""), "little")


class MergedSource:
    """A cursor source that merges several shard cursors.

    Args:
        key: Returns a document's sort key; None for any order.
        skip: The number of documents to skip.
        limit: The maximum number of documents to return; 0 for no limit.
        shape: The projection to apply after the merge, if any.
        allows_partial: Skip shards that are or become unreachable.

    Attributes:
        missing: Whether a shard has been skipped.
    """

    def __init__(
        self,
        streams: list[ShardCursor],
        *,
        key: Key | None = None,
        skip: int = 0,
        limit: int = 0,
        shape: Callable[[Document], Document] | None = None,
        allows_partial: bool = False,
    ) -> None:
        self._allows_partial = allows_partial
        self.missing = False
        self._streams = streams
        self._key = key
        self._skip = skip
        self._remaining = limit or None
        self._shape = shape
        self._heap: list[tuple[Any, int, bytes]] = []
        self._not_in_heap = list(range(len(streams)))
        self.exhausted = False

    @pausable
    async def fetch(self, op: Operation, count: int) -> list[bytes]:
        """Return up to `count` documents, within the size limit of a reply."""
        for stream in self._streams:
            stream.passthrough.attach(op)
        found: list[bytes] = []
        size = 0
        wanted = count or FIRST_BATCH_COUNT
        if self._remaining is not None:
            wanted = min(wanted, self._remaining)
        while len(found) < wanted and size < REPLY_BATCH_BYTES_MAX:
            op.check()
            missing = self._skip + wanted - len(found)
            step = min(missing, YIELD_DOCUMENTS)
            if self._shape is not None:  # a projection may enlarge a document, or fail
                step = min(step, self._skip or 1)
            if self._key is None:
                taken = await self._next_unordered(step, min(missing, wanted))
            else:
                taken = await self._next_sorted(step, self._key)
            if not taken:
                self.exhausted = True
                break
            raws, self._skip = taken[self._skip :], max(0, self._skip - len(taken))
            if self._shape is not None:
                raws = [encode_result(self._shape(bson_codec.decode(raw))) for raw in raws]
            found += raws
            size += sum(map(len, raws))
            await op.yield_point(len(taken))
        if self._remaining is not None:
            self._remaining -= len(found)
            if not self._remaining:
                await self.close()
        for stream in self._streams:
            if not stream.batch:
                stream.prefetch()
        return found

    @pausable
    async def _next_sorted(self, count: int, key: Key) -> list[bytes]:
        """Return up to `count` documents that precede all others, or none at the end.

        The heap holds the first remaining document of each cursor.
        """
        heap, streams = self._heap, self._streams
        while self._not_in_heap:
            number = self._not_in_heap[0]
            if not streams[number].batch:
                await self._fill(streams[number])
            if streams[number].batch:
                raw = streams[number].batch.popleft()
                heapq.heappush(heap, (key(raw), number, raw))
            del self._not_in_heap[0]
        raws: list[bytes] = []
        while heap and len(raws) < count and not self._not_in_heap:
            _key, number, raw = heap[0]
            raws.append(raw)
            if batch := streams[number].batch:
                raw = batch.popleft()
                heapq.heapreplace(heap, (key(raw), number, raw))
            else:
                heapq.heappop(heap)
                self._not_in_heap.append(number)
        return raws

    async def _next_unordered(self, count: int, wanted: int) -> list[bytes]:
        """Return documents from the first cursor that has any; wait if none has."""
        for stream in self._streams:
            if stream.batch:
                return stream.take(count)
        for stream in self._streams:
            stream.prefetch(wanted)
        for stream in self._streams:
            await self._fill(stream)
            if stream.batch:
                return stream.take(count)
        return []

    async def _fill(self, stream: ShardCursor) -> None:
        try:
            await stream.fill()
        except MongoError as error:
            if not self._allows_partial or not _is_unreachable(error):
                raise
            stream.cursor_id = 0
            self.missing = True

    async def close(self) -> None:
        self.exhausted = True
        await close_all(self._streams)
