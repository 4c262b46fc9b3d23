"""The `delete` command."""

from __future__ import annotations

from psdb_base.scheduling.pausing import paced, pausable
from psdb_server.arguments.writes import DELETE_STATEMENT, check_batch_size
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.commands.targets import name_of
from psdb_shardsvr.commands.writes.profiling import profile
from psdb_shardsvr.member import Member
from psdb_shardsvr.writes.results import write_reply


@pausable
async def delete(request: Request[Member]) -> Reply:
    """Run delete statements in order."""
    name = name_of(request)
    statements = [DELETE_STATEMENT.parse(item) for item in paced(request.args["deletes"], 3)]
    check_batch_size(len(statements))
    writer = request.node.writers.for_request(request)
    results = await request.node.statements.run(request, name, statements, writer, profile=profile)
    return write_reply(results, is_update=False) | writer.retried()


COMMANDS = (bind("delete", delete),)
