"""Internal commands through which `psdb backup` reaches the shards behind a router."""

from __future__ import annotations

from psdb_router.commands.admin.maintenance import all_servers, fsync_unlock, lock_cluster
from psdb_router.commands.admin.settings import command_of
from psdb_router.server import Router
from psdb_router.servers.messages import without_times
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Command, Reply, Request

_MEMBER = Field("member", "string", required=True)


async def run_on_member(request: Request[Router]) -> Reply:
    """Run a backup command on the config server or shard that `member` names."""
    name = request.args["member"]
    router = request.node
    routing = router.routing
    channel = routing.config if name == "config" else await routing.shard(name)
    command = command_of(request)
    del command["member"]
    return without_times(await channel.command("admin", command))


async def begin(request: Request[Router]) -> Reply:
    """Pin the files of one member, or those of all members as of one moment.

    The router takes the `fsync` lock itself, because the role `backup` does not include it.
    """
    if "member" in request.args:
        return await run_on_member(request)
    rows = await request.node.routing.shard_rows()
    skipped = {row["_id"]: row["engine"]["name"] for row in rows if "engine" in row}
    await lock_cluster(request)
    try:
        members = {
            name: without_times(await server.command("admin", {"_psdbBackupBegin": request.target}))
            for name, server in await all_servers(request)
        }
    finally:
        await fsync_unlock(request)
    return {"members": members, "skipped": skipped}


COMMANDS = (
    Command(
        "_psdbBackupBegin",
        begin,
        (Field("member", "string"),),
        admin_only=True,
        help="Internal: begin a backup.",
    ),
    Command(
        "_psdbBackupEnd",
        run_on_member,
        (_MEMBER,),
        target="int",
        admin_only=True,
        help="Internal: end a backup.",
    ),
    Command(
        "_psdbBackupRead",
        run_on_member,
        (_MEMBER, Field("file", "count", required=True), Field("offset", "count", required=True)),
        target="int",
        admin_only=True,
        help="Internal: read part of a backup.",
    ),
)
