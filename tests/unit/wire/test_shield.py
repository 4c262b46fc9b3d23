"""`shield` protects work from its waiter's cancellation and logs nothing, on any Python version."""

from __future__ import annotations

import asyncio

import pytest

from psdb_world.futures import shield


def test_work_that_fails_after_a_cancelled_wait_is_not_logged():
    async def scenario():
        loop, logged = asyncio.get_running_loop(), []
        loop.set_exception_handler(lambda _loop, context: logged.append(context))
        work = loop.create_future()
        shield(work).cancel()
        await asyncio.sleep(0)
        assert not work.done()
        loop.call_soon(work.set_exception, ValueError("killed"))
        with pytest.raises(ValueError, match="killed"):
            await shield(work)
        return logged

    assert asyncio.run(scenario()) == []


def test_result_and_cancellation_reach_the_waiter():
    async def scenario():
        assert await shield(asyncio.sleep(0, "result")) == "result"
        work = asyncio.get_running_loop().create_future()
        waiting = shield(work)
        work.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting

    asyncio.run(scenario())
