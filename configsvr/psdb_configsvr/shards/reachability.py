"""The check that a new shard and the servers of its cluster can reach each other.

That the config server reaches both sides proves little: an address such as `localhost` means
another machine to each of them, and data that has moved to such a shard cannot come back.
"""

from __future__ import annotations

import asyncio
import shlex
from pathlib import PurePath
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog.context import ClusterContext
from psdb_server.peers.shards import CONFIG_IN_PROCESS
from psdb_wire.connectors import addresses
from psdb_wire.identity import CONFIG_SERVERS
from psdb_world.futures import gather

_ANSWER_SECONDS: Final = 3.0
_STEPS_TO_GROW: Final = """\
this cluster runs in one process, so a shard in another cannot reach its servers. Stop it, and let
it grow into a cluster of processes, with its other flags as before:
  psdb up --grow --shards 2 --dbpath {dbpath}
That starts a second shard, and addShard then accepts further ones. Start those with the cluster's
--keyFile, which is by default cluster.key in that directory, and with --noauth if the cluster
requires no login."""


async def check_reachable(cluster: ClusterContext, host: str, config_host: str) -> None:
    """Raise unless a new shard reaches the config servers, and it and each shard one another."""
    if config_host == CONFIG_IN_PROCESS and addresses(host) != addresses(config_host):
        dbpath = PurePath(cluster.store.storage.engine.dbpath).parent
        steps = _STEPS_TO_GROW.format(dbpath=shlex.quote(str(dbpath)))
        raise MongoError(Code.ILLEGAL_OPERATION, f"Cannot add {host}: {steps}")
    await _check_link(cluster, host, config_host, CONFIG_SERVERS)
    await gather([_check_pair(cluster, host, row) for row in cluster.store.shards()])


async def _check_pair(cluster: ClusterContext, host: str, shard: Document) -> None:
    try:
        async with asyncio.timeout(_ANSWER_SECONDS):
            await cluster.peers.hand_over(shard["host"], {"ping": 1})
    except MongoError, TimeoutError:
        return  # a shard that is down must not prevent the addition of its replacement
    await _check_link(cluster, host, shard["host"], shard["_id"])
    await _check_link(cluster, shard["host"], host, "")


async def _check_link(cluster: ClusterContext, source: str, target: str, name: str) -> None:
    command = {"_shardsvrCheckReachable": 1, "host": target, "shard": name}
    reply = await cluster.peers.hand_over(source, command)
    if "failure" in reply:
        raise MongoError(
            Code.OPERATION_FAILED,
            f"{source} cannot reach {target}, and all servers of a cluster must reach each other "
            f":: caused by :: {reply['failure']}",
        )
