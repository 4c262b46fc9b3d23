"""Internal commands through which `psdb backup` reaches the shards behind a router.

A backup takes no lock. It begins in two rounds:

1. The config server and every shard pin their last checkpoint and the log after it.
2. The router's clock has now passed all those checkpoints. Each server cuts its log at that time.

The logs then form a state that the cluster could have had after a power failure, because no entry
precedes its causes (see `psdb_server.peers.gossip`). Ordinary recovery resolves the transactions,
migrations and DDL operations that were in progress. A pin takes no lock, and expires if it is not
used, so the router keeps no state and may die at any point.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Iterable
from typing import Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_versions import CONFIG_SHARD
from psdb_router.commands.admin.maintenance import all_servers
from psdb_router.commands.admin.settings import command_of
from psdb_router.server import Router
from psdb_server.arguments.fields import Field
from psdb_server.auth.client_login import exposed_password
from psdb_server.dispatch.command import Command, Handler, Reply, Request, bind
from psdb_server.peers.messages import without_times
from psdb_server.peers.shards import Shard

_ATTEMPTS: Final = 5
_RELEASE_SECONDS: Final = 2.0


async def _on_member(request: Request[Router]) -> Document:
    """Run a backup command on the config server or shard that `member` names."""
    command = command_of(request)
    channel = await _member(request, command.pop("member"))
    return without_times(await channel.command("admin", command))


async def _member(request: Request[Router], name: str) -> Shard:
    routing = request.node.routing
    return routing.config.channel if name == CONFIG_SHARD else await routing.shard(name)


async def _begin_on_member(request: Request[Router]) -> Reply:
    name = request.args["member"]
    server = await _member(request, name)
    pinned: dict[str, Document] = {}
    try:
        await _pin(request, name, server, pinned)
        return pinned.pop(name)
    finally:
        await _release({name: server}, pinned)


async def begin(request: Request[Router]) -> Reply:
    """Pin the files of one member, or those of all members as of one cluster time."""
    if "member" in request.args:
        return await _begin_on_member(request)
    for _ in range(_ATTEMPTS):
        servers = dict(await all_servers(request))
        pinned: dict[str, Document] = {}
        try:
            await _each(_pin(request, name, server, pinned) for name, server in servers.items())
            time = request.node.clock.now
            await _each(_cut(servers[name], pinned[name], time) for name in servers)
            # A shard that was added before the cut would be missing.
            rows = await request.node.routing.shard_rows()
            if {CONFIG_SHARD, *(row["_id"] for row in rows if "engine" not in row)} == set(servers):
                members = {name: pinned.pop(name) for name in servers}
                secured = request.node.enforces_auth
                return {"members": members, "secured": secured, "time": time}
        finally:
            await _release(servers, pinned)
    raise MongoError(Code.CONFLICTING_OPERATION_IN_PROGRESS, "the list of shards keeps changing")


async def _each(steps: Iterable[Awaitable[None]]) -> None:
    """Run steps concurrently, and raise the first error only after all have ended."""
    for result in await asyncio.gather(*steps, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result


async def _pin(
    request: Request[Router], name: str, server: Shard, pinned: dict[str, Document]
) -> None:
    reply = await server.command("admin", {"_psdbBackupBegin": request.target})
    pinned[name] = without_times(reply)
    if reply.get("hasPassword") and not request.node.enforces_auth:
        raise exposed_password()


async def _cut(server: Shard, pinned: Document, time: object) -> None:
    reply = await server.command("admin", {"_psdbBackupCut": pinned["backup"], "time": time})
    pinned |= without_times(reply)


async def _release(servers: dict[str, Shard], pinned: dict[str, Document]) -> None:
    """End the backups of a failed attempt. Those of unreachable servers expire."""
    await asyncio.gather(
        *(
            asyncio.wait_for(
                servers[name].command("admin", {"_psdbBackupEnd": one["backup"]}), _RELEASE_SECONDS
            )
            for name, one in pinned.items()
        ),
        return_exceptions=True,
    )


async def read_log(request: Request[Router]) -> Reply:
    reply = await _on_member(request)
    if reply.pop("hasPassword", False) and not request.node.enforces_auth:
        return {"gap": exposed_password().message}
    return reply


async def report(request: Request[Router]) -> Reply:
    """Pass the report of a continuous backup on, and add the members whose logs it must follow."""
    routing = request.node.routing
    rows = await routing.shard_rows(needs_primary=True)
    external = [row["_id"] for row in rows if "engine" in row]
    reply = await routing.config.from_primary("admin", command_of(request) | {"external": external})
    return {
        "backups": reply["backups"],
        "members": sorted({CONFIG_SHARD, *(row["_id"] for row in rows)}.difference(external)),
        "secured": reply["secured"] or request.node.enforces_auth,
    }


async def status(request: Request[Router]) -> Reply:
    reply = await request.node.routing.config.from_primary("admin", command_of(request))
    return {"backups": reply["backups"]}


def _with_member(name: str, run: Handler, *, required: bool) -> Command:
    """Bind a member's command, with the field that selects the member and is not passed on."""
    command = bind(name, run)
    return replace(command, fields=(Field("member", "string", required), *command.fields))


COMMANDS = (
    _with_member("_psdbBackupBegin", begin, required=False),
    _with_member("_psdbBackupEnd", _on_member, required=True),
    _with_member("_psdbBackupLog", read_log, required=True),
    _with_member("_psdbBackupRead", _on_member, required=True),
    bind("_psdbBackupReport", report),
    bind("psdbBackupStatus", status),
)
