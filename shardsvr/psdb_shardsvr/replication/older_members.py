"""Finds the members of a standalone's replica set that require equal indexes on all members.

Up to version 0.8.0, a member stops at a log entry that changes an index which it lacks, or that has
a document which one of its indexes cannot hold. No file records the members' versions, and the
standalone may itself have run the older one until now, so it asks them.
"""

from __future__ import annotations

import asyncio
from itertools import compress
from typing import Final

from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_store.engine import Engine
from psdb_wire.handshake import member_handshake
from psdb_wire.identity import Expected
from psdb_wire.pool import ConnectionPool
from psdb_world.ports import World

_SECONDS: Final = 2.0


async def older_members(engine: Engine) -> list[str]:
    """Return their addresses. A silent member is omitted, so that it does not block maintenance."""
    config = ReplSetConfig.parse(engine.state.memberships[-1][1])
    expected = Expected(set_name=config.name, set_id=str(config.set_id))
    hosts = [row.host for row in config.members if not row.is_arbiter]
    answers = await asyncio.gather(*(_is_older(engine.world, host, expected) for host in hosts))
    return list(compress(hosts, answers))


async def _is_older(world: World, host: str, expected: Expected) -> bool:
    greeting = member_handshake(world, expected)
    pool = ConnectionPool(world.network, *split_address(host), greeting, connect_seconds=_SECONDS)
    try:
        reply = await pool.command("admin", {"psdbHealth": 1}, timeout_seconds=_SECONDS)
    except MongoError:
        return False
    finally:
        await pool.close()
    return "indexes" not in (reply.get("member") or {})
