"""The retry loop for operations that a shard rejects because their routing is stale."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from psdb_base.errors import MongoError, without_traceback
from psdb_router.catalog.routing_table import RoutingTable

T = TypeVar("T")
ATTEMPTS_MAX: Final = 20


async def retry_on_stale(routing: RoutingTable, ns: str, work: Callable[[], Awaitable[T]]) -> T:
    """Run `work`; on a stale-routing error, invalidate the cached placement and run it again.

    Each call of `work` must look up the placement of `ns` itself, and then either start over or
    continue with the remainder: a shard does not execute a request that it rejects as stale.

    Raises any other error at once, and the stale-routing error after `ATTEMPTS_MAX` attempts.
    """
    attempt = 0
    while True:
        try:
            return await work()
        except MongoError as error:
            attempt += 1
            if not routing.invalidate_for(error, ns) or attempt == ATTEMPTS_MAX:
                raise
            without_traceback(error)
        await asyncio.sleep(0.001 * (attempt - 1) ** 2)
