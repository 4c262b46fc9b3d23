"""The events of one shard, as the router has them."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base import bson_codec
from psdb_base.errors import MongoError, without_frames
from psdb_base.values import Document
from psdb_router.passthrough import Passthrough
from psdb_router.servers.messages import decoded, read_batch
from psdb_router.servers.shards import Shard

_AWAIT_MS: Final = 1000


class ShardStream:
    """A change stream's cursor on a shard.

    A getMore is on its way to the shard while somebody waits; what it brings is kept here.

    Attributes:
        events: What has come and was not given yet: token and BSON.
        passed: All events below this token have come.
        failure: What the cursor has ended with.
        at_end: Nothing more comes: what the stream is about is gone.

    """

    def __init__(
        self,
        passthrough: Passthrough,
        channel: Shard,
        db: str,
        collection: str,
        body: bytes,
        on_news: Callable[[], None],
    ) -> None:
        """Begin with the reply to the aggregate."""
        self.events: deque[tuple[str, bytes]] = deque()
        self.passed = ""
        self.failure: MongoError | None = None
        self.at_end = False
        self._passthrough = passthrough
        self._channel = channel
        self._db = db
        self._collection = collection
        self._on_news = on_news
        self._cursor_id = 0
        self._asked: asyncio.Task[None] | None = None
        self._told = 0
        self._telling: asyncio.Task[None] | None = None
        self._take(body)

    def _take(self, body: bytes) -> None:
        self._cursor_id, batch = read_batch(body)
        for raw in batch:
            self.events.append((token_of(raw), raw))
        self.passed = _passed(body)
        self.at_end = not self._cursor_id

    def ask(self) -> None:
        """Have the next events sent, unless they are on their way."""
        if self._asked is None and self._cursor_id:
            self._asked = asyncio.get_running_loop().create_task(self._fetch())

    async def _fetch(self) -> None:
        command: Document = {
            "getMore": Int64(self._cursor_id),
            "collection": self._collection,
            **self._passthrough.going_on(),
            "maxTimeMS": _AWAIT_MS,
        }
        try:
            self._take(await self._passthrough.send(self._channel, self._db, command))
        except MongoError as error:
            self.failure = without_frames(error)
            self._cursor_id = 0
        finally:
            self._asked = None
            self._on_news()

    def tell(self, time: int) -> None:
        """Tell a quiet shard the time that others wait for; once for each."""
        if time > self._told and self._telling is None:
            self._told = time
            self._telling = asyncio.get_running_loop().create_task(self._tell(time))

    async def _tell(self, time: int) -> None:
        moment = Timestamp(time >> 32, time & 0xFFFFFFFF)
        try:
            await self._channel.command("admin", {"_shardsvrPassTime": 1, "time": moment})
        except MongoError:
            self._told = 0  # who still waits tells it again; if it is gone, its cursor says so
        finally:
            self._telling = None
            self._on_news()

    async def close(self) -> None:
        """Close the shard's cursor."""
        cursor_id, self._cursor_id = self._cursor_id, 0
        tasks = [task for task in (self._asked, self._telling) if task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if cursor_id:
            with suppress(MongoError):  # it times out there
                await self._channel.command(
                    self._db, {"killCursors": self._collection, "cursors": [Int64(cursor_id)]}
                )


def token_of(raw: bytes) -> str:
    """Return the resume token of an event."""
    found = next(value for name, _kind, value in bson_codec.fields(raw) if name == "_id")
    token: str = bson_codec.decode(found)["_data"]
    return token


def _passed(body: bytes) -> str:
    """Return the `postBatchResumeToken` of a reply."""
    cursor = next(value for name, _kind, value in bson_codec.fields(body) if name == "cursor")
    for name, _kind, value in bson_codec.fields(cursor):
        if name == "postBatchResumeToken":
            token: str = bson_codec.decode(value)["_data"]
            return token
    decoded(body)
    raise AssertionError("a change stream's reply says how far it is")
