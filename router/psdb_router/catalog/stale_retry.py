"""The retry loop around every routed command: the cache only chooses where to ask.

Usually an attempt sends its versions to a shard, which rejects them if they are stale. But a router
also decides alone, as when it refuses an upsert without the shard key, and the key may have changed
since it was cached. An attempt that has asked no server is therefore checked with the config
server. It has had no effect, so it can be repeated.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError, is_interruption, without_traceback
from psdb_router.catalog.attempts import ATTEMPT, Attempt, note_confirmed
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.past_placements import placement_at
from psdb_router.catalog.routing_table import REROUTE_CODES, RoutingTable
from psdb_server.dispatch.error_labels import PLACEMENT_CHANGED, SNAPSHOT_CODES

ATTEMPTS_MAX: Final = 20


async def retry_on_stale[T](
    routing: RoutingTable, ns: str, work: Callable[[], Awaitable[T]], at: Timestamp | None = None
) -> T:
    """Run `work`; on a stale-routing error, invalidate the cached placement and run it again.

    Each call of `work` must look up the placement of `ns` itself, and then either start over or
    continue with the remainder: a shard does not execute a request that it rejects as stale.
    If `work` only reads, at the fixed time `at`, and a shard refuses that, the next attempt gets
    the placement of that time. The refusal stands if the former owners cannot be asked.

    Raises any other error at once, and the stale-routing error after `ATTEMPTS_MAX` attempts.
    """
    attempt, past = 0, dict[str, ChunkMap]()
    refusal: MongoError | None = None
    while True:
        try:
            return await _confirmed(routing, work, past)
        except MongoError as error:
            attempt += 1
            if attempt == ATTEMPTS_MAX:
                raise
            if routing.invalidate_for(error, ns):
                past, refusal = {}, None
            elif refusal is not None and error.code == Code.SHARD_NOT_FOUND:
                raise refusal from error  # a former owner has been removed
            elif at is None or past or error.code not in SNAPSHOT_CODES:
                raise
            elif (placement := await placement_at(routing, ns, at)) is None:
                raise
            elif not placement.has_moved and PLACEMENT_CHANGED not in error.extra:
                raise  # the same shards would refuse it again
            else:
                past, refusal = {ns: placement}, error
            without_traceback(error)
        await asyncio.sleep(0.001 * (attempt - 1) ** 2)


async def _confirmed[T](
    routing: RoutingTable, work: Callable[[], Awaitable[T]], past: dict[str, ChunkMap]
) -> T:
    outer = ATTEMPT.get()
    ATTEMPT.set(attempt := Attempt(outer, past))
    try:
        result = await work()
    except MongoError as error:
        if error.code not in REROUTE_CODES and not is_interruption(error):
            await confirm_placements(routing)
        raise
    else:
        if not attempt.is_confirmed:
            await confirm_placements(routing)
        return result
    finally:
        ATTEMPT.set(outer)


async def confirm_placements(routing: RoutingTable) -> None:
    """Raise StaleConfig (13388) if the current attempt has decided alone on a stale placement."""
    attempt = ATTEMPT.get()
    if attempt is None or attempt.is_confirmed:
        return
    for (db, name), placement in list(attempt.used.items()):
        if (db, name) not in attempt.loaded:
            attempt.loaded.add((db, name))
            if await routing.has_changed(db, name, placement):
                raise stale_placement(f"{db}.{name}")
    note_confirmed()


def stale_placement(ns: str) -> MongoError:
    """Return the error that makes `retry_on_stale` look up a collection again."""
    return MongoError(Code.STALE_CONFIG, f"{ns} was changed concurrently", extra={"ns": ns})
