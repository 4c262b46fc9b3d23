"""`psdbHealth` on a router: the findings of every set, as the router reaches them.

The router asks the members, because a cluster's users cannot log in to its shards.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_router.catalog import reachability
from psdb_router.server import Router
from psdb_server.arguments.fields import Field
from psdb_server.diagnostics import findings
from psdb_server.diagnostics.findings import CHECK_SECONDS, ERROR, Finding
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_server.peers.shards import Shard
from psdb_wire.pool import ConnectionPool, Priority

_REPLY_SECONDS: Final = 3.0


async def health(request: Request[Router]) -> Reply:
    """Return the findings. With `check`, each set's primary also commits a no-op."""
    router, check = request.node, request.args.get("check", False)
    with suppress(MongoError, TimeoutError):  # the config servers' findings then say why
        async with asyncio.timeout(_REPLY_SECONDS):
            await router.routing.refresh_shards()
    channels = router.routing.channels()
    sets = await asyncio.gather(*(_of_set(router, channel, check=check) for channel in channels))
    found = [finding for _, some in sets for finding in some]
    return {"writable": all(ok for ok, _ in sets), "findings": findings.documents(found)}


async def _of_set(router: Router, channel: Shard, *, check: bool) -> tuple[bool, list[Finding]]:
    """Return whether a set is writable, and its findings."""
    channel.follow()  # starts the monitors of a set that has had no request
    if not (pools := channel.pools()):  # it runs in this process
        reply = await channel.command("admin", {"psdbHealth": 1, "check": check})
        return reply["writable"], findings.parse(reply)
    replies = await asyncio.gather(*(_ask(router, pool, check=check) for pool in pools))
    is_writable = any(reply.get("writable") for reply in replies)
    found = findings.of_set(replies)
    if not is_writable and all(one.severity != ERROR for one in found):
        found.append(reachability.no_primary(router.routing, channel, router.host))
    return is_writable, found


async def _ask(router: Router, pool: ConnectionPool, *, check: bool) -> Document:
    """Return a member's reply, or else a document that has only the finding about the failure."""

    def run(command: Document, seconds: float = _REPLY_SECONDS) -> Awaitable[Document]:
        return pool.command("admin", command, timeout_seconds=seconds, priority=Priority.CONTROL)

    hello: Document = {}
    try:
        hello = await run({"hello": 1})
        return await run({"psdbHealth": 1, "check": check}, _REPLY_SECONDS + check * CHECK_SECONDS)
    except MongoError as error:
        if error.code == Code.COMMAND_NOT_FOUND:  # an earlier release
            return {"writable": hello.get("isWritablePrimary", False)}
        finding = findings.of_connection(router.world.network, pool.address, error)
        return {"findings": findings.documents([finding])}


COMMANDS = (
    Command(
        "psdbHealth",
        health,
        (Field("check", "safe bool"),),
        admin_only=True,
        quiet=True,
        help="Report the problems of the cluster's replica sets, with their remedies.",
    ),
)
