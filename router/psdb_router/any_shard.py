"""The choice of a shard for a request that several shards could answer equally well.

Examples are a collection's list of indexes, a query that can match nothing, and a read of a missing
database. Such a request must not depend on one particular shard, which may be down.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from psdb_base.errors import MongoError
from psdb_server.dispatch.error_labels import OUTAGE_CODES
from psdb_server.peers.shards import Shard

_TURN_SECONDS: Final = 1.0


def is_down(shard: Shard) -> bool:
    """A replica set also lacks a primary before its first contact, but has no failures then."""
    return shard.lacks_primary() and bool(shard.failures())


def seems_down(shard: Shard) -> bool:
    """Like `is_down`, but also for a standalone, whose last failure may be outdated."""
    return is_down(shard) or 0 < len(shard.failures()) == len(shard.pools())


async def first_answer[T](
    shards: Sequence[Shard], read: Callable[[Shard], Awaitable[T]]
) -> T | None:
    """Give each shard that is not down a short turn at a read, because a monitor may be late.

    Returns None if there is no choice, or if no shard answers in its turn. The caller then waits
    for the first shard that is not down, since all may merely be slow.
    """
    candidates = [shard for shard in shards if not seems_down(shard)]
    for shard in candidates if len(candidates) > 1 else ():
        try:
            async with asyncio.timeout(_TURN_SECONDS):
                return await read(shard)
        except TimeoutError:
            continue
        except MongoError as error:
            if error.code not in OUTAGE_CODES:
                raise
    return None
