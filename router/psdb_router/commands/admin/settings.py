"""Commands for cluster-wide settings, which the config server stores and every shard copies.

The config server runs a command first, so a value that it rejects reaches no shard. An unreachable
shard fails the command, which can then be repeated. A new shard receives the current settings.
"""

from __future__ import annotations

import asyncio
from typing import Final

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_router.server import Router
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.peers.messages import without_times
from psdb_server.peers.shards import Shard

_WRITE_BLOCK: Final = "user_writes_critical_sections"
_SHAPES: Final = {"_id": "querySettings"}


def command_of(request: Request[Router]) -> Document:
    """Return the client's command without its generic arguments."""
    body = request.body
    return {name: value for name, value in body.items() if name not in GENERIC_FIELDS}


async def run_on_config(request: Request[Router]) -> Reply:
    config = request.node.routing.config
    return without_times(await config.command("admin", command_of(request)))


async def run_everywhere(request: Request[Router]) -> Reply:
    """Run a command on the config server, then on every shard; return the first reply."""
    router, command = request.node, command_of(request)
    if "writeConcern" in request.body:  # the default, which this may correct, can be unattainable
        command["writeConcern"] = request.body["writeConcern"]
    reply = await router.routing.config.command("admin", command)
    shards = await router.routing.shards()
    await asyncio.gather(*(channel.command("admin", command) for _name, channel in shards))
    return without_times(reply)


async def copy_settings_to(router: Router, channel: Shard) -> None:
    """Apply the cluster's current settings to a newly added shard."""
    config = router.routing.config
    concerns = await config.command("admin", {"getDefaultRWConcern": 1})
    command: Document = {
        f"default{kind}Concern": concerns[f"default{kind}Concern"]
        for kind in ("Read", "Write")
        if concerns[f"default{kind}ConcernSource"] == "global"
    }
    if command:
        await channel.command("admin", {"setDefaultRWConcern": 1, **command})
    found = await config.command("admin", {"getClusterParameter": "*"})
    for row in found["clusterParameters"]:
        if row["clusterParameterTime"] != Timestamp(0, 0):  # it has been set explicitly
            value = {
                name: item
                for name, item in row.items()
                if name not in ("_id", "clusterParameterTime")
            }
            await channel.command("admin", {"setClusterParameter": {row["_id"]: value}})
    found = await config.command("config", {"find": "clusterParameters", "filter": _SHAPES})
    for stored in found["cursor"]["firstBatch"]:
        for row in stored["settingsArray"]:
            await channel.command(
                "admin",
                {"setQuerySettings": row["representativeQuery"], "settings": row["settings"]},
            )
    reply = await config.command("config", {"find": _WRITE_BLOCK, "filter": {"_id": ""}})
    for row in reply["cursor"]["firstBatch"]:
        await channel.command(
            "admin",
            {"setUserWriteBlockMode": 1, "global": True, "reason": row["blockUserWritesReason"]},
        )


async def validate_db_metadata(request: Request[Router]) -> Reply:
    """Collect the Stable API violations that the shards report."""
    command = command_of(request)
    replies = await request.node.routing.broadcast(request.db, command)
    return {"apiVersionErrors": [row for _, reply in replies for row in reply["apiVersionErrors"]]}


COMMANDS = (
    bind("getClusterParameter", run_on_config),
    bind("getDefaultRWConcern", run_on_config),
    bind("removeQuerySettings", run_everywhere),
    bind("setClusterParameter", run_everywhere),
    bind("setDefaultRWConcern", run_everywhere),
    bind("setFeatureCompatibilityVersion", run_everywhere),
    bind("setQuerySettings", run_everywhere),
    bind("setUserWriteBlockMode", run_everywhere),
    bind("validateDBMetadata", validate_db_metadata),
)
