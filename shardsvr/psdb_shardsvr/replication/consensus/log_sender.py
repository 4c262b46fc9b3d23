"""Log shipping: attaches journal lines to outgoing Raft messages."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Protocol

from psdb_base.errors import MongoError
from psdb_raft.core import Raft
from psdb_raft.messages import Append, Message
from psdb_shardsvr.replication.consensus.raft_config import with_configs
from psdb_store.engine import Engine
from psdb_store.errors import StorageDamagedError
from psdb_world.background import BackgroundTasks
from psdb_world.log import Logger


class SendDriver(Protocol):
    """The part of `Driver` that sending entries depends on."""

    engine: Engine
    core: Raft
    log: Logger
    tasks: BackgroundTasks
    is_closed: bool
    send: Callable[[Message, list[bytes]], None]


class LogSender:
    """Sends each peer's messages in order, even while some wait for a disk read."""

    def __init__(self, driver: SendDriver) -> None:
        self._driver = driver
        self._queues: dict[str, deque[Message]] = {}

    def send(self, message: Message) -> None:
        """Send a message, with its log lines if it is an `Append`."""
        queue = self._queues.get(message.to)
        if queue is not None:
            queue.append(message)
        elif type(message) is Append and message.last_index > message.previous_index:
            lines = self._driver.engine.journal.recent(message.previous_index, message.last_index)
            if lines is not None:
                self._driver.send(with_configs(message, lines), lines)
                return
            self._queues[message.to] = deque([message])
            self._driver.tasks.keep(self._drain(message.to))
        else:
            self._driver.send(message, [])

    async def _drain(self, to: str) -> None:
        """Send a peer's queued messages, reading their lines from disk."""
        queue = self._queues[to]
        try:
            while queue and not self._driver.is_closed:
                message = queue.popleft()
                lines: list[bytes] = []
                if type(message) is Append and message.last_index > message.previous_index:
                    found = await self._read(message)
                    if found is None:
                        continue
                    lines = found
                    message = with_configs(message, lines)
                self._driver.send(message, lines)
        finally:
            del self._queues[to]

    async def _read(self, message: Append) -> list[bytes] | None:
        """Read a message's lines. Return None on a read error or a change of term or log."""
        after, last = message.previous_index, message.last_index
        if after + 1 < self._driver.engine.journal.first_index:
            return None  # trimmed while the message was queued; the member gets a snapshot
        unpin = self._driver.engine.log_reader.pin(after)
        try:
            lines = await self._driver.engine.journal.read(after, last - after, last)
        except (MongoError, OSError) as error:
            self._driver.log.error(7200003, "Cannot read the log for a member", error=str(error))
            if isinstance(error, StorageDamagedError):
                self._driver.engine.damage.report(error.path, error)
            return None
        finally:
            unpin()
        if self._driver.core.term != message.term or len(lines) != last - after:
            return None
        return lines
