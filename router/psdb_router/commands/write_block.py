"""`setUserWriteBlockMode` for the catalog changes that the config server coordinates.

A shard enforces the block on the commands of clients. These changes reach it as internal commands,
which must not fail halfway, so the router refuses them before they begin.
"""

from __future__ import annotations

from typing import Final

from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.errors import Code, MongoError
from psdb_router.server import Router
from psdb_server.auth.grants import BYPASS_WRITE_BLOCK
from psdb_server.auth.targets import written_namespaces
from psdb_server.dispatch.command import Request

_FIND_BLOCK: Final = {"find": "user_writes_critical_sections", "filter": {"_id": ""}}


async def check_write_block(request: Request[Router]) -> None:
    """Raise UserWritesBlocked (371) if the request may not change its targets now."""
    grants = request.op.grants
    if grants is not None and grants.includes(BYPASS_WRITE_BLOCK):
        return
    if any(db not in INTERNAL_DATABASES for db, _ in written_namespaces(request)):
        reply = await request.node.routing.config.command("config", dict(_FIND_BLOCK))
        if reply["cursor"]["firstBatch"]:
            raise MongoError(Code.USER_WRITES_BLOCKED, "User writes blocked")
