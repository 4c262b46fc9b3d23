"""A batch of results does not wait until the larger batches of other clients are full."""

import asyncio

import pytest

from psdb_base.limits import YIELD_BYTES
from psdb_server.dispatch.operations import Operations
from psdb_server.sessions.cursors import BatchSource, Cursor
from sim.loop import SimLoop, run

DOCUMENT = bytes(YIELD_BYTES // 4)
EXPORTS = 16


class Server:
    """Counts the documents that the sources of all its cursors have produced."""

    def __init__(self):
        self.monotonic = asyncio.get_running_loop().time
        self.operations = Operations(self, None)
        self.produced = 0

    async def fetch(self, count):
        """Return the first batch of a source that has `count` documents."""

        async def batches():
            for _ in range(count):
                self.produced += 1
                yield [DOCUMENT]
                await op.yield_point()

        op = self.operations.begin(None, "getMore", "d")
        op.task = asyncio.current_task()
        try:
            return await Cursor("d.c", BatchSource(batches()), None).batch(op, 0)
        finally:
            self.operations.end(op)


@pytest.mark.parametrize("count", [6, 20])
def test_a_result_of_a_few_megabytes_gets_an_equal_share_beside_exports(count):
    async def main():
        server = Server()
        exports = [asyncio.create_task(server.fetch(1000)) for _ in range(EXPORTS)]
        assert len(await asyncio.create_task(server.fetch(count))) == count
        assert server.produced <= (EXPORTS + 1) * (count + 2)
        await asyncio.gather(*exports)

    run(SimLoop(1), main())
