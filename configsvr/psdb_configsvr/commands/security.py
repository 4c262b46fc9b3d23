"""The propagation of security settings to the shards of a cluster with authentication.

That is whether the cluster has had a second shard (`psdb_shardsvr.middleware.direct_access`), and
whether it has a key for cluster times, since routers pass on the signatures of shards. Each new
config primary repeats the announcement, so that it also reaches an upgraded cluster.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from psdb_base.errors import MongoError
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.shards.participants import command_on
from psdb_world.futures import shield

_RETRY_SECONDS: Final = 2.0
_WAIT_SECONDS: Final = 5.0


def announce(member: ConfigMember) -> list[asyncio.Task[None]]:
    """Start the announcement to each shard, if it matters."""
    facts = {
        "twoShards": member.identity.has_had_two_shards,
        "timeKey": member.proofs.stored_key() is not None,
    }
    if not (member.enforces_auth and any(facts.values())):
        return []
    names = [row["_id"] for row in member.cluster.store.shards()]
    return [member.coordinators.spawn(_announce_to(member.cluster, name, facts)) for name in names]


async def announce_and_wait(member: ConfigMember) -> None:
    """Return once the shards know. One that is down learns it later."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_WAIT_SECONDS):
            await shield(asyncio.gather(*announce(member), return_exceptions=True))


async def _announce_to(cluster: ClusterContext, shard: str, facts: dict[str, bool]) -> None:
    while cluster.store.find("shards", shard) is not None:
        with suppress(MongoError):
            await command_on(cluster, shard, {"_shardsvrSetSecurity": 1, **facts})
            return
        await asyncio.sleep(_RETRY_SECONDS)
