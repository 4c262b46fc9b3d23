"""The hosts in `config.shards` follow the members of the shards' sets.

A router or shard that starts later knows a set by its row alone, so the row has to name members
that are there, also when all of the first ones are gone.
"""

from __future__ import annotations

import asyncio
from typing import Final

from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_configsvr.catalog.context import ClusterContext
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_shardsvr.core.role import ReplicationRole
from psdb_wire.connectors import addresses, is_same_set, set_name

LOOK_SECONDS: Final = 1.0


def is_named(row: Document, name: str) -> bool:
    """Tell whether a name is a shard's: its id, its host, its set, or the address of a member."""
    host: str = row["host"]
    if name in (row["_id"], host):
        return True
    if set_name(name):
        return set_name(name) == set_name(host)
    return name.lower() in addresses(host)


async def follow(cluster: ClusterContext, role: ReplicationRole) -> None:
    """Write down each change of a shard's set, for ever."""
    while True:
        await asyncio.sleep(LOOK_SECONDS)
        if not role.is_primary:
            continue
        try:
            await _look(cluster)
        except MongoError as error:
            cluster.log.warning(
                471694, "The hosts of a shard could not be written down", error=str(error)
            )


async def _look(cluster: ClusterContext) -> None:
    changed = [row["_id"] for row in cluster.store.shards() if _news(cluster.peers, row)]
    if not changed:
        return
    await cluster.store.ready("shards")
    for name in changed:
        row = cluster.store.find("shards", name)
        host = None if row is None else _news(cluster.peers, row)
        if row is None or host is None:
            continue
        cluster.store.write([("shards", {**row, "host": host})])
        cluster.log.info(
            471693, "Updating the shard registry with confirmed replica set", connectionString=host
        )


def _news(peers: ClusterPeers, row: Document) -> str | None:
    """Return a shard's host when its set has other members than its row says."""
    if not set_name(row["host"]):
        return None
    host: str | None = peers.peer(row["host"]).follow()
    return None if host is None or is_same_set(host, row["host"]) else host
