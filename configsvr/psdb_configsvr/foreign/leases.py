"""Leases on foreign databases, which replace the critical section that another engine lacks.

A router acknowledges a write only while it holds a lease, counted from the time of its request, or
after it has been granted a new one. To block writes, the config server stops granting leases for
new writes; running writes may renew theirs. When the last lease has expired, the database is
*sealed*: it contains every write that was or will be acknowledged. Leases are not persisted. A new
primary starts another attempt, and waits as if it had just granted one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from psdb_configsvr.catalog.context import ClusterContext

LEASE_SECONDS: Final = 1.0
WAIT_SECONDS: Final = 1.1 * LEASE_SECONDS
"""The lease period, plus a margin for clock drift."""


@asynccontextmanager
async def sealed(cluster: ClusterContext, db: str) -> AsyncIterator[None]:
    """Block every router's writes to a database."""
    seals, now = cluster.seals, cluster.store.world.clock.monotonic
    seals[db] = now() + WAIT_SECONDS
    try:
        while (left := seals[db] - now()) > 0:  # noqa: ASYNC110 -- a renewal moves the deadline
            await asyncio.sleep(left)
        yield
    finally:
        del seals[db]
