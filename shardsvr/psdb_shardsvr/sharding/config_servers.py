"""Keeps the config servers' connection string in the shard identity document up to date.

A restarted shard can then find the config servers even if all their original members are gone.
"""

from __future__ import annotations

import asyncio
from typing import Final

from psdb_base.documents import order
from psdb_base.errors import MongoError
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.shard_identity import SHARD_IDENTITY, VERSION_COLLECTION, ShardIdentity
from psdb_shardsvr.core.storage import Storage
from psdb_store.engine import Engine
from psdb_wire.connectors import is_same_set
from psdb_world.log import Logger

_POLL_SECONDS: Final = 1.0


async def follow(
    storage: Storage,
    role: ReplicationRole,
    identity: ShardIdentity,
    peers: ClusterPeers,
    log: Logger,
) -> None:
    """Persist each membership change of the config server replica set, until canceled."""
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        if not role.is_primary or identity.shard_name is None or identity.config_host is None:
            continue
        try:
            host = peers.config.follow()
            if host is not None and not is_same_set(host, identity.config_host):
                _write(storage.engine, log, host)
        except MongoError as error:
            log.warning(
                7200014, "Failed to store the config server connection string", error=str(error)
            )


def _write(engine: Engine, log: Logger, host: str) -> None:
    collection = engine.collection("admin", VERSION_COLLECTION)
    record = None if collection is None else collection.by_id(order.key(SHARD_IDENTITY))
    if collection is None or record is None:
        return
    with engine.unit() as unit:
        unit.put(collection, {**record.document(), "configsvrConnectionString": host})
        unit.commit()
    log.info(22740, "Updating config server connection string", connectionString=host)
