"""The wait of a `getMore` on a tailable cursor with `awaitData`."""

from __future__ import annotations

import asyncio
from typing import Final

from psdb_base.errors import MongoError
from psdb_server.dispatch.operations import Operation
from psdb_store.engine import Engine

_CHECK_SECONDS: Final = 0.5
"""How often a waiting `getMore` checks whether it was killed or its client disconnected."""


async def wait_for_next_commit(engine: Engine, op: Operation, seconds: float) -> None:
    """Wait for another log entry to commit, but return in time to check for an interruption."""
    try:
        async with asyncio.timeout(min(seconds, _CHECK_SECONDS)):
            await engine.committed(engine.commit_index + 1)
    except TimeoutError:
        pass
    except MongoError:  # a step-down does not affect readers
        if engine.writer.failure is not None:
            raise
    op.check()
