"""The wait of a `getMore` on a tailable cursor with `awaitData`."""

from __future__ import annotations

import asyncio

from psdb_base.errors import MongoError
from psdb_server.dispatch.operations import CHECK_SECONDS, Operation
from psdb_store.engine import Engine


async def wait_for_next_commit(engine: Engine, op: Operation, seconds: float) -> None:
    """Wait for another log entry to commit, but return in time to check for an interruption."""
    try:
        async with asyncio.timeout(min(seconds, CHECK_SECONDS)):
            await engine.committed(engine.commit_index + 1)
    except TimeoutError:
        pass
    except MongoError:  # a step-down does not affect readers
        if engine.writer.failure is not None:
            raise
    op.check()
