"""The TTL monitor, which deletes documents whose date in a TTL index has expired.

It runs on the primary every `ttlMonitorSleepSecs` (60) while `ttlMonitorEnabled` is set. The
deletes are logged as ordinary effects, so secondaries never consult their own clocks. A pass
deletes in small write units and yields to the event loop between them.

Orphans never expire. Their owner decides that, and reports it to change streams. Nor do the
documents of users expire under a write block.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from bson.datetime_ms import DatetimeMS

from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.documents import order
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import yield_point
from psdb_query.bounds.ranges import PREFIX_END
from psdb_server.parameters import Parameters
from psdb_shardsvr.catalog.settings import WRITE_BLOCK, Settings
from psdb_shardsvr.catalog.timeseries import last_expired_ms
from psdb_shardsvr.concurrency.write_admission import WriteAdmission
from psdb_shardsvr.core.storage import Storage
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_world.ports import World

SLEEP: Final = "ttlMonitorSleepSecs"
UNIT_DOCUMENTS: Final = 128


class TtlMonitor:
    """The background task that deletes expired documents.

    Attributes:
        passes, deleted: The counters of `serverStatus`.
        rescheduled: Set when `ttlMonitorSleepSecs` changes, to end the current pause.

    """

    def __init__(
        self,
        world: World,
        parameters: Parameters,
        storage: Storage,
        admission: WriteAdmission,
        is_orphan: Callable[[Collection, Record], bool] = lambda _collection, _record: False,
        settings: Settings | None = None,
    ) -> None:
        self._is_orphan = is_orphan
        self._settings = settings
        self._world = world
        self._parameters = parameters
        self._storage = storage
        self._admission = admission
        self.passes = 0
        self.deleted = 0
        self.rescheduled = asyncio.Event()

    async def run(self) -> None:
        """Run a pass periodically, until canceled."""
        log = self._world.log.bind(component="INDEX")
        while True:
            await self._pause()
            if not self._parameters["ttlMonitorEnabled"] or not self._admission.may_start():
                continue
            deleted = self.deleted
            try:
                await self.sweep()
            except MongoError as error:
                log.warning(5400703, "TTL pass ended early", error=str(error))
            self.passes += 1
            log.debug(1, 7100010, "TTL pass done", numDeleted=self.deleted - deleted)

    async def _pause(self) -> None:
        """Sleep for `ttlMonitorSleepSecs`, honoring changes to it during the sleep."""
        clock = self._world.clock
        begun = clock.monotonic()
        while (left := begun + self._parameters[SLEEP] - clock.monotonic()) > 0:
            self.rescheduled.clear()
            try:
                async with asyncio.timeout(left):
                    await self.rescheduled.wait()
            except TimeoutError:
                return

    async def sweep(self) -> None:
        """Make one pass over all TTL indexes."""
        for db in self._storage.engine.databases():
            for collection in list(self._storage.engine.collections(db)):
                for index in list(collection.indexes.values()):
                    if index.expire_after_seconds is not None:
                        await self._sweep_index(collection, index)
                await self._sweep_collection(collection)

    def _may_delete(self, collection: Collection) -> bool:
        settings = None if collection.db in INTERNAL_DATABASES else self._settings
        return self._admission.may_start() and not (settings and settings.get(WRITE_BLOCK))

    def _now_ms(self, collection: Collection) -> int:
        """Return the time of expiry. The server's own records ignore the clock of tests."""
        if collection.db in INTERNAL_DATABASES:
            return self._world.clock.now_ms()
        return self._world.application_ms()

    async def _sweep_collection(self, collection: Collection) -> None:
        """Apply the `expireAfterSeconds` option of a clustered or time series collection."""
        seconds = collection.options.get("expireAfterSeconds")
        if seconds is None:
            return
        if collection.is_clustered and collection.id_index is not None:
            await self._sweep_index(collection, collection.id_index, float(seconds))
        elif collection.is_timeseries:
            await self._sweep_measurements(collection, float(seconds))

    async def _sweep_measurements(self, collection: Collection, seconds: float) -> None:
        """Delete expired measurements, reading only the zones that may have one."""
        zone_map = collection.zone_map
        assert zone_map is not None
        horizon_ms = last_expired_ms(collection, seconds, self._now_ms(collection))
        horizon = order.key(DatetimeMS(horizon_ms))
        for first in zone_map.expiring(horizon):
            await collection.until_free()
            if not self._may_delete(collection) or collection.dropped:
                return
            rids = range(first, first + zone_map.size)
            collection.warm(records := collection.read_all(rids))
            unit, kept = self._storage.engine.unit("ttl"), []
            for record in records:
                time = zone_map.time_of(record) or PREFIX_END
                if time > horizon or self._is_orphan(collection, record):
                    kept.append(time)
                else:
                    unit.delete(collection, record)
                    self.deleted += 1
            unit.commit()
            if kept:
                zone_map.advance(first, min(kept))
            await yield_point()

    async def _sweep_index(
        self, collection: Collection, index: Index, seconds: float | None = None
    ) -> None:
        after: tuple[bytes, int] | None = None
        while True:
            while collection.busy is not None:
                await collection.busy.wait()
            if not self._may_delete(collection):
                return
            if self._storage.engine.collection(collection.db, collection.name) is not collection:
                return
            now_ms = self._now_ms(collection)
            if collection.is_timeseries and index.expire_after_seconds is not None:
                horizon = last_expired_ms(collection, index.expire_after_seconds, now_ms)
                found = index.expired(horizon, UNIT_DOCUMENTS, 0, after)
            else:
                found = index.expired(now_ms, UNIT_DOCUMENTS, seconds, after)
            if not found or collection.indexes.get(index.name) is not index:
                return
            unit = self._storage.engine.unit("ttl")
            for rid in dict.fromkeys(rid for _key, rid in found):
                record = collection.get(rid)
                if record is None or collection.has_write_intent(rid):
                    continue  # the next pass retries a record that a transaction holds
                if not self._is_orphan(collection, record):
                    unit.delete(collection, record)
                    self.deleted += 1
            unit.commit()
            after = found[-1]
            await yield_point()
