"""Keeps the host strings in `config.shards` current as replica-set membership changes.

A router or shard that starts later finds a replica set only through this document, so it must list
live members even after all the original ones have been replaced. A standalone shard that
becomes a replica set is followed too. A shard that keeps none of its addresses is not, because it
looks exactly like a copy of the shard; `addShard` confirms such a move.
"""

from __future__ import annotations

import asyncio
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import CatalogStore
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_shardsvr.core.role import ReplicationRole
from psdb_wire.connectors import addresses, is_same_set, set_name

POLL_SECONDS: Final = 1.0


def is_named(row: Document, name: str) -> bool:
    """Return whether `name` is a shard's id, host string, replica-set name or member address."""
    host: str = row["host"]
    if name in (row["_id"], host):
        return True
    if set_name(name):
        return set_name(name) == set_name(host)
    return name.lower() in addresses(host)


def shard_at(store: CatalogStore, host: str) -> str:
    """Return the name of the PSDB shard that is registered with a host string, or ""."""
    rows = store.unordered("shards")
    return next((row["_id"] for row in rows if row["host"] == host and "engine" not in row), "")


async def follow(cluster: ClusterContext, role: ReplicationRole) -> None:
    """Record changes in the membership of the shards' replica sets, until cancelled."""
    while True:
        await asyncio.sleep(POLL_SECONDS)
        if not role.is_primary:
            continue
        try:
            await _record_changes(cluster)
        except MongoError as error:
            cluster.log.warning(
                471694, "Failed to update a shard's hosts in the catalog", error=str(error)
            )


async def _record_changes(cluster: ClusterContext) -> None:
    changed = [row["_id"] for row in cluster.store.shards() if _changed_host(cluster.peers, row)]
    if not changed:
        return
    await cluster.store.ready("shards")
    for name in changed:
        row = cluster.store.find("shards", name)
        host = None if row is None else _changed_host(cluster.peers, row)
        if row is None or host is None:
            continue
        cluster.store.write([("shards", {**row, "host": host})])
        cluster.log.info(
            471693, "Updating the shard registry with confirmed replica set", connectionString=host
        )


def _changed_host(peers: ClusterPeers, row: Document) -> str | None:
    """Return a shard's new host string if its membership has changed, and None otherwise."""
    if "engine" in row and not set_name(row["host"]):
        return None
    host: str | None = peers.peer(row["host"]).follow()
    return None if host is None or is_same_set(host, row["host"]) else host
