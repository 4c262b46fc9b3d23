"""Open backups: checkpoints that are pinned while a client copies their files."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from psdb_base.errors import Code, MongoError
from psdb_base.limits import CURSOR_IDLE_SECONDS_MAX

if TYPE_CHECKING:
    from psdb_store.files.snapshot import PinnedSnapshot
    from psdb_store.log.journal import Journal
    from psdb_world.ports import Random

PIECE_BYTES: Final = 1024 * 1024
"""The member and a router each copy a piece several times without a pause."""
PIECE_ENTRIES: Final = 4096


class Backup:
    """A pinned checkpoint, and the log from there up to `log_end`."""

    def __init__(self, pinned: PinnedSnapshot, journal: Journal, log_end: int) -> None:
        self.release = pinned.release
        self._pinned = pinned
        self._journal = journal
        self.log_end = log_end
        self._index = pinned.position.index
        self._sent = 0
        self._unsent = memoryview(b"")  # an entry can be longer than a reply

    async def read(self, number: int, offset: int) -> bytes:
        """Read a piece of a file. The log is the file after the last, and is read in order."""
        files = self._pinned.files
        if number < len(files) and offset <= files[number]["bytes"]:
            return await self._pinned.read(files[number], offset, PIECE_BYTES)
        if number != len(files) or offset != self._sent:
            raise MongoError(Code.BAD_VALUE, "the backup has no such piece")
        if not self._unsent and self._index < self.log_end:
            lines = await self._journal.read(self._index, PIECE_ENTRIES, self.log_end, PIECE_BYTES)
            self._index += len(lines)
            self._unsent = memoryview(b"\n".join([*lines, b""]))
        piece, self._unsent = bytes(self._unsent[:PIECE_BYTES]), self._unsent[PIECE_BYTES:]
        self._sent += len(piece)
        return piece


class Backups:
    """A member's open backups, with the time of their last use."""

    def __init__(self) -> None:
        self._open: dict[int, tuple[Backup, float]] = {}

    def add(self, backup: Backup, now: float, random: Random) -> int:
        """Register a backup and return its id.

        The id is random, so that a request after a failover or restart finds no other backup.
        """
        while (number := random.below(2**31)) in self._open:
            pass
        self._open[number] = backup, now
        return number

    def use(self, number: int, now: float) -> Backup:
        """Return a backup. Raises KeyNotFound (211) for an unknown id."""
        found = self._open.get(number)
        if found is None:
            raise MongoError(
                Code.KEY_NOT_FOUND,
                f"backup {number} is not in progress: the server has restarted, or another one is "
                "the primary now",
            )
        self._open[number] = found[0], now
        return found[0]

    def end(self, number: int) -> None:
        """Release a backup. An unknown id is ignored."""
        found = self._open.pop(number, None)
        if found is not None:
            found[0].release()

    def expire(self, now: float) -> None:
        """Release the backups that have been idle for ten minutes."""
        for number, (_backup, used) in list(self._open.items()):
            if used < now - CURSOR_IDLE_SECONDS_MAX:
                self.end(number)
