"""`setUserWriteBlockMode` for the changes that a router or the config server makes in steps.

A shard enforces the block on the commands of clients. The steps of these changes must not fail
halfway, so they are exempt, and the router refuses a change before it takes effect. It also
enforces the block for external shards, which know nothing of it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.errors import Code, MongoError
from psdb_server.auth.grants import BYPASS_WRITE_BLOCK, Grants
from psdb_server.auth.targets import written_namespaces
from psdb_server.dispatch.command import Request
from psdb_server.peers.shards import RunCommand

_FIND_BLOCK: Final = {"find": "user_writes_critical_sections", "filter": {"_id": ""}}


async def check_write_block(request: Request[Any]) -> None:
    """Raise UserWritesBlocked (371) if a router's request may not change its targets now."""
    databases = (db for db, _ in written_namespaces(request))
    await check_writable(request.node.routing.config.from_primary, request.op.grants, databases)


async def check_writable(run: RunCommand, grants: Grants | None, databases: Iterable[str]) -> None:
    """Raise UserWritesBlocked (371) if a server has a block that applies to the user."""
    if grants is not None and grants.includes(BYPASS_WRITE_BLOCK):
        return
    if any(db not in INTERNAL_DATABASES for db in databases):
        reply = await run("config", dict(_FIND_BLOCK))
        if reply["cursor"]["firstBatch"]:
            raise MongoError(Code.USER_WRITES_BLOCKED, "User writes blocked")
