"""The background work on an index's segments: merging them, paging them out and saving them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from psdb_base.scheduling.pausing import pausable
from psdb_query.search.segments import contents as segments
from psdb_query.search.segments.contents import SegmentedContents
from psdb_shardsvr.search.environment import Environment
from psdb_shardsvr.search.files import IndexFiles

SPILL_BYTES: Final = 256 * 1024
"""A smaller segment stays in memory until it is saved, and a smaller index until shutdown."""
_SAVE_SECONDS: Final = 10.0


async def wait_for(event: asyncio.Event, seconds: float | None) -> None:
    """Wait until an event is set, or for some time at most."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()


class Upkeep:
    """Keeps the segments of an index few, within the memory limit, and saved.

    A failure to write only costs memory, and time at the next start.

    Args:
        digest: Returns that of the data file if the published segments hold exactly its documents.
    """

    def __init__(
        self,
        environment: Environment,
        contents: SegmentedContents,
        files: IndexFiles,
        digest: Callable[[], str | None],
    ) -> None:
        self._environment = environment
        self._clock = environment.engine.world.clock
        self._contents = contents
        self._files = files
        self._digest = digest
        self._changed = asyncio.Event()
        self._saved: tuple[int, str | None] = contents.changes, None
        self._next_save = self._clock.monotonic() + _SAVE_SECONDS
        self._next_spill = 0.0
        self._lock = asyncio.Lock()

    def note_loaded(self, digest: str | None) -> None:
        """Record that the contents are those of the manifest."""
        self._saved = self._contents.changes, digest

    def note_change(self) -> None:
        self._changed.set()

    async def run(self) -> None:
        while True:
            self._changed.clear()
            await self.step()
            # Without a change, the digest can still appear: at the next checkpoint.
            digest = self._digest()
            is_final = digest is not None and self._saved == (self._contents.changes, digest)
            await wait_for(self._changed, None if is_final or self._is_small else _SAVE_SECONDS)

    @property
    def _is_small(self) -> bool:
        return not self._files.exist and self._contents.size_bytes < SPILL_BYTES

    @pausable
    async def step(self) -> None:
        """Do all the work that is due."""
        while self._contents.merge():
            await self._spill()
        await self._spill()
        is_due = self._clock.monotonic() >= self._next_save
        if is_due and not self._is_small and not self._environment.is_locked():
            await self.save()

    async def limit_memory(self) -> None:
        """Page segments out if they are being built faster than `run` does so."""
        if self._files.unstored_bytes(self._contents.snapshot().views) > segments.SEGMENT_BYTES:
            await self._spill()

    async def _spill(self) -> None:
        async with self._lock:
            views = self._contents.snapshot().views
            self._files.account(views)
            if self._clock.monotonic() >= self._next_spill and not self._environment.is_locked():
                with self._writing():
                    await self._files.spill(views, SPILL_BYTES)

    async def save(self) -> None:
        """Write the manifest if it is out of date."""
        async with self._lock:
            self._next_save = self._clock.monotonic() + _SAVE_SECONDS
            views, digest = self._contents.snapshot().views, self._digest()
            state = self._contents.changes, digest
            if state != self._saved and (views or self._files.exist):
                self._files.account(views)
                with self._writing():
                    await self._files.save(views, digest)
                    self._saved = state

    @contextmanager
    def _writing(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            self._next_spill = self._clock.monotonic() + _SAVE_SECONDS
            self._environment.log.warning(7100061, "Cannot write a search index", error=str(error))
