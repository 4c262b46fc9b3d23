"""Periodic no-op entries, which advance the cluster time on an idle primary."""

from __future__ import annotations

import asyncio
from typing import Final

from psdb_base.errors import MongoError
from psdb_server.parameters import Parameters
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.storage import Storage

INTERVAL: Final = "periodicNoopIntervalSecs"
ENABLED: Final = "writePeriodicNoops"


async def write(storage: Storage, role: ReplicationRole, parameters: Parameters) -> None:
    """Append a no-op after each `periodicNoopIntervalSecs` without a write."""
    seen = 0
    while True:
        await asyncio.sleep(parameters[INTERVAL])
        await storage.fsync_lock.until_thawed()
        engine = storage.engine
        if role.is_primary and parameters[ENABLED] and engine.log_end == seen:
            try:
                engine.writer.append_noop()
            except MongoError:  # the disk has failed, which is reported elsewhere
                return
        seen = engine.log_end
