"""Concurrent batches of results share little memory, and none waits until others are full."""

import asyncio

import pytest

from psdb_base.limits import REPLY_BATCH_BYTES_MAX, YIELD_BYTES
from psdb_base.scheduling.pausing import yield_point
from psdb_server.dispatch.operations import Operations
from psdb_server.sessions.cursor_memory import CursorMemory
from psdb_server.sessions.cursors import BatchSource, Cursor
from sim.loop import SimLoop, run

DOCUMENT = bytes(YIELD_BYTES // 4)
EXPORTS = 16
FULL = REPLY_BATCH_BYTES_MAX // len(DOCUMENT) - 1  # the elements have headers


class Server:
    """Counts the documents that the sources of all its cursors have produced."""

    def __init__(self):
        self.monotonic = asyncio.get_running_loop().time
        self.operations = Operations(self, None)
        self.memory = CursorMemory(None, {"idleCursorMemoryMB": 1024})
        self.produced = self.returned = self.most_held = 0

    def cursor(self, count, **fields):
        """Return a cursor whose source has `count` documents."""

        async def batches():
            for _ in range(count):
                self.produced += 1
                self.most_held = max(self.most_held, self.produced - self.returned)
                yield [DOCUMENT]
                await yield_point()

        return Cursor("d.c", BatchSource(batches()), None, next_estimate=10**9, **fields)

    async def fetch(self, count):
        return await self.batch(self.cursor(count))

    async def drain(self, count):
        """Return the length of each batch of a cursor that is open."""
        cursor, lengths = self.cursor(count, memory=self.memory), []
        while not cursor.exhausted:
            lengths.append(len(await self.batch(cursor)))
        return lengths

    async def batch(self, cursor, count=0):
        op = self.operations.begin(None, "getMore", "d")
        op.task = asyncio.current_task()
        try:
            batch = await cursor.batch(op, count)
            self.returned += len(batch)
            return batch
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


def test_only_many_concurrent_batches_end_early():
    async def main():
        server = Server()
        for lengths in await asyncio.gather(*(server.drain(100) for _ in range(2))):
            assert lengths == [FULL, 100 - FULL]
        drained = await asyncio.gather(*(server.drain(100) for _ in range(48)))
        assert [sum(lengths) for lengths in drained] == [100] * 48
        assert server.most_held * len(DOCUMENT) <= 2 * REPLY_BATCH_BYTES_MAX + 48 * 2 * YIELD_BYTES
        assert not server.memory.filling
        first = await asyncio.gather(*(server.fetch(100) for _ in range(48)))
        assert list(map(len, first)) == [FULL] * 48

    run(SimLoop(1), main())


@pytest.mark.parametrize("count", [5, 6, 10])
def test_a_large_batch_with_all_documents_ends_its_cursor(count):
    async def main():
        server = Server()
        assert len(await server.batch(cursor := server.cursor(count), count)) == count
        assert cursor.exhausted

    run(SimLoop(1), main())
