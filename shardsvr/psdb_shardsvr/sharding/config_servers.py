"""Keeps the shard identity document up to date with the config servers that it names.

A restarted shard can then find the config servers even if all their original members are gone. A
shard that was added before version 0.4.0 adopts their `clusterId`.
"""

from __future__ import annotations

import asyncio
from typing import Final

from psdb_base.errors import MongoError
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_shardsvr.core.role import ReplicationRole
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_wire.connectors import is_same_set
from psdb_world.log import Logger

_POLL_SECONDS: Final = 1.0


async def follow(
    role: ReplicationRole, identity: ShardIdentity, peers: ClusterPeers, log: Logger
) -> None:
    """Persist each change, until canceled."""
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        if not role.is_primary or identity.shard_name is None or identity.config_host is None:
            continue
        try:
            await _update(identity, peers, log)
        except MongoError as error:
            log.warning(7200014, "Failed to update the shard identity", error=str(error))


async def _update(identity: ShardIdentity, peers: ClusterPeers, log: Logger) -> None:
    host, recorded = peers.config.follow(), identity.config_host
    if host is not None and recorded is not None and not is_same_set(host, recorded):
        identity.update({"configsvrConnectionString": host})
        log.info(22740, "Updating config server connection string", connectionString=host)
    elif identity.cluster_id is None:
        reply = await peers.config.command("config", {"find": "version"})
        for row in reply["cursor"]["firstBatch"]:
            if identity.config_host == recorded and identity.cluster_id is None:
                identity.update({"clusterId": row["clusterId"]})
                log.info(7200034, "Adopted the cluster id", clusterId=str(row["clusterId"]))
