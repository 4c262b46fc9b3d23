"""The loop that applies committed log entries, in batches that do not block the event loop.

`psdb_store.log.applier` replays each entry's effects.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import in_background
from psdb_shardsvr.replication.consensus.storage_queue import StorageQueue
from psdb_store.engine import Engine
from psdb_store.errors import StorageDamagedError
from psdb_world.background import BackgroundTasks
from psdb_world.futures import shield
from psdb_world.log import Logger

APPLY_ENTRIES: Final = 128
"""The maximum number of entries that a follower applies without a pause."""


class ApplyDriver(Protocol):
    """The part of `Driver` that applying entries depends on."""

    engine: Engine
    log: Logger
    tasks: BackgroundTasks
    storage: StorageQueue
    noop_index: int
    is_closed: bool
    applies: Callable[[], bool]
    on_progress: Callable[[], None]

    def schedule(self) -> None: ...


class ApplyLoop:
    """Advances the engine to the Raft commit index.

    A leader has already executed the entries, so it advances in one step. A follower applies one
    batch at a time. It prepares an entry in slices first if that is large or creates an index. A
    delayed member stops before the first entry that is not due.

    Attributes:
        committed: The Raft commit index.
    """

    def __init__(self, driver: ApplyDriver, committed: int) -> None:
        self.committed = committed
        self._ahead_in = 0  # the term for which `catch_up` applies entries, committed or not
        self._driver = driver
        self._is_queued = False
        self._preparing: asyncio.Task[None] | None = None

    def advance(self, index: int) -> None:
        self.committed = max(self.committed, index)

    def run(self, *, has_waited: bool = False) -> None:
        """Apply the next batch of committed entries, after a pause if checkpoints lag behind."""
        driver, engine = self._driver, self._driver.engine
        if driver.storage.is_busy or self._preparing is not None or driver.is_closed:
            return
        target = self.committed
        if target <= engine.commit_index:
            return
        if driver.noop_index == 0:
            if self._ahead_in or not driver.applies():
                return
            if engine.schedule.is_behind and not has_waited:
                self._preparing = self._driver.tasks.keep(self._throttle())
                return
            if self._must_load():
                return
            applier = engine.state.applier
            target = self._due(
                applier.within_bytes(min(target, engine.commit_index + APPLY_ENTRIES))
            )
            build = applier.next_to_precompute(target)
            if build == applier.applied.index + 1 == engine.commit_index + 1:
                self._preparing = self._driver.tasks.keep(self._build(build))
                return
            target = target if build is None else build - 1
            if target <= engine.commit_index:
                return
        engine.raft_log.advance_commit(target)
        if engine.commit_index < self.committed and not self._is_queued:
            self._is_queued = True
            in_background(self._run_queued, is_awaited=True)  # by reads, and by an election
        driver.on_progress()
        driver.schedule()

    def _run_queued(self) -> bool:
        """Apply a batch, and return whether to go on. What prevents one calls `run` later."""
        engine = self._driver.engine
        applied = engine.commit_index
        try:
            self.run()
        finally:
            self._is_queued = applied < engine.commit_index < self.committed
        return self._is_queued

    def _due(self, index: int) -> int:
        """Return the last position up to `index` whose entry need not wait for a delay."""
        engine = self._driver.engine
        seconds, after = engine.state.delay_of(engine.member.id, engine.member.marks)
        if not seconds:
            return index
        written_ms = engine.world.clock.now_ms() - seconds * 1000
        return min(index, max(after, engine.state.applier.written_until(index, written_ms)))

    def _must_load(self) -> bool:
        """Return whether the next entry is only on disk. If so, start to read it."""
        engine = self._driver.engine
        if engine.state.applier or not engine.raft_log.has_backlog:
            return False
        self._preparing = self._driver.tasks.keep(self._load())
        return True

    async def _load(self) -> None:
        try:
            await self._driver.engine.raft_log.load()
        finally:
            self._preparing = None
        self._driver.schedule()  # a new leader may be waiting to begin its term
        self.run()

    def catch_up(self, term: int) -> bool:
        """Apply a batch of the rest of the log, as a new leader must before its term begins.

        Return True instead if only one ordinary batch remains.
        """
        if self._preparing is not None or self._must_load():
            return False
        state, end = self._driver.engine.state, self._driver.engine.log_end
        applier, first = state.applier, state.applier.applied.index + 1
        target = applier.within_bytes(min(end, first + APPLY_ENTRIES))
        build = applier.next_to_precompute(target)
        if build is None and target >= end:
            return True
        self._ahead_in = term
        if build == first and state.commit_prerequisites():
            self._preparing = self._driver.tasks.keep(self._build_ahead(first, term))
        else:
            state.apply_to(target if build is None else max(first, build - 1))
            self._driver.schedule()
        return False

    def end_catch_up(self) -> bool:
        """Stop catching up, and return whether that may have applied uncommitted entries."""
        term, self._ahead_in = self._ahead_in, 0
        return bool(term)

    async def _throttle(self) -> None:
        try:
            await self._driver.engine.schedule.throttle()
        finally:
            self._preparing = None
        self._driver.schedule()  # a new leader may be waiting to begin its term
        self.run(has_waited=True)

    async def _build_ahead(self, index: int, term: int) -> None:
        driver, engine = self._driver, self._driver.engine
        try:
            if self._ahead_in == term:
                await engine.state.applier.precompute(engine.options.slice_documents)
            if self._ahead_in == term:
                engine.state.apply_to(index)
        except StorageDamagedError as error:
            engine.writer.fail(error.copy())
        finally:
            self._preparing = None
        driver.schedule()

    async def _build(self, index: int) -> None:
        """Prepare an entry in slices, and then apply it."""
        driver, engine = self._driver, self._driver.engine
        try:
            await engine.state.applier.precompute(engine.options.slice_documents)
        except MongoError as error:
            # Applying the entry fails in the same way, and handles the consequences for the store.
            driver.log.bind(component="INDEX").error(
                7200004, "Cannot build an index", error=str(error)
            )
        finally:
            self._preparing = None
        if driver.is_closed or driver.engine is not engine:
            return
        driver.schedule()  # a new leader may be waiting to begin its term
        if engine.commit_index + 1 == index <= self.committed:
            engine.raft_log.advance_commit(index)
        self.run()

    async def prepared(self) -> None:
        """Wait for the running preparation, which may write the pages of an index."""
        if self._preparing is not None:
            await asyncio.gather(shield(self._preparing), return_exceptions=True)

    def cancel(self) -> None:
        """Cancel the running preparation."""
        if self._preparing is not None and self._preparing is not asyncio.current_task():
            self._preparing.cancel()
