"""The background work of a continuous backup: full backups, merging and pruning.

Each round decides from a new listing alone, so a crash or a second follower changes no decision. An
object is deleted only when others that have been stored, and read again if they are a full backup,
make it unnecessary. No other history is ever touched.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count, groupby
from typing import Final, Never

import msgspec

from psdb.archive import objects
from psdb.archive.history import Full, History, Log
from psdb.archive.objects import FORMAT, DamagedError, Header, Piece, Record
from psdb.archive.pinned import Pieces, Pinned, RunCommand
from psdb.archive.stores import Store
from psdb.directory import backup_files
from psdb.directory.data_directory import BACKUP_INDEX
from psdb.terminal.errors import CommandError
from psdb_base.errors import MongoError
from psdb_world.ports import World

FAILURES: Final = (CommandError, MongoError, OSError)
"""What a server or a destination can cause. The work is repeated after these."""
SOON_SECONDS: Final = 0.1
_THREAD: Final = "backup-upkeep"
_DAY_SECONDS: Final = 86_400
_RETRY_SECONDS: Final = (5.0, 3600.0)
_PART_BYTES: Final = 4 * 1024 * 1024
_JOURNAL_BYTES: Final = 64_000_000
"""A smaller journal is replayed quickly, however small the full backup is."""
_SMALL_BYTES: Final = 1024 * 1024
_MERGED_BYTES: Final = 8 * 1024 * 1024
# With an object every two seconds, a day leaves at most 216 merged objects and 240 others.
_ROUND_SECONDS: Final = 60.0
_RECENT_OBJECTS: Final = 10
_MERGED_OBJECTS: Final = 200


def describe(error: Exception) -> str:
    return error.message if isinstance(error, MongoError) else str(error) or "no answer in time"


class Upkeep:
    """Works on the series that the follower names.

    Attributes:
        is_restorable: Whether a full backup and the logs after it lead to the latest state.
        is_follower_misplaced: The latest listing does not end where the follower continues. The
            last object is lost, or another follower has stored the next, and merged it since.
        confirmed_at: The beginning of the follower's last step that found the history its own.
        problem: The failure of the last round, if any.
    """

    def __init__(
        self, world: World, run: RunCommand, store: Store, report: Callable[[str], None]
    ) -> None:
        self._world, self._run, self._store, self._report = world, run, store, report
        self._history, self.series = "", 0
        self.is_restorable, self.problem = False, ""
        self.is_follower_misplaced, self._following = False, Log(0, 0, 0)
        self.confirmed_at = self._listed_at = -math.inf
        self._is_due, self._is_new_series = asyncio.Event(), asyncio.Event()
        self._damaged: set[str] = set()
        self._oldest_log: tuple[str, int, int] | None = None

    def continue_with(self, history: str, following: Log) -> None:
        """Take note that the follower has attached."""
        self.is_follower_misplaced = False
        if (history, following.series) != (self._history, self.series):
            self._history, self.series, self.is_restorable = history, following.series, False
            self._is_new_series.set()
            self._is_due.set()
        self.note_object(following)

    def note_object(self, following: Log) -> None:
        self._following = following
        if self._world.clock.monotonic() - self._listed_at >= _ROUND_SECONDS:
            self._is_due.set()

    async def _confirm(self, history: str) -> None:
        """Wait for the follower's next step, which shows that the server is still the same.

        An outage is waited out here. As a failure, it would lengthen the pause that follows it.
        """
        began = self._world.clock.monotonic()
        while self.confirmed_at < began:  # noqa: ASYNC110 -- the follower's steps are frequent
            await asyncio.sleep(SOON_SECONDS)
        if history != self._history:
            raise CommandError("the server has been replaced")

    async def run(self) -> Never:
        pause = _RETRY_SECONDS[0]
        while True:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._is_due.wait(), _DAY_SECONDS if self.series else None)
            self._is_due.clear()
            self._is_new_series.clear()
            try:
                await self._round()
            except FAILURES as error:
                if not self.problem:
                    self._report(f"a full backup or its upkeep has failed: {describe(error)}")
                self.problem = describe(error)
                with suppress(TimeoutError):  # a new series cannot be restored until the next round
                    await asyncio.wait_for(self._is_new_series.wait(), pause)
                pause = min(2 * pause, _RETRY_SECONDS[1])
                self._is_due.set()
            else:
                pause, self.problem = _RETRY_SECONDS[0], ""

    async def _round(self) -> None:
        await self._confirm(self._history)
        name, following = self._history, self._following
        self._listed_at = self._world.clock.monotonic()
        history = await self._blocking(History, self._store, name)
        if (name, following.series) != (self._history, self.series):
            return  # another round is due
        own = [log for log in history.logs if log.series == self.series]
        # A log that an earlier listing had shows that only the full backups are missing.
        oldest = (name, history.logs[0].series, history.logs[0].first) if own else None
        is_emptied = history.is_lost and oldest != self._oldest_log
        is_short = not own or is_emptied or own[-1].last + 1 < following.first
        if is_short or (history.logs[-1].series, history.logs[-1].last) >= self._following[:2]:
            self.is_follower_misplaced = True
        if is_short:
            self.is_restorable = False
            raise CommandError(f"{self._store.name} has lost the last objects of {name}")
        self._oldest_log = oldest
        wholes = [one for one in history.fulls if one.is_whole and one.name not in self._damaged]
        latest = next((one for one in reversed(wholes) if one.series == self.series), None)
        chain = history.chain(latest) if latest else []
        self.is_restorable = bool(chain) and chain[-1] == own[-1]
        if not (latest and self.is_restorable) or await self._is_outdated(history, latest, chain):
            try:
                await self._take_full(history.name, own[-1])
            except OSError:  # the destination may be full
                await self._prune(history, wholes)
                raise
            self._is_due.set()
            return
        if await self._prune(history, wholes):  # first, because merging needs room
            self._is_due.set()
        else:
            await self._merge(history, own)

    async def _is_outdated(self, history: History, full: Full, chain: list[Log]) -> bool:
        if sum(log.size for log in chain[1:]) > max(sum(full.parts.values()), _JOURNAL_BYTES):
            return True
        if full.time >> 32 >= self._horizon(history):
            return False
        last = (await self._blocking(history.read_log, chain[-1]))[-1]
        return last.header.time >= full.time

    def _horizon(self, history: History) -> int:
        """Return the second from which every moment must stay restorable."""
        return self._world.clock.now_ms() // 1000 - history.keep[1]

    # -- full backups ----------------------------------------------------------------------------

    async def _take_full(self, history: str, log: Log) -> None:
        pinned = await Pinned.begin(self._run)
        wall, time, unique = pinned.wall, pinned.time, self._world.random.uuid().hex()[:8]
        name = f"full-{log.series:04}-{log.last}-{time}-{wall}-{unique}"
        full = Full(time, wall, log.series, log.last, name, {})
        numbers, names = count(), list[str]()

        async def store(pieces: list[tuple[str, bytes]], *, is_last: bool = False) -> None:
            number = next(numbers)
            header = Header(FORMAT, name, number, [Piece(path, len(data)) for path, data in pieces])
            content = await self._blocking(objects.encode, [Record(header, [d for _, d in pieces])])
            names.append(full._replace(total=(number + 1) * is_last).part_name(number))
            await self._create(history, names[-1], content)

        async def write(pieces: Pieces) -> None:
            await self._confirm(history)
            part, size = [], 0
            async for piece in pieces:
                part.append(piece)
                if (size := size + len(piece[1])) >= _PART_BYTES:
                    await store(part)
                    part, size = [], 0
            await store(part)

        try:
            await pinned.copy(write, self._world.clock.now_ms())
        except FAILURES:
            with suppress(OSError):  # pruning finds the rest
                await self._delete(history, names)
            raise
        index = msgspec.json.encode(backup_files.new_index(pinned.log_ends)) + b"\n"
        await store([(BACKUP_INDEX, index)], is_last=True)
        self._report(f"stored a full backup of {pinned.size / 1e6:,.1f} MB in {history}")

    # -- merging ---------------------------------------------------------------------------------

    async def _merge(self, history: History, logs: list[Log]) -> None:
        """Join the stretches of small objects. The last one waits until it is long."""
        older = logs[:-_RECENT_OBJECTS]

        def stretch(numbered: tuple[int, Log]) -> int | None:
            at, log = numbered  # the difference changes at a missing object
            return log.first - at if log.first == log.last and log.size < _SMALL_BYTES else None

        for key, group in groupby(enumerate(older), stretch):
            small = [log for _, log in group]
            if key is not None and (small[-1] != older[-1] or len(small) >= _MERGED_OBJECTS):
                while len(small) > 1:
                    small = small[await self._merge_first(history, small) :]
        for log in history.superseded:  # a follower was interrupted after it had merged them
            (whole,) = [one for one in history.logs if _covers(one, log)][:1]
            await self._blocking(history.read_log, whole)
            await self._delete(history.name, [log.name])

    async def _merge_first(self, history: History, logs: list[Log]) -> int:
        """Replace the first objects by one, and return their number."""
        records, size = list[Record](), 0
        for log in logs:
            try:
                records += await self._blocking(history.read_log, log)
            except DamagedError as error:  # the next listing shows the gap, which needs a full one
                self._report(f"{error}, so the backup has a gap")
                await self._delete(history.name, [log.name])
                self._is_due.set()
                return len(logs)
            if (size := size + records[-1].size) >= _MERGED_BYTES:
                break
        if len(records) > 1:
            merged = logs[0]._replace(last=records[-1].header.number)
            content = await self._blocking(objects.encode, records)
            await self._create(history.name, merged.name, content)
            await self._blocking(history.read_log, merged)
            await self._delete(history.name, [log.name for log in logs[: len(records)]])
        return len(records)

    # -- pruning ---------------------------------------------------------------------------------

    async def _prune(self, history: History, wholes: list[Full]) -> bool:
        """Delete what precedes the last full backup that is not after the horizon.

        Return whether that has outdated the listing.
        """
        abandoned = max((one.time for one in wholes), default=0) - (_DAY_SECONDS << 32)
        fulls = [one for one in history.fulls if not one.total and one.time < abandoned]
        logs: list[Log] = []
        horizon = self._horizon(history)
        if base := next((one for one in reversed(wholes) if one.time >> 32 < horizon), None):
            earlier = [one for one in history.fulls if one.time < base.time and one not in fulls]
            first = min((one.series, one.log) for one in history.fulls if one.time >= base.time)
            logs = [log for log in history.logs if (log.series, log.last) < first]
            if (earlier or logs) and not await self._is_intact(history, base):
                return True
            fulls += earlier
        # The last part is first, so that an interruption leaves no backup that seems to lack one.
        parts = [one.part_name(n) for one in fulls for n in sorted(one.parts, reverse=True)]
        await self._delete(history.name, [*parts, *(log.name for log in logs)])
        return bool(parts or logs)

    async def _is_intact(self, history: History, full: Full) -> bool:
        try:
            for number in full.parts:
                await self._blocking(history.read_part, full, number)
        except DamagedError as error:
            self._report(f"{error}, so an earlier full backup is kept")
            self._damaged.add(full.name)
        return full.name not in self._damaged

    async def _create(self, history: str, name: str, content: bytes) -> None:
        with suppress(FileExistsError):  # a repeated request, or another follower's equal merge
            await self._blocking(self._store.create, history, name, content)

    async def _delete(self, history: str, names: list[str]) -> None:
        for name in names:
            await self._blocking(self._store.delete, history, name)

    async def _blocking[T](self, work: Callable[..., T], *arguments: object) -> T:
        return await self._world.disk.submit(_THREAD, partial(work, *arguments))


def _covers(whole: Log, part: Log) -> bool:
    return whole.series == part.series and whole.first <= part.first and part.last <= whole.last
