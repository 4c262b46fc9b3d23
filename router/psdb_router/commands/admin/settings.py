"""Commands for cluster-wide settings, which the config server stores and every shard copies.

The config server runs a command first, so a value that it rejects reaches no shard. An unreachable
shard fails the command, which can then be repeated. A new shard receives the current settings.
"""

from __future__ import annotations

import asyncio

from psdb_base.documents.values import Document
from psdb_router.server import Router
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.peers.messages import without_times


def command_of(request: Request[Router]) -> Document:
    """Return the client's command without its generic arguments."""
    body = request.body
    return {name: value for name, value in body.items() if name not in GENERIC_FIELDS}


async def read_from_config(request: Request[Router]) -> Reply:
    answer = await request.node.routing.config.from_any_member(request.db, command_of(request))
    return without_times(answer.reply)


async def run_everywhere(request: Request[Router]) -> Reply:
    """Run a command on the config server, then on every shard; return the first reply."""
    router, command = request.node, command_of(request)
    if "writeConcern" in request.body:  # the default, which this may correct, can be unattainable
        command["writeConcern"] = request.body["writeConcern"]
    reply = await router.routing.config.from_primary("admin", command)
    shards = await router.routing.shards()
    await asyncio.gather(*(channel.command("admin", command) for _name, channel in shards))
    return without_times(reply)


async def validate_db_metadata(request: Request[Router]) -> Reply:
    """Collect the Stable API violations that the shards report."""
    command = command_of(request)
    replies = await request.node.routing.broadcast(request.db, command)
    return {"apiVersionErrors": [row for _, reply in replies for row in reply["apiVersionErrors"]]}


COMMANDS = (
    bind("getClusterParameter", read_from_config),
    bind("getDefaultRWConcern", read_from_config),
    bind("removeQuerySettings", run_everywhere),
    bind("setClusterParameter", run_everywhere),
    bind("setDefaultRWConcern", run_everywhere),
    bind("setFeatureCompatibilityVersion", run_everywhere),
    bind("setQuerySettings", run_everywhere),
    bind("setUserWriteBlockMode", run_everywhere),
    bind("validateDBMetadata", validate_db_metadata),
)
