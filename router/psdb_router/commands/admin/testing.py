"""Commands for `psdb.testing`. They exist only when `enableTestCommands` is set."""

from __future__ import annotations

from psdb_router.server import Router
from psdb_server.commands import application_clock
from psdb_server.dispatch.command import Reply, Request, bind


async def clock(request: Request[Router]) -> Reply:
    """Change the clock, which the shards share, and let each delete its expired documents."""
    reply = application_clock.change_clock(request)
    await request.node.routing.broadcast("admin", {"_psdbClock": 1})
    return reply


COMMANDS = (bind("_psdbClock", clock),)
