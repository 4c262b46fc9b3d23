"""Sealing of long log entries on a thread.

Joining, checksumming and hashing a line takes about 4 ms per MB, and a transaction may log hundreds
of megabytes. A long entry therefore gets its index and takes effect in memory at once, but gets its
line later. So do the entries after it, because each line contains the hash of the previous one.

An unsealed entry is neither on disk nor known to Raft. It cannot be committed, and a stepdown
discards it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from psdb_store.log.lines import line_hash, seal_parts
from psdb_store.log.segments import Position
from psdb_world.background import BackgroundTasks
from psdb_world.ports import World

HASH_THREAD: Final = "journal-hash"
LINK: Final = b',"previous":"%b"}'
"""The end of an entry's line."""


class Unsealed(NamedTuple):
    """An entry without a line.

    Attributes:
        before, end: The log positions before and after it.
        fields: The text from `"index":` up to, but excluding, `previous`, in parts.
        on_sealed: Receives the line, without its newline.
    """

    before: Position
    end: Position
    fields: list[bytes]
    on_sealed: Callable[[bytes], None]


class SealingQueue:
    """Seals entries in log order, and passes each one's position and line to `enqueue`.

    Attributes:
        entries: The unsealed entries, which are the last ones of the log.
        stopped: While entries are being sealed, an event that is set at the end; otherwise None.
    """

    def __init__(
        self,
        world: World,
        enqueue: Callable[[Position, bytes], None],
        fail: Callable[[BaseException], object],
    ) -> None:
        self.entries: deque[Unsealed] = deque()
        self.stopped: asyncio.Event | None = None
        self._task: asyncio.Task[None] | None = None
        self._disk = world.disk
        self._tasks = BackgroundTasks(world)
        self._enqueue = enqueue
        self._fail = fail

    def add(self, entry: Unsealed) -> None:
        self.entries.append(entry)
        if self.stopped is None:
            self.stopped = asyncio.Event()
            self._task = self._tasks.keep(self._seal_all())

    def cancel(self) -> None:
        """Stop sealing. The entries remain listed."""
        if self._task is not None:
            self._task.cancel()
        self._stop()

    def _stop(self) -> None:
        stopped, self.stopped, self._task = self.stopped, None, None
        if stopped is not None:
            stopped.set()

    async def _seal_all(self) -> None:
        while self.entries:
            entry = self.entries[0]
            try:
                line, entry.end.hash = await self._disk.submit(HASH_THREAD, partial(_seal, entry))
            except (MemoryError, OSError) as error:
                self._fail(error)
                return
            self.entries.popleft()
            self._enqueue(entry.end, line)
            entry.on_sealed(line)
        self._stop()


def _seal(entry: Unsealed) -> tuple[bytes, str]:
    line = seal_parts([*entry.fields, LINK % entry.before.hash.encode()])
    return line, line_hash(line)
