"""Work that rests on where a collection is, until what is known of that holds."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from psdb_base.errors import MongoError, without_frames
from psdb_router.catalog.routing_table import RoutingTable

T = TypeVar("T")
ATTEMPTS_MAX: Final = 20


async def retry_on_stale(routing: RoutingTable, ns: str, work: Callable[[], Awaitable[T]]) -> T:
    """Do what rests on where a collection is; again, after a look, when a shard says it is stale.

    Args:
        routing: What is forgotten when it is stale.
        ns: The collection.
        work: Looks where the collection is, and relies on it. Each time it has to begin anew, or
            go on with what is left: whatever a shard found stale it has not done.

    Raises:
        MongoError: Any other error; that of the last attempt when the routing does not come to
            rest.

    """
    attempt = 0
    while True:
        try:
            return await work()
        except MongoError as error:
            attempt += 1
            if not routing.invalidate_for(error, ns) or attempt == ATTEMPTS_MAX:
                raise
            without_frames(error)
        await asyncio.sleep(0.001 * (attempt - 1) ** 2)
