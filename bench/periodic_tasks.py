"""The CPU time of each periodic task in a minute, at the sizes of `polling.py`.

A simulated cluster runs for some minutes with one write in each. Every callback of its event loop
is attributed to the service or timer that it belongs to, so the list needs no maintenance. The
memory trimmer belongs to the process, and so works on the heap of the whole simulation.

With `--chunks`, it measures the queries of `config.chunks` that monitoring repeats instead.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import statistics
import sys
import time
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

import polling

from psdb.launch.serve import _trim_memory
from psdb_world.heaps import Glibc
from sim.deployment import Deployment
from sim.loop import SimLoop, run

MINUTES = 3
CHUNKS = (200, 2000)


def name_of(handle: asyncio.Handle) -> str:
    callback = handle._callback  # noqa: SLF001 -- asyncio has no hook for this
    if not isinstance(task := getattr(callback, "__self__", None), asyncio.Task):
        return getattr(callback, "__qualname__", "other")
    job = task.get_coro()
    is_service = job.__qualname__ == "BackgroundTasks._serve" and job.cr_frame
    return job.cr_frame.f_locals["name"] if is_service else job.__qualname__


async def measure(deployment: Deployment) -> list[Counter[str]]:
    columns: list[Counter[str]] = []
    plain = asyncio.Handle._run  # noqa: SLF001

    def timed(handle: asyncio.Handle) -> None:
        name, before = name_of(handle), time.process_time()
        plain(handle)
        columns[-1][name] += (time.process_time() - before) * 1000 / MINUTES

    async def trim() -> None:
        heap.trim()

    heap = Glibc()
    trimmer = asyncio.create_task(_trim_memory(SimpleNamespace(memory=SimpleNamespace(trim=trim))))
    await deployment.start()
    client = deployment.client("client")
    await client.command("admin", {"balancerStart": 1})
    for step in range(len(polling.SIZES)):
        for db, command in polling.growth(step):
            await client.command(db, command)
        await asyncio.sleep(60)
        gc.freeze()  # as a server does
        columns.append(Counter())
        with patch.object(asyncio.Handle, "_run", timed):
            for _ in range(MINUTES):
                await client.command("bench", {"insert": "large", "documents": [{}]})
                await asyncio.sleep(60)
    trimmer.cancel()
    return columns


def chunk_queries(uuid: Any) -> dict[str, dict[str, Any]]:
    def count(key: Any, **match: Any) -> dict[str, Any]:
        stages = [{"$match": match}, {"$group": {"_id": key, "n": {"$sum": 1}}}]
        return {"aggregate": "chunks", "pipeline": stages, "cursor": {}}

    newest = {"find": "chunks", "filter": {"uuid": uuid}, "sort": {"lastmod": -1}, "limit": 1}
    return {
        "Dashboard: the newest chunk": newest,
        "psdb status: by collection and shard": count({"uuid": "$uuid", "shard": "$shard"}),
        "Exporter: all chunks": count(1),
        "Exporter: by shard": count("$shard"),
        "Exporter: one collection by shard": count("$shard", uuid=uuid),
    }


async def measure_chunks(deployment: Deployment) -> list[Counter[str]]:
    """Return the median CPU milliseconds of each query, for each number of `CHUNKS`."""
    await deployment.start()
    client, columns = deployment.client("client"), []
    await client.command("admin", {"shardCollection": "bench.c", "key": {"k": 1}})
    reply = await client.command("config", {"find": "collections", "filter": {"_id": "bench.c"}})
    queries = chunk_queries(reply["cursor"]["firstBatch"][0]["uuid"])
    for before, chunks in zip((1, *CHUNKS), CHUNKS, strict=False):
        for k in range(before, chunks):
            await client.command("admin", {"split": "bench.c", "middle": {"k": k}})
        columns.append(Counter())
        for title, query in queries.items():
            times = []
            for _ in range(polling.SAMPLES):
                start = time.process_time()
                await client.command("config", query)
                times.append(1000 * (time.process_time() - start))
            columns[-1][title] = statistics.median(times)
    return columns


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--chunks", action="store_true")
    chosen = measure_chunks if parser.parse_args().chunks else measure
    loop = SimLoop(1, seconds_max=100_000.0, steps_max=10**8)
    deployment = Deployment(loop, 1, sharded=True, parameters={"ttlMonitorEnabled": True})
    columns = run(loop, chosen(deployment))
    for name, _ in sum(columns, Counter()).most_common():
        print(f"{name:50}", *(f"{column[name]:8.1f}" for column in columns))


if __name__ == "__main__":
    main()
