"""Work on a thread whose command was killed or timed out, so that its result is never awaited."""

from __future__ import annotations

import asyncio
import gc
from typing import Any

import pytest

from psdb_base.errors import MongoError
from psdb_server.dispatch.operations import Operations
from psdb_server.optimizations import Optimizations
from psdb_world.real import RealClock

pytestmark = pytest.mark.long


def test_an_abandoned_error_is_not_reported_as_unretrieved() -> None:
    lost: list[Any] = []

    async def run() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _loop, context: lost.append(context))
        work: asyncio.Future[None] = loop.create_future()
        op = Operations(RealClock(), Optimizations({})).begin(None, "aggregate", "db")
        op.kill()
        with pytest.raises(MongoError):
            await op.watch(work)
        work.set_exception(ValueError())
        del work
        await asyncio.sleep(0)
        gc.collect()

    asyncio.run(run())
    assert lost == []
