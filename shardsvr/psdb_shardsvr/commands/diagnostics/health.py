"""`psdbHealth`: a member's findings, and a test of whether it can commit a write."""

from __future__ import annotations

import asyncio

from psdb_base.errors import MongoError
from psdb_server.arguments.fields import Field
from psdb_server.diagnostics.findings import CHECK_SECONDS, ERROR, Finding, documents
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.member import Member


async def health(request: Request[Member]) -> Reply:
    """Return the findings. With `check`, a primary also commits a no-op."""
    member = request.node
    found = member.findings()
    is_writable = member.is_primary and all(one.severity != ERROR for one in found)
    if is_writable and request.args.get("check") and (cause := await _commit_noop(member)):
        host = member.host if member.replica_set is None else member.replica_set.own_host
        remedy = "Check the load, the disks and the links of the voting members"
        is_writable = False
        found = [*member.findings(), Finding("noCommit", host, cause, remedy, ERROR)]
    return {"writable": is_writable, "findings": documents(found)}


async def _commit_noop(member: Member) -> str:
    """Return why a no-op does not commit, or ""."""
    engine = member.engine
    if member.replica_set is None and engine.state.memberships:
        return ""  # any write would keep this standalone from rejoining its set
    try:
        engine.writer.check_writable()
        async with asyncio.timeout(CHECK_SECONDS):
            await engine.committed(engine.writer.append_noop())
    except TimeoutError:
        return f"a test write was not committed within {CHECK_SECONDS:g} s"
    except MongoError as error:
        return f"a test write failed: {error.message}"
    return ""


COMMANDS = (
    Command(
        "psdbHealth",
        health,
        (Field("check", "safe bool"),),
        admin_only=True,
        quiet=True,
        help="Report the problems of this server and its replica set, with their remedies.",
    ),
)
