"""Housekeeping: commands that release a shard's resources, such as `endSessions` and `killCursors`.

They run in the background, so that a dead shard does not delay a client that is only cleaning up.
The client's reply allows a moment for the shards that are answering, whose locks and cursors are
then free for its next command. It does not wait for a shard that is down or already late.

Each shard has a bounded backlog. A command that does not fit, or is not answered within a minute,
is dropped: the shard's own timeouts release the same resources later.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final

from msgspec import Struct, field

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_router.any_shard import is_down
from psdb_server.dispatch.error_labels import OUTAGE_CODES
from psdb_server.peers.shards import Shard
from psdb_world.background import BackgroundTasks
from psdb_world.futures import shield

GRACE_SECONDS: Final = 0.25
COMMANDS_MAX: Final = 1000
_IDS_MAX: Final = 100_000
"""Limits the memory of a backlog, since one command can list thousands of sessions."""
_CONNECTIONS_MAX: Final = 8
_DELIVERY_SECONDS: Final = 60.0

type _Delivery = asyncio.Task[Document | None]


class _Backlog(Struct):
    """The unanswered commands of one shard, and the number of sessions or cursors in them."""

    commands: int = 0
    ids: int = 0
    is_late: bool = False
    connections: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(_CONNECTIONS_MAX)
    )


class Housekeeping:
    """Sends the housekeeping commands of one router."""

    def __init__(self, tasks: BackgroundTasks) -> None:
        self._tasks = tasks
        self._backlogs: dict[Shard, _Backlog] = {}

    async def send(self, shard: Shard, db: str, command: Document) -> Document | None:
        """Return a shard's reply, or None if it is not prompt. Raises the error of a refusal."""
        delivery = self._start(shard, db, command)
        if delivery is None or is_down(shard) or (backlog := self._backlogs[shard]).is_late:
            return None
        await _wait_briefly(delivery)
        backlog.is_late = not delivery.done()
        return None if backlog.is_late else delivery.result()

    async def broadcast(self, shards: Sequence[Shard], command: Document) -> None:
        """Send a command whose outcome does not matter to the client."""
        sends = (self.send(shard, "admin", command) for shard in shards)
        await asyncio.gather(*sends, return_exceptions=True)

    async def kill(self, shards: Sequence[Shard], command: Document) -> None:
        """Send a command that kills sessions, and wait for all shards that are not down.

        Raises HostUnreachable (6) unless every shard has confirmed it.
        """
        deliveries = [self._start(shard, "admin", command) for shard in shards]
        for shard, delivery in zip(shards, deliveries, strict=True):
            while delivery is not None and not delivery.done() and not is_down(shard):
                await _wait_briefly(delivery)
        if not all(one is not None and one.done() and one.result() for one in deliveries):
            raise MongoError(Code.HOST_UNREACHABLE, "Failed to kill on some hosts")

    async def release(self, work: Coroutine[Any, Any, Any]) -> None:
        """Close cursors or a transaction of the router, in the background if a shard is slow.

        Such work is never dropped. It needs no bound, because it replaces what it closes.
        """
        task = self._tasks.keep(work)
        await _wait_briefly(task)
        if task.done():
            task.result()

    def _start(self, shard: Shard, db: str, command: Document) -> _Delivery | None:
        backlog = self._backlogs.setdefault(shard, _Backlog())
        if backlog.commands >= COMMANDS_MAX or backlog.ids >= _IDS_MAX:
            return None
        ids = sum(len(value) for value in command.values() if type(value) is list)
        backlog.commands += 1
        backlog.ids += ids

        async def deliver() -> Document | None:
            try:
                async with asyncio.timeout(_DELIVERY_SECONDS), backlog.connections:
                    reply = await shard.command(db, command)
            except (TimeoutError, MongoError) as error:
                if isinstance(error, MongoError) and error.code not in OUTAGE_CODES:
                    raise
                return None
            finally:
                backlog.commands -= 1
                backlog.ids -= ids
                if not backlog.commands:
                    del self._backlogs[shard]
            backlog.is_late = False
            return reply

        return self._tasks.keep(deliver())


async def _wait_briefly(task: asyncio.Task[Any]) -> None:
    """Wait until a task or the grace period ends. The task keeps running, and keeps its error."""
    with suppress(TimeoutError, MongoError):
        async with asyncio.timeout(GRACE_SECONDS):
            await shield(task)
