"""Measures what each switch of `disabledOptimizations` gains, for `bench/versus.py`.

The workloads that use an optimization run with it and without it, in turn, on the same server. A
gain is the share of the server's CPU time that the optimization saves, in its best workload. An
optimization that gains less than 10 % should be deleted.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from workloads import Dataset, Workload

from psdb_server.optimizations import OPTIMIZATIONS

ROUNDS = 2
STALL = "longest ping during an insert with 200,000 index keys"
"""The measure for `slicedWrites`, which bounds the delay of other clients and saves no CPU time."""


def _uses(data: Dataset) -> dict[str, int]:
    return data.client.admin.command("serverStatus")["load"]["optimizations"]


def _longest_ping(data: Dataset) -> float:
    data.db.stall.drop()
    data.db.stall.create_index("a")
    longest = 0.0
    with ThreadPoolExecutor(1) as pool:
        inserting = pool.submit(data.db.stall.insert_one, {"a": list(range(200_000))})
        while not inserting.done():
            began = time.perf_counter()
            data.client.admin.command("ping")
            longest = max(longest, time.perf_counter() - began)
        inserting.result()
    return longest


def measure(
    data: Dataset, workloads: list[Workload], cost: Callable[[Workload], float]
) -> dict[str, dict[str, Any]]:
    """Return each optimization's best gain and its workload. `cost` runs one workload."""
    users: dict[str, list[Workload]] = {name: [] for name in OPTIMIZATIONS}
    for workload in workloads:
        before = _uses(data)
        cost(workload)
        for name, count in _uses(data).items():
            if name in users and count > before[name]:
                users[name].append(workload)
    found = {}
    for name, using in users.items():
        # The workloads of `bulk` continue from each other's results.
        groups = {each.group for each in using} & {"bulk"}
        chosen = [each for each in workloads if each in using or each.group in groups]
        least: dict[tuple[str, bool], float] = {}
        for is_off in (True, False) * ROUNDS:
            data.client.admin.command("setParameter", 1, disabledOptimizations=[name] * is_off)
            costs = {each.name: cost(each) for each in chosen}
            if name == "slicedWrites":
                costs[STALL] = _longest_ping(data)
            for row, spent in costs.items():
                least[row, is_off] = min(spent, least.get((row, is_off), spent))
        rows = [each.name for each in using] + [STALL] * (name == "slicedWrites")
        gains = [(1 - least[row, False] / least[row, True], row) for row in rows]
        if gains:
            found[name] = dict(zip(("gain", "workload"), max(gains), strict=True))
    return found


def report(gains: dict[str, dict[str, Any]]) -> None:
    print("SWITCHES")
    for name, best in gains.items():
        print(f"  {name:18} gains {best['gain']:4.0%} in {best['workload']}")
