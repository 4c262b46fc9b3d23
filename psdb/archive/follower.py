"""The continuous backup of one deployment to one destination.

The follower keeps no state of its own. The deployment records which history is its own, and the
last object of that history has the position in each log:

1. `attach` lists the history, and continues from those positions. A deployment without a record,
   or with logs that do not pass through them, begins a new history. After a gap it begins a series.
2. Every two seconds, it reads the logs. If they have writes, it stores them up to a common time.
3. After any failure of the destination, it returns to 1, because the object may exist after all.
   So it does if the object exists already, which is how two followers share one history.

`upkeep` takes the full backups, merges and prunes, in another task and on another thread. Nothing
here pins a log or delays a client: a destination that is down for too long causes a gap.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from bson.int64 import Int64

from psdb.archive import objects
from psdb.archive.history import SECURED, History, Log
from psdb.archive.objects import FORMAT, DamagedError, Header, Record
from psdb.archive.pinned import RunCommand
from psdb.archive.stores import Store
from psdb.archive.tails import ForeignLogError, GapError, Tail, each, next_cut
from psdb.archive.upkeep import FAILURES, SOON_SECONDS, Upkeep, describe
from psdb.directory.backup_files import SINGLE
from psdb.directory.data_directory import BACKUP_INDEX
from psdb.terminal.errors import CommandError
from psdb_base.documents.values import Document
from psdb_store.log.history import entry_times
from psdb_store.log.segments import START, Position
from psdb_world.ports import World

STEP_SECONDS: Final = 2.0
_THREAD: Final = "backup"
_UNUSABLE_SECONDS: Final = 60.0


class UnusableError(CommandError):
    """The destination lacks the history that the deployment has recorded."""


def _place(log: Log) -> int:
    return log.series << 32 | log.first


class Follower:
    """`follow` does all the work. Before it, `attach` can show whether the destination works.

    Args:
        keep_seconds: The retention to store, if the user has given one.
        report: Prints a line for the operator.
    """

    def __init__(
        self,
        world: World,
        run: RunCommand,
        store: Store,
        keep_seconds: int | None,
        report: Callable[[str], None],
    ) -> None:
        self._world, self._run, self._store, self._report = world, run, store, report
        self._keep_seconds, self._kept_history = keep_seconds, ""
        self._upkeep = Upkeep(world, run, store, report)
        self._history, self._is_secured, self._keep = "", False, (0, 0)
        self._tails: list[Tail] = []
        self._next: Log | None = None
        """The next object to store; None while it is not attached."""
        self._time = self._wall = 0
        self._current_at: float | None = None
        self._problem = ""

    async def has_reached(self) -> bool:
        """Return whether the deployment has ever stored an object at this destination."""
        return bool(self._own(await self._status()).get("hasReached"))

    @property
    def shortfall(self) -> str:
        """What the destination may lack, for a follower that is interrupted."""
        cause = self._problem or self._upkeep.problem
        if not self._upkeep.is_restorable or self._current_at is None:
            lack = "the writes since the start, or a full backup for them,"
        else:
            lack = (
                f"the writes of the last {self._world.clock.monotonic() - self._current_at:.0f} s"
            )
        return f"{lack} are unsent until the next start{f': {cause}' if cause else ''}"

    async def follow(self, stopping: asyncio.Event) -> bool:
        """Store the writes up to the event. Return whether the last of them can be restored."""
        upkeep = asyncio.ensure_future(self._upkeep.run())
        try:
            while not upkeep.done():
                began, is_last = self._world.clock.monotonic(), stopping.is_set()
                pause = await self._try_step()
                if is_last and (self._problem or (pause and self._upkeep.is_restorable)):
                    if self._next is not None and not self._problem:  # so it is this server's
                        with suppress(*FAILURES):
                            await self._status(limit=Int64(_place(self._next)))
                    return not self._problem
                await asyncio.sleep(SOON_SECONDS if is_last and pause else 0)
                with suppress(TimeoutError):
                    remaining = began + pause - self._world.clock.monotonic()
                    await asyncio.wait_for(stopping.wait(), remaining)
            return upkeep.result()
        finally:
            upkeep.cancel()
            await asyncio.gather(upkeep, return_exceptions=True)

    async def _try_step(self) -> float:
        """Return the seconds from the beginning of this step to that of the next."""
        pause, problem = STEP_SECONDS, ""
        try:
            pause = STEP_SECONDS if await self._step() else 0
        except FileExistsError, BlockingIOError:  # another follower is writing
            await asyncio.sleep(SOON_SECONDS)
            pause = 0
        except FAILURES as error:
            problem = describe(error)
            pause = _UNUSABLE_SECONDS if isinstance(error, UnusableError) else pause
        if bool(problem) != bool(self._problem):
            self._report(f"WARNING: nothing is stored: {problem}" if problem else "resumed")
        self._problem = problem
        return pause

    async def _step(self) -> bool:
        """Store the new writes. Return False if more are waiting."""
        began, status = self._world.clock.monotonic(), await self._status()
        is_attached = self._next is not None and not self._upkeep.is_follower_misplaced
        if not is_attached or self._own(status).get("history") != self._history:
            await self.attach()
            status = await self._status()
        try:
            is_current = await self._store_writes(status, began)
        except ForeignLogError as error:
            await self._begin_history(status, f"{error}, so a new history begins")
            return False
        except GapError as error:
            # A trimmed log cannot be compared, so it may be that of an earlier copy of the files.
            if self._next is not None and _place(self._next) > self._own(status)["limit"]:
                reason = "another copy of the deployment has continued this history"
                await self._begin_history(status, f"{reason}, so a new history begins")
                return False
            self._report(f"the backup has a gap, and needs a new full one: {error}")
            await self._begin_series(self._upkeep.series + 1)
            is_current = False
        if is_current:
            self._current_at = began
        return is_current

    async def attach(self) -> None:
        """Find the end of the deployment's history, or begin one."""
        self._next = None
        status = await self._status()
        own = self._own(status)
        if not own:
            if BACKUP_INDEX in await self._blocking(self._store.folders):
                raise CommandError(f"{self._store.name} is a single backup", "name another folder")
            await self._begin_history(status, "")
            return
        history = await self._blocking(History, self._store, own["history"])
        if own["hasReached"] and history.is_lost:
            raise UnusableError(
                f"{self._store.name} has lost the history {history.name}, as an unmounted disk has",
                f"bring it back, or begin anew after `psdb backup {self._store.name} --forget`",
            )
        self._history, self._is_secured = history.name, history.is_secured
        self._keep = history.keep
        await self._continue(history, status)

    async def _continue(self, history: History, status: Document) -> None:
        series = max([0, *(one.series for one in history.fulls), *(x.series for x in history.logs)])
        record = None
        if history.logs and (last := history.logs[-1]).series == series:
            with suppress(DamagedError):
                record = (await self._blocking(history.read_log, last))[-1]
        if record is None:
            await self._begin_series(series + 1, is_first=not series)
            return
        self._tails = [self._tail(name, end, status) for name, end in record.ends().items()]
        self._time, self._wall = record.header.time, record.header.wall
        await self._attached(Log(series, last.last + 1, last.last + 1))

    async def _begin_history(self, status: Document, reason: str) -> None:
        now = time.gmtime(self._world.clock.now_ms() // 1000)
        name = f"{time.strftime('%Y%m%dT%H%M%SZ', now)}-{self._world.random.uuid().hex()[:8]}"
        previous = self._own(status).get("history", "")
        # Of two followers, the first replaces the record, and the second adopts its history.
        await self._run(
            {"_psdbBackupReport": self._store.name, "history": name, "replaces": previous}
        )
        if reason:
            self._report(reason)
        await self.attach()

    async def _begin_series(self, series: int, *, is_first: bool = False) -> None:
        """Store the present end of each log. A full backup from after that makes it restorable."""
        self._next, status = None, await self._status(storing=Int64(_place(Log(series, 0, 0))))
        self._tails = [self._tail(name, START, status) for name in status.get("members", [SINGLE])]
        await each(tail.begin_at_end() for tail in self._tails)
        self._time = self._wall = 0
        await self._store_until(Log(series, 0, 0), 0, is_first=is_first)
        await self._attached(Log(series, 1, 1))

    async def _attached(self, following: Log) -> None:
        self._next = following
        self._upkeep.continue_with(self._history, following)
        await self._status()  # which records that the destination has been reached

    def _tail(self, name: str, before: Position, status: Document) -> Tail:
        return Tail(self._run, name, before, is_routed="members" in status)

    async def _store_writes(self, status: Document, began: float) -> bool:
        try:
            cut = await next_cut(self._tails)
        except FAILURES:
            self._adopt_shards(await self._status())  # the cause may be a removal
            raise
        # The logs continue the history. Upkeep need not wait for an upload, which may lack room.
        await self._secure(status)
        await self._store_retention()
        self._upkeep.confirmed_at = began
        if cut is None:
            return True
        assert self._next is not None
        status = await self._status(storing=Int64(_place(self._next)))
        if self._adopt_shards(status):  # the new shard may have entries before the cut
            return False
        await self._secure(status)
        return await self._store_next(cut)

    async def _store_next(self, cut: int) -> bool:
        log, self._next = self._next, None
        assert log is not None
        was_full = any(tail.is_full for tail in self._tails)
        await self._store_until(log, cut)
        self._next = Log(log.series, log.first + 1, log.first + 1)
        self._upkeep.note_object(self._next)
        return not was_full

    async def _store_until(self, log: Log, cut: int, *, is_first: bool = False) -> None:
        taken = [(tail, tail.until(cut)) for tail in self._tails]
        self._wall = max([self._wall, *(entry_times(lines[-1])[1] for _, lines in taken if lines)])
        pieces, data = map(list, zip(*(tail.piece(lines) for tail, lines in taken), strict=True))
        # A new shard's first entries can precede the time that has been stored already.
        self._time = max(cut, self._time)
        header = Header(FORMAT, str(log.series), log.first, pieces, self._time, self._wall)
        content = await self._blocking(objects.encode, [Record(header, data)])
        create = partial(self._store.create, is_first=is_first)
        await self._blocking(create, self._history, log.name, content)
        for tail, lines in taken:
            tail.discard(lines)

    def _adopt_shards(self, status: Document) -> bool:
        """Follow the shards that were added, and return whether there are any."""
        names, known = status.get("members", [SINGLE]), {tail.name for tail in self._tails}
        for name in sorted(known.difference(names)):
            raise GapError(f"{name} was removed, so its last entries cannot be read")
        self._tails += [self._tail(name, START, status) for name in names if name not in known]
        return len(self._tails) > len(known)

    async def _secure(self, status: Document) -> None:
        if status["secured"] and not self._is_secured:
            await self._mark(SECURED)
            self._is_secured = True

    async def _store_retention(self) -> None:
        """Only once in a history, because two followers with different values would contest it."""
        if self._kept_history != self._history and self._keep_seconds not in (None, self._keep[1]):
            await self._mark(f"keep-{self._keep[0] + 1}-{self._keep_seconds}")
        self._kept_history = self._history

    async def _mark(self, name: str) -> None:
        with suppress(FileExistsError):
            await self._blocking(self._store.create, self._history, name, b"")

    async def _status(self, **more: Int64) -> Document:
        """Report the progress, and return the deployment's members and records."""
        command: Document = {
            "_psdbBackupReport": self._store.name,
            "history": self._history,
            **more,
        }
        command["problem"] = self._problem or self._upkeep.problem
        command["hasReached"] = self._next is not None
        if self._current_at is not None and self._upkeep.is_restorable:
            command["lagMillis"] = int(1000 * (self._world.clock.monotonic() - self._current_at))
        return await self._run(command)

    def _own(self, status: Document) -> Document:
        return next((row for row in status["backups"] if row["name"] == self._store.name), {})

    async def _blocking[T](self, work: Callable[..., T], *arguments: object) -> T:
        return await self._world.disk.submit(_THREAD, partial(work, *arguments))
