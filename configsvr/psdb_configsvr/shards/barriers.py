"""Write barriers, with which a drop holds back the writes that it would destroy.

A drop continues after its client has received an error, and that client may then write again. So
the drop first raises a barrier on each shard that could acknowledge such a write: the primary shard
and the owners of chunks. Only then does it write its state document, which makes it irrevocable.

- Until then, it has had no effect. It waits for an owner that is down, as MongoDB does, and is
  abandoned if its router stops waiting or the config primary changes.
- From then on, the barriers stay until the data is gone, because a shard waits for the drop before
  it fences (`wait_for_end`). Other shards may be down: they have nothing that a client could write.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import Any, Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog import engines
from psdb_configsvr.catalog.chunks import ChunkMap
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import COORDINATORS
from psdb_configsvr.shards.participants import command_on, unblock
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.coordination.coordinator import Coordinator

_PRIMARY_SHARD_SECONDS: Final = 15.0
"""How long a drop waits for its primary shard. MongoDB's router then fails too."""
_PAUSE_SECONDS: Final = 0.2


async def raise_barrier(change: Coordinator[ClusterContext], shard: str) -> None:
    """Raise the latest attempt's barrier on a shard."""
    fields = {"id": change.document["attempt"], "ns": change.ns, "barrier": change.kind.barrier}
    await command_on(change.context, shard, {"_shardsvrHoldWrites": 1, **fields})


async def prepare_drop(change: Coordinator[ClusterContext], collections: list[Document]) -> None:
    """Raise the barriers of a drop, which must then begin without another `await`.

    Args:
        collections: The catalog's documents of the tracked collections that it drops.
    """
    store = change.context.store
    database = store.find("databases", change.ns.partition(".")[0])
    # Another engine has no barrier. Its routers get no lease instead.
    is_native = database is not None and not engines.is_foreign(store, database["primary"])
    primary = [database["primary"]] if database and is_native else []
    holders = {shard for row in collections for shard in ChunkMap(store, row).owners}
    owners = sorted(holders.difference(primary))
    attempt = Binary(store.world.random.uuid(), 4)
    change.document |= {"attempt": attempt, "blocked": [*primary, *owners]}
    limits = dict.fromkeys(primary, _PRIMARY_SHARD_SECONDS) | dict.fromkeys(owners, inf)
    tasks = [asyncio.ensure_future(_insist(change, *limit)) for limit in limits.items()]
    try:
        await asyncio.gather(*tasks)
        await store.ready("chunks", "collections", "tags", COORDINATORS)
    except (MongoError, asyncio.CancelledError) as error:
        for task in tasks:
            task.cancel()
        if change.is_abandoned or isinstance(error, MongoError):
            change.service.spawn(unblock(change))
        raise


async def _insist(change: Coordinator[ClusterContext], shard: str, seconds: float) -> None:
    """Raise a drop's barrier, with retries for as long as the shard is busy or may come back."""
    store = change.context.store
    end = store.world.clock.monotonic() + seconds
    while store.find("shards", shard) is not None:
        try:
            await raise_barrier(change, shard)
        except MongoError as error:
            if error.code != Code.LOCK_BUSY and store.world.clock.monotonic() >= end:
                raise
            await asyncio.sleep(_PAUSE_SECONDS)
        else:
            return


def _has_barriers(change: Coordinator[Any]) -> bool:
    return bool(change.kind.barrier) and "attempt" in change.document


def _is_dropping(change: Coordinator[Any]) -> bool:
    return change.kind.destroys and _has_barriers(change)


def is_being_dropped(cluster: ClusterContext, ns: str) -> bool:
    """Return whether a drop of a collection or of its database has chosen its barriers."""
    names = ns, ns.partition(".")[0]
    return any(one.ns in names and _is_dropping(one) for one in cluster.coordinators.running)


async def wait_for_end(cluster: ClusterContext, op: Operation, attempt: Binary) -> None:
    """Wait for the drop whose barriers have an id, if there is one."""
    await _wait(cluster, op, lambda one: _is_dropping(one) and one.document["attempt"] == attempt)


async def wait_for_database(cluster: ClusterContext, op: Operation, ns: str) -> None:
    """Wait for a drop or move of a collection's database, before a change of that collection."""
    db = ns.partition(".")[0]
    await _wait(cluster, op, lambda one: one.ns == db and _has_barriers(one))


async def _wait(
    cluster: ClusterContext, op: Operation, selects: Callable[[Coordinator[Any]], bool]
) -> None:
    running = cluster.coordinators.running
    while change := next((one for one in running if selects(one) and not one.answer.done()), None):
        with suppress(Exception):  # its own clients receive its error
            await op.watch(change.answer)
        op.check()
