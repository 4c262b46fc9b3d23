"""A monitor that stops while its `hello` fails leaves no error for asyncio to log."""

import asyncio
import gc

import pytest

from psdb_base.errors import Code, MongoError
from psdb_server.peers.replica_set import _unless_woken

pytestmark = pytest.mark.long


def test_a_failure_during_cancellation_is_not_logged():
    logged = []

    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda _, context: logged.append(context))

        async def hello():
            monitor.cancel()
            raise MongoError(Code.HOST_UNREACHABLE, "connection refused")

        monitor = asyncio.create_task(_unless_woken(asyncio.Event(), hello()))
        await asyncio.gather(monitor, return_exceptions=True)
        return monitor.cancelled()

    assert asyncio.run(main())
    gc.collect()
    assert logged == []
