"""DDL commands whose collection is replaced, as by `$out`, while they wait for their turn."""

from __future__ import annotations

from functools import wraps
from typing import Any

from psdb_base.scheduling.pausing import pausable
from psdb_server.dispatch.command import Handler, Request
from psdb_shardsvr.member import Member
from psdb_store.errors import CollectionReplacedError


def repeated_if_replaced(handler: Handler) -> Handler:
    """Make a command start again on the new collection, because its name was never missing."""

    @wraps(handler)
    @pausable
    async def run(request: Request[Member]) -> Any:
        while True:
            try:
                return await handler(request)
            except CollectionReplacedError:
                await request.op.yield_point()

    return run
