"""The router's side of a change stream cursor on one shard."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError, without_traceback
from psdb_router.passthrough import Passthrough
from psdb_server.peers.messages import decoded, read_batch
from psdb_server.peers.shards import Shard

_AWAIT_MS: Final = 1000
_ADVANCE_INTERVAL_SECONDS: Final = 0.02
"""The least time between two no-ops on a shard. Under steady writes one releases many events."""


class ShardStream:
    """A change stream cursor on a shard, with a buffer of the events received.

    A getMore is outstanding while the merged stream waits.

    Attributes:
        events: The token and BSON of each event that has been received but not yet returned.
        post_batch_token: All events below this token have been received.
        failure: The error that ended the cursor, if any.
        at_end: Whether the stream has been invalidated, so that no more events will arrive.
    """

    def __init__(
        self,
        passthrough: Passthrough,
        channel: Shard,
        db: str,
        collection: str,
        body: bytes,
        on_progress: Callable[[], None],
    ) -> None:
        """Initialize the stream from `body`, the shard's reply to `aggregate`."""
        self.events: deque[tuple[str, bytes]] = deque()
        self.post_batch_token = ""
        self.failure: MongoError | None = None
        self.at_end = False
        self._passthrough = passthrough
        self._channel = channel
        self._db = db
        self._collection = collection
        self._on_progress = on_progress
        self._cursor_id = 0
        self._fetching: asyncio.Task[None] | None = None
        self._time_sent = 0
        self._advancing: asyncio.Task[None] | None = None
        self._take(body)

    def _take(self, body: bytes) -> None:
        self._cursor_id, batch = read_batch(body)
        for raw in batch:
            self.events.append((token_of(raw), raw))
        self.post_batch_token = _post_batch_token(body)
        self.at_end = not self._cursor_id

    def prefetch(self) -> None:
        """Request the next events, unless a request is already outstanding."""
        if self._fetching is None and self._cursor_id:
            self._fetching = asyncio.get_running_loop().create_task(self._fetch())

    async def _fetch(self) -> None:
        command: Document = {
            "getMore": Int64(self._cursor_id),
            "collection": self._collection,
            **self._passthrough.for_get_more(),
            "maxTimeMS": _AWAIT_MS,
        }
        try:
            self._take(await self._passthrough.send(self._channel, self._db, command))
        except MongoError as error:
            self.failure = without_traceback(error)
            self._cursor_id = 0
        finally:
            self._fetching = None
            self._on_progress()

    def advance_time(self, time: int) -> None:
        """Make an idle shard advance past `time`; each time is sent only once."""
        if time > self._time_sent and self._advancing is None:
            self._time_sent = time
            self._advancing = asyncio.get_running_loop().create_task(self._advance_time(time))

    async def _advance_time(self, time: int) -> None:
        moment = Timestamp(time >> 32, time & 0xFFFFFFFF)
        try:
            await self._channel.command("admin", {"_shardsvrPassTime": 1, "time": moment})
            await asyncio.sleep(_ADVANCE_INTERVAL_SECONDS)
        except MongoError:
            # Allow a retry. If the shard is down, its cursor reports the failure.
            self._time_sent = 0
        finally:
            self._advancing = None
            self._on_progress()

    async def close(self) -> None:
        cursor_id, self._cursor_id = self._cursor_id, 0
        tasks = [task for task in (self._fetching, self._advancing) if task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if cursor_id:
            with suppress(MongoError):  # the shard times the cursor out
                await self._channel.command(
                    self._db, {"killCursors": self._collection, "cursors": [Int64(cursor_id)]}
                )


def token_of(raw: bytes) -> str:
    found = next(value for name, _kind, value in bson_codec.fields(raw) if name == "_id")
    token: str = bson_codec.decode(found)["_data"]
    return token


def _post_batch_token(body: bytes) -> str:
    cursor = next(value for name, _kind, value in bson_codec.fields(body) if name == "cursor")
    for name, _kind, value in bson_codec.fields(cursor):
        if name == "postBatchResumeToken":
            token: str = bson_codec.decode(value)["_data"]
            return token
    decoded(body)
    raise AssertionError("a change stream's reply has a postBatchResumeToken")
