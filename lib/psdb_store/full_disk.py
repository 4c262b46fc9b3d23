"""The life cycle of an engine whose disk is full.

1. A write of the journal or of `member.json` fails for lack of space. The writer refuses all writes
   and fails the waiters, and the uncommitted entries are undone in memory. They keep their
   positions in the log, so that a command which has yet to wait for its commit fails as well.
2. The partial write is cut off the journal, as soon as the file system permits. The derived blocks
   are removed.
3. Once a probe fits, the entries that are not on disk are dropped, and writes resume in a new term.

A failed sync is never retried, because the kernel may have dropped the pages that it could not
write. It ends this cycle for good.
"""

from __future__ import annotations

import asyncio
from contextvars import copy_context
from functools import partial
from typing import TYPE_CHECKING

from psdb_store.errors import DiskFullError, is_disk_full
from psdb_store.files import free_space
from psdb_store.log.journal import THREAD
from psdb_world.background import BackgroundTasks

if TYPE_CHECKING:
    from psdb_store.engine import Engine


class SpaceWaiter:
    """Suspends the writes of an engine, and resumes them when its disk has space again."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._context = copy_context()  # without the deadline of the operation that will fail
        self._tasks = BackgroundTasks(engine.world)
        self._task: asyncio.Task[None] | None = None

    def begin(self, error: DiskFullError) -> None:
        self._engine.raft_log.step_down(error, error)
        self._engine.blocks.note_full_disk()
        if self._task is None and not self._engine.is_closed:
            self._task = self._context.run(self._tasks.supervise, "DiskSpaceWaiter", self._wait)

    async def stop(self) -> None:
        await self._tasks.stop()

    async def _wait(self) -> None:
        await self._attempt(resumes=False)
        while isinstance(self._engine.writer.failure, DiskFullError):
            await asyncio.sleep(free_space.PROBE_SECONDS)
            await self._attempt(resumes=True)
        self._task = None

    async def _attempt(self, *, resumes: bool) -> None:
        engine, disk = self._engine, self._engine.world.disk
        try:
            await engine.journal.rewind()
            if resumes:
                await disk.submit(THREAD, partial(free_space.probe, disk, engine.dbpath))
                await self._store_term()
        except OSError as error:
            if not is_disk_full(error):
                engine.fail_disk(error, "the journal")
            return
        if resumes and isinstance(engine.writer.failure, DiskFullError):
            self._resume()

    async def _store_term(self) -> None:
        """Store the term and vote, which may be what failed."""
        engine, member = self._engine, self._engine.member
        if engine.keeps_membership:
            return  # a member that runs as a standalone has not written yet
        term = max(member.term + engine.options.alone, engine.journal.end.term)
        await member.advance(term, member.vote if term == member.term else None)

    def _resume(self) -> None:
        engine = self._engine
        engine.state.drop_above(engine.journal.durable.index)
        engine.journal.resume()
        engine.writer.failure = engine.writer.refusal = None
        engine.log.info(7100017, "The disk has space again; accepting writes")
        if engine.options.alone and not engine.keeps_membership:
            engine.raft_log.begin_term(engine.member.term)
        engine.on_resumed()
