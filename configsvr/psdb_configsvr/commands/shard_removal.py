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
from psdb_server.dispatch.command import Command, Reply, Request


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


def _command(
    name: str, step: Callable[[ClusterContext, str], Awaitable[Document]], text: str
) -> Command:
    async def run(request: Request[ConfigMember]) -> Reply:
        cluster, shard = request.node.cluster, str(request.target)
        if _is_config_shard(cluster, shard):
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                f"Cannot remove the config server as a shard using {name}. To transition the "
                "config shard to a dedicated config server use the "
                "transitionToDedicatedConfigServer command.",
            )
        return await _with_reasons(request.node, shard, await step(cluster, shard))

    return Command(
        name, run, target="string", admin_only=True, writes=True, write_concern=True, help=text
    )


COMMANDS = (
    _command("commitShardRemoval", remove_shard.commit_removal, "Remove a drained shard."),
    _command("removeShard", remove_shard.drain, "Drain and remove a shard."),
    _command("shardDrainingStatus", remove_shard.draining_status, "Report what a shard still has."),
    _command("startShardDraining", remove_shard.start_draining, "Start to drain a shard."),
    _command("stopShardDraining", remove_shard.stop_draining, "Stop draining a shard."),
    Command(
        "transitionToDedicatedConfigServer",
        become_dedicated,
        target="any",
        admin_only=True,
        writes=True,
        write_concern=True,
        help="Drain the config servers of user data.",
    ),
)
