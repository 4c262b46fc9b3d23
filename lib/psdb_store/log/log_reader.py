"""Reading of committed log entries, and pins that protect their segments from removal."""

from __future__ import annotations

import math
from collections.abc import Callable

from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import BYTES_PER_STEP, pace, pausable
from psdb_store.log.entry import LogEntry
from psdb_store.log.history import entry_times
from psdb_store.log.journal import Journal
from psdb_store.records.mvcc import MvccStore


class LogReader:
    """Reads committed entries. Segments that hold pinned entries are not removed.

    Attributes:
        witnessed_after: On a witness, the entries after this index are the only ones retained.
    """

    def __init__(self, journal: Journal, versions: MvccStore) -> None:
        self._journal = journal
        self._versions = versions
        self._pins: dict[int, int] = {}
        self._pin_number = 0
        self.witnessed_after: int | None = None

    @pausable
    async def read(
        self, after_index: int, limit: int, bytes_max: float = math.inf
    ) -> list[LogEntry]:
        """Return the entries of `read_lines`, parsed."""
        entries = []
        for line in await self.read_lines(after_index, limit, bytes_max):
            entries.append(LogEntry.parse(line))
            pace(len(line) // BYTES_PER_STEP)
        return entries

    @pausable
    async def read_lines(
        self, after_index: int, limit: int, bytes_max: float = math.inf
    ) -> list[bytes]:
        """Return up to `limit` committed entries after `after_index`, oldest first.

        The result ends early with the entry whose encoded line reaches `bytes_max`.
        Raises CappedPositionLost (136) if they are no longer retained.
        """
        first = self._journal.first_index
        if after_index + 1 < first:
            raise MongoError(
                Code.CAPPED_POSITION_LOST,
                f"the log begins at entry {first}, entry {after_index + 1} is gone",
            )
        unpin = self.pin(after_index)
        try:
            return await self._journal.read(
                after_index, limit, self._versions.commit_index, bytes_max
            )
        finally:
            unpin()

    async def index_before(self, time: int) -> int:
        """Return the index that precedes the first retained entry at or after `time`."""
        low, high = self._journal.first_index, self._versions.commit_index + 1
        if time > self._versions.committed_at:
            return high - 1
        while low < high:
            middle = (low + high) // 2
            (line,) = await self.read_lines(middle - 1, 1)
            if entry_times(line)[0] >= time:
                high = middle
            else:
                low = middle + 1
        return low - 1

    def pin(self, after_index: int) -> Callable[[], None]:
        """Retain the entries after `after_index` until the returned function is called."""
        self._pin_number += 1
        number = self._pin_number
        self._pins[number] = after_index

        def unpin() -> None:
            self._pins.pop(number, None)

        return unpin

    @property
    def has_surplus(self) -> bool:
        """Whether a checkpoint would let a witness remove entries that every member has."""
        after, segments = self.witnessed_after, self._journal.segments
        return after is not None and (
            segments[-1].before.index < after
            or (len(segments) > 1 and segments[1].before.index <= after)
        )

    async def trim(self, checkpointed: int) -> None:
        """Remove the segments that are no longer needed after a checkpoint at `checkpointed`."""
        needed = min(self._pins.values(), default=self._journal.end.index)
        if self.witnessed_after is not None:
            needed = min(needed, self.witnessed_after)
            if self._journal.segments[-1].before.index < needed:
                await self._journal.end_segment()
        await self._journal.trim(checkpointed, needed, keeps_window=self.witnessed_after is None)
