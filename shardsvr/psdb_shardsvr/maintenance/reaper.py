"""Periodic cleanup of old versions, caches, abandoned backups and idle session records."""

from __future__ import annotations

from typing import Final

from psdb_query.geo.stored_shapes import SHAPE_CACHE
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.concurrency.write_admission import WriteAdmission
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.maintenance.backups import Backups
from psdb_shardsvr.maintenance.idle_timeout import IdleTimeout
from psdb_shardsvr.transactions.snapshot_reads import History
from psdb_world.ports import Clock

_RETRY_SECONDS_MIN: Final = 30 * 60
"""A shorter session timeout must not let the retry of a write apply it again."""


class Reaper:
    def __init__(
        self,
        clock: Clock,
        storage: Storage,
        catalog: LocalCatalog,
        admission: WriteAdmission,
        history: History,
        backups: Backups,
        session_seconds: int,
    ) -> None:
        self.expires_sessions = True
        self._clock = clock
        self._storage = storage
        self._catalog = catalog
        self._admission = admission
        self._history = history
        self._backups = backups
        self._idle_timeout = IdleTimeout(clock, max(session_seconds, _RETRY_SECONDS_MIN))

    async def reap(self) -> None:
        """Run one pass. A session's record is removed some time after its last write."""
        # The primary's clock has dated the history, so a secondary measures it by the log alone.
        now_ms = self._clock.now_ms() if self._admission.may_start() else 0
        self._storage.engine.versions.collect(now_ms)
        self._history.tidy()
        self._storage.engine.catalog.history.prune(now_ms)
        for collection in self._storage.engine.catalog.all():
            if collection.column_cache is not None and collection.column_cache.has_expired():
                collection.column_cache = None
        SHAPE_CACHE.release_if_idle(self._clock.monotonic())
        self._backups.expire(self._clock.monotonic())
        horizon_ms = self._idle_timeout.horizon_ms()
        if horizon_ms is None or not self.expires_sessions or not self._admission.may_start():
            return
        idle = self._storage.engine.sessions.idle_since(horizon_ms)
        if idle:
            await self._catalog.change(self._storage.engine.forget_sessions(idle))
