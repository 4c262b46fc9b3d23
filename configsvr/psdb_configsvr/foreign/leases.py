"""Leases of routers on databases that another engine holds: its stand-in for a critical section.

A router acknowledges a write only within a lease, counted from when it asked, or after it was
granted another one. To hold writes back, no lease is granted for new writes; those that have begun
may renew theirs. When the last one has run out the database is *sealed*: all that was or will be
acknowledged is there. Nothing of this is logged: a new primary begins another attempt, and waits
as if it had just granted a lease.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog import store
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Command, Reply, Request
from psdb_shardsvr.member import Member

_LEASE_SECONDS: Final = 1.0
_WAIT_SECONDS: Final = 1.1 * _LEASE_SECONDS
"""Clocks differ in their pace."""


def _seals(member: Member) -> dict[str, float]:
    seals: dict[str, float] = member.seals  # type: ignore[attr-defined]
    return seals


@asynccontextmanager
async def sealed(member: Member, db: str) -> AsyncIterator[None]:
    """Hold all routers' writes to a database back."""
    seals, now = _seals(member), member.world.clock.monotonic
    seals[db] = now() + _WAIT_SECONDS
    try:
        while (left := seals[db] - now()) > 0:  # noqa: ASYNC110 -- it waits for a time
            await asyncio.sleep(left)
        yield
    finally:
        del seals[db]


async def lease(request: Request[Member]) -> Reply:
    """Return for how many seconds a router may rely on a database's row; 0 while it must wait."""
    member, db = request.node, str(request.target)
    await (
        member.read_concern.linearize()
    )  # a primary that is deposed, and does not know, grants none
    row = store.find(member, "databases", db)
    if row is None or row["version"] != request.args["version"]:
        raise MongoError(
            Code.STALE_DB_VERSION, f"version mismatch for database {db}", extra={"db": db}
        )
    seals, now = _seals(member), member.world.clock.monotonic()
    if db in seals:
        if not request.args["begun"] or now >= seals[db]:
            return {"seconds": 0.0}
        seals[db] = now + _WAIT_SECONDS
    return {"seconds": _LEASE_SECONDS}


COMMANDS = (
    Command(
        "_configsvrLease",
        lease,
        (Field("version", "object", required=True), Field("begun", "bool", required=True)),
        target="string",
        admin_only=True,
        writes=True,
        passes_lock=True,
        help="Internal: a router relies on where a database is.",
    ),
)
