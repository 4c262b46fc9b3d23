"""The CPU time of each periodic task in a minute, at the sizes of `polling.py`.

A simulated cluster runs for some minutes with one write in each. Every callback of its event loop
is attributed to the service or timer that it belongs to, so the list needs no maintenance.
"""

from __future__ import annotations

import asyncio
import gc
import sys
import time
from collections import Counter
from pathlib import Path
from unittest.mock import patch

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests"))

import polling

from sim.deployment import Deployment
from sim.loop import SimLoop, run

MINUTES = 3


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
    return columns


def main() -> None:
    loop = SimLoop(1, seconds_max=100_000.0, steps_max=10**8)
    deployment = Deployment(loop, 1, sharded=True, parameters={"ttlMonitorEnabled": True})
    columns = run(loop, measure(deployment))
    for name, _ in sum(columns, Counter()).most_common():
        print(f"{name:50}", *(f"{column[name]:8.1f}" for column in columns))


if __name__ == "__main__":
    main()
