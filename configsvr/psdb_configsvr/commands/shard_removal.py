"""Commands that drain and remove shards."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_configsvr.balancer.status import of_draining
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.sharding_catalog import CONFIG_SHARD
from psdb_configsvr.ddl import remove_shard
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.shards.participants import shard_row
from psdb_server.dispatch.command import Handler, Reply, Request, bind


async def become_dedicated(request: Request[ConfigMember]) -> Reply:
    """`transitionToDedicatedConfigServer`: drain and remove the config shard."""
    reply = await remove_shard.drain(request.node.cluster, CONFIG_SHARD)
    return await _with_reasons(request.node, CONFIG_SHARD, reply)


async def _with_reasons(node: ConfigMember, shard: str, reply: Document) -> Document:
    """Wake the balancer for a drain, and add to a progress report what keeps chunks in place."""
    if not reply.get("remaining", {}).get("chunks"):
        node.balancer.wake.set()
        return reply
    name = shard_row(node.cluster.store, shard)["_id"]
    return reply | await of_draining(node.balancer, name)


def _is_config_shard(cluster: ClusterContext, name: str) -> bool:
    try:
        return bool(shard_row(cluster.store, name, any_engine=True)["_id"] == CONFIG_SHARD)
    except MongoError:
        return False


def _handler(step: Callable[[ClusterContext, str], Awaitable[Document]]) -> Handler:
    async def run(request: Request[ConfigMember]) -> Reply:
        name, cluster, shard = request.command.name, request.node.cluster, str(request.target)
        if _is_config_shard(cluster, shard):
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                f"Cannot remove the config server as a shard using {name}. To transition the "
                "config shard to a dedicated config server use the "
                "transitionToDedicatedConfigServer command.",
            )
        return await _with_reasons(request.node, shard, await step(cluster, shard))

    return run


COMMANDS = (
    bind("commitShardRemoval", _handler(remove_shard.commit_removal)),
    bind("removeShard", _handler(remove_shard.drain)),
    bind("shardDrainingStatus", _handler(remove_shard.draining_status)),
    bind("startShardDraining", _handler(remove_shard.start_draining)),
    bind("stopShardDraining", _handler(remove_shard.stop_draining)),
    bind("transitionToDedicatedConfigServer", become_dedicated),
)
