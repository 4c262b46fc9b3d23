"""The `update` command."""

from __future__ import annotations

from psdb_base.scheduling.pausing import pausable
from psdb_server.arguments.writes import check_batch_size, check_stages, update_statements
from psdb_server.diagnostics.counters import update_features
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.commands.targets import name_of
from psdb_shardsvr.commands.writes.profiling import profile
from psdb_shardsvr.member import Member
from psdb_shardsvr.writes.results import write_reply


@pausable
async def update(request: Request[Member]) -> Reply:
    """Run update statements in order."""
    name = name_of(request)
    statements = request.once(update_statements)
    check_batch_size(len(statements))
    for statement in statements:
        if features := update_features(statement, "u"):
            check_stages(statement["u"])
            request.node.operations.counters.used("update", features)
    writer = request.node.writers.for_request(request)
    results = await request.node.statements.run(request, name, statements, writer, profile=profile)
    return write_reply(results, is_update=True) | writer.retried()


COMMANDS = (bind("update", update),)
