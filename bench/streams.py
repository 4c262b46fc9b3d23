"""Change stream benchmark: event latency, event throughput, and the cost to writers.

    .venv/bin/python bench/streams.py

One client process opens 1, 10 and 1,000 streams on one collection of a one-member replica set.
Latency is the time from a write's acknowledgment to the delivery of its event. Writes
`bench/results/streams.json`.
"""

from __future__ import annotations

import asyncio
import json
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from pymongo import AsyncMongoClient

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests")]

from e2e.cluster.up import Cluster  # noqa: E402

RESULTS = ROOT / "bench/results/streams.json"
STREAMS = {1: 300, 10: 200, 1000: 20}
"""The number of writes to measure for each number of streams."""
EVENTS = 20_000
WRITES = 1000


class Listeners:
    """Change streams on one collection, and the times at which they received each event."""

    def __init__(self, collection: Any, count: int) -> None:
        self.collection = collection
        self.count = count
        self.received: dict[Any, list[float]] = {}
        self._complete = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Open the streams, a few at a time."""
        gate = asyncio.Semaphore(50)
        ready = asyncio.Semaphore(0)

        async def listen() -> None:
            async with gate:
                stream = await self.collection.watch(max_await_time_ms=60_000)
            ready.release()
            async for event in stream:
                times = self.received.setdefault(event["documentKey"]["_id"], [])
                times.append(time.perf_counter())
                if len(times) == self.count:
                    self._complete.set()

        self._tasks = [asyncio.create_task(listen()) for _ in range(self.count)]
        for _ in self._tasks:
            await ready.acquire()

    async def write(self, identifier: Any) -> list[float]:
        """Insert a document, and return each stream's latency in seconds."""
        self._complete.clear()
        await self.collection.insert_one({"_id": identifier})
        done = time.perf_counter()
        await self._complete.wait()
        await asyncio.sleep(0.005)  # let all streams send their next getMore
        return [max(0.0, at - done) for at in self.received[identifier]]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


async def latencies(client: Any, count: int, writes: int) -> dict[str, float]:
    """Return median and 99th percentile in milliseconds."""
    collection = client.bench[f"of{count}"]
    await collection.insert_one({"_id": "first"})
    listeners = Listeners(collection, count)
    await listeners.start()
    found = sorted([one for at in range(writes) for one in await listeners.write(at)])
    await listeners.stop()
    return {
        "median_ms": round(statistics.median(found) * 1000, 2),
        "p99_ms": round(found[int(len(found) * 0.99)] * 1000, 2),
    }


async def events_a_second(client: Any) -> int:
    """Return the event throughput of one stream with a backlog."""
    collection = client.bench.many
    async with await collection.watch() as stream:
        await collection.insert_many([{"_id": at, "text": "x" * 200} for at in range(EVENTS)])
        start = time.perf_counter()
        for _ in range(EVENTS):
            await stream.next()
    return round(EVENTS / (time.perf_counter() - start))


async def write_latency(client: Any, streams: int) -> int:
    """Return the latency of `insert_one` while the given number of streams is open."""
    collection = client.bench[f"cost{streams}"]
    await collection.insert_one({"_id": "first"})
    listeners = Listeners(collection, streams)
    await listeners.start()
    start = time.perf_counter()
    for at in range(WRITES):
        await collection.insert_one({"_id": at})
    taken = time.perf_counter() - start
    await listeners.stop()
    return round(taken / WRITES * 1e6)


async def measure(uri: str) -> dict[str, Any]:
    async with AsyncMongoClient[dict[str, Any]](uri, maxPoolSize=None) as client:
        result: dict[str, Any] = {"streams": {}}
        for count, writes in STREAMS.items():
            result["streams"][str(count)] = await latencies(client, count, writes)
            print(count, result["streams"][str(count)], flush=True)
        result["events_a_second"] = await events_a_second(client)
        result["write_us"] = {str(n): await write_latency(client, n) for n in (0, 1)}
        return result


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        flags = ("--replset", "rs0", "--replicas", "1")
        with Cluster(Path(directory) / "data", *flags) as cluster:
            result = asyncio.run(measure(cluster.uri))
    RESULTS.write_text(json.dumps(result, indent=2) + "\n", encoding="utf-8")
    print(json.dumps(result))


if __name__ == "__main__":
    main()
