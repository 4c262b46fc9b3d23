"""Open backups: checkpoints that are pinned while a client copies their files."""

from __future__ import annotations

from typing import TYPE_CHECKING

from psdb_base.errors import Code, MongoError
from psdb_base.limits import CURSOR_IDLE_SECONDS_MAX

if TYPE_CHECKING:
    from psdb_store.files.snapshot import PinnedSnapshot


class Backups:
    """A member's open backups, with the time of their last use."""

    def __init__(self) -> None:
        self._open: dict[int, tuple[PinnedSnapshot, float]] = {}
        self._last = 0

    def add(self, pinned: PinnedSnapshot, now: float) -> int:
        """Register a backup and return its id."""
        self._last += 1
        self._open[self._last] = pinned, now
        return self._last

    def use(self, number: int, now: float) -> PinnedSnapshot:
        """Return a backup's checkpoint. Raises KeyNotFound (211) for an unknown id."""
        found = self._open.get(number)
        if found is None:
            raise MongoError(Code.KEY_NOT_FOUND, f"backup {number} is not in progress")
        self._open[number] = found[0], now
        return found[0]

    def end(self, number: int) -> None:
        """Release a backup. An unknown id is ignored."""
        found = self._open.pop(number, None)
        if found is not None:
            found[0].release()

    def expire(self, now: float) -> None:
        """Release the backups that have been idle for ten minutes."""
        for number, (_pinned, used) in list(self._open.items()):
            if used < now - CURSOR_IDLE_SECONDS_MAX:
                self.end(number)
