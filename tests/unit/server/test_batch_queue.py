"""Large batches are filled one at a time, and no slow or waiting cursor holds up the others."""

import asyncio

import pytest

from psdb_base.limits import REPLY_BATCH_BYTES_MAX, YIELD_BYTES
from psdb_base.scheduling.scheduler import Scheduler
from psdb_server.dispatch.operations import Operations
from psdb_server.sessions import batch_queue
from psdb_server.sessions.cursors import BatchSource, Cursor
from sim.loop import SimLoop, run

DOCUMENT = bytes(YIELD_BYTES // 4)
FULL = REPLY_BATCH_BYTES_MAX // len(DOCUMENT) - 1  # the elements have headers


class Server:
    """Counts the bytes that unfinished requests have produced."""

    def __init__(self):
        self.monotonic = asyncio.get_running_loop().time
        self.operations = Operations(self, None)
        self.held = {}
        self.has_stalled = asyncio.Event()
        self.peak_bytes = 0

    async def fetch(self, stall=None, count=0):
        """Return the length of a batch, whose source calls `stall` once it is in the queue."""

        async def batches():
            while True:
                if stall is not None and self.held[op] > 2 * YIELD_BYTES:
                    self.has_stalled.set()
                    await stall(op)
                self.held[op] += len(DOCUMENT)
                self.peak_bytes = max(self.peak_bytes, sum(self.held.values()))
                yield [DOCUMENT]
                await op.yield_point()

        op = self.operations.begin(None, "getMore", "d")
        op.task, self.held[op] = asyncio.current_task(), 0
        try:
            batch = await Cursor("d.c", BatchSource(batches()), None).batch(op, count)
            for _ in range(20):  # the reply is assembled
                await op.yield_point()
            return len(batch)
        finally:
            del self.held[op]
            self.operations.end(op)


async def wait(_op):
    await asyncio.Event().wait()


async def search(op):
    while True:
        await op.yield_point()


def test_concurrent_batches_are_not_all_full_at_once():
    async def main():
        server = Server()
        assert await asyncio.gather(*(server.fetch() for _ in range(48))) == [FULL] * 48
        assert server.peak_bytes <= REPLY_BATCH_BYTES_MAX + 48 * 2 * YIELD_BYTES

    run(SimLoop(1), main())


async def stall_some(server, stall, count):
    tasks = [asyncio.create_task(server.fetch(stall)) for _ in range(count)]
    await server.has_stalled.wait()
    return tasks


@pytest.mark.parametrize("count", [1, 40])
def test_waiting_cursors_cause_a_short_delay_however_many_they_are(count):
    async def main():
        server = Server()
        tasks = await stall_some(server, wait, count)
        async with asyncio.timeout(2.5 * batch_queue._CHECK_SECONDS):  # in simulated time
            assert await server.fetch() == FULL
        assert not any(task.done() for task in tasks)

    run(SimLoop(1), main())


def test_a_batch_passes_cursors_that_search_without_a_result(monkeypatch):
    async def main():
        server = Server()
        tasks = await stall_some(server, search, 3)
        async with asyncio.timeout(60):
            assert await server.fetch() == FULL
        assert not any(task.done() for task in tasks)

    # Simulated time stands still during a search, and a real check may fall within a turn.
    monkeypatch.setattr(Scheduler, "is_queued", lambda *_: True)
    asyncio.run(main())


def test_the_head_keeps_its_place_while_other_work_has_the_time(monkeypatch):
    async def main():
        server = Server()
        tasks = await stall_some(server, search, 2)
        queue = server.operations._batch_queue
        head = next(iter(queue._turns))
        while not Scheduler.current().is_queued(head.task):
            await asyncio.sleep(0)
        queue._check(head, head.yields)
        assert len(queue._turns) == len(tasks)

    monkeypatch.setattr(batch_queue, "_CHECK_SECONDS", 3600)
    asyncio.run(main())


def test_a_small_batch_does_not_wait():
    async def main():
        server = Server()
        tasks = await stall_some(server, wait, 3)
        async with asyncio.timeout(batch_queue._CHECK_SECONDS / 2):
            assert await server.fetch(count=4) == 4
        assert not any(task.done() for task in tasks)

    run(SimLoop(1), main())
