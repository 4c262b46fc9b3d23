"""The commands that end or kill sessions, on the router and on every shard."""

from __future__ import annotations

from typing import Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_router.server import Router
from psdb_server.commands import session_commands
from psdb_server.dispatch.command import Reply, Request, bind

_KILLS: Final = {
    "killAllSessions": session_commands.kill_all_sessions,
    "killAllSessionsByPattern": session_commands.kill_all_sessions_by_pattern,
    "killSessions": session_commands.kill_sessions,
}


async def end_sessions(request: Request[Router]) -> Reply:
    """End sessions. The cached list of shards is used, because the config servers may be down."""
    router = request.node
    await router.housekeeping.release(session_commands.end_sessions(request))
    await router.housekeeping.broadcast(router.routing.channels(), {"endSessions": request.target})
    return {}


async def kill(request: Request[Router]) -> Reply:
    """Kill the operations, cursors and transactions of sessions."""
    router, name, account = request.node, request.command.name, request.connection.account
    await router.housekeeping.release(_KILLS[name](request))
    command: Document = {name: request.target}
    if name == "killSessions" and not request.target and account is not None:
        # An empty list means the sessions of the current user.
        command = {"killAllSessionsByPattern": [{"uid": Binary(account.digest)}]}
    await router.housekeeping.kill([shard for _, shard in await router.routing.shards()], command)
    return {}


COMMANDS = (
    bind("endSessions", end_sessions),
    bind("killAllSessions", kill),
    bind("killAllSessionsByPattern", kill),
    bind("killSessions", kill),
)
