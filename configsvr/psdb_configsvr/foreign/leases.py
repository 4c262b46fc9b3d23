"""Leases of routers on databases that another engine holds: its stand-in for a critical section.

A router acknowledges a write only within a lease, counted from when it asked, or after it was
granted another one. To hold writes back, no lease is granted for new writes; those that have begun
may renew theirs. When the last one has run out the database is *sealed*: all that was or will be
acknowledged is there. Nothing of this is logged: a new primary begins another attempt, and waits
as if it had just granted a lease.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from psdb_configsvr.catalog.context import ClusterContext

LEASE_SECONDS: Final = 1.0
WAIT_SECONDS: Final = 1.1 * LEASE_SECONDS
"""Clocks differ in their pace."""


@asynccontextmanager
async def sealed(cluster: ClusterContext, db: str) -> AsyncIterator[None]:
    """Hold all routers' writes to a database back."""
    seals, now = cluster.seals, cluster.store.world.clock.monotonic
    seals[db] = now() + WAIT_SECONDS
    try:
        while (left := seals[db] - now()) > 0:  # noqa: ASYNC110 -- it waits for a time
            await asyncio.sleep(left)
        yield
    finally:
        del seals[db]
