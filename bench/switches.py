"""Measures what each switch of `disabledOptimizations` gains.

Each switch has one workload, which `bench/switch_cases.py` names in advance: the best of many
workloads would measure their noise. It runs with and without the optimization in alternating
order, on the same servers, whose plan caches are cleared in between. The gain is the share of all
servers' CPU time that the optimization saves, from the medians of the rounds. Its spread is the
lowest and highest gain of one round.

An optimization that gains less than 10 % is reported as a candidate for deletion. The exit code is
1 if a workload did not use its optimization, because its gain then means nothing.
"""

from __future__ import annotations

import argparse
import json
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import deployments
from pymongo import MongoClient
from switch_cases import CASES, DOCUMENTS, Case, load

from psdb_base.version import PSDB_VERSION
from psdb_server.optimizations import DISABLED, SWITCHES

RESULTS = Path(__file__).parent / "results/switches.json"
GAIN_MIN = 0.1
SAMPLE_SECONDS = 0.25
WARM_UP_SECONDS = 0.05
_WITH_PLANS = {"type": "collection", "name": {"$not": {"$regex": r"^system\."}}}


class Servers(ExitStack):
    """A deployment, with a connection to the router and each member that runs queries."""

    def __init__(self, topology: str, directory: Path) -> None:
        super().__init__()
        self._topology, self._directory = topology, directory

    def restart(self) -> None:
        self.close()
        self._deployment = self.enter_context(deployments.psdb(self._topology, self._directory))
        client = self.enter_context(MongoClient(self._deployment.uri))
        self.db, self._nodes = client.switches, [client]
        pid = client.admin.command("serverStatus")["pid"]
        self._router = deployments.Deployment(self._deployment.uri, [pid])
        for shard in client.config.shards.find():
            host = shard["host"].rpartition("/")[2]
            self._nodes.append(self.enter_context(MongoClient(host, directConnection=True)))

    def uses(self, switch: str) -> int:
        statuses = (node.admin.command("serverStatus") for node in self._nodes)
        return sum(status["load"]["optimizations"][switch] for status in statuses)

    def sample(self, switch: str, *, enabled: bool) -> tuple[float, bool]:
        """Return the seconds that one call costs, and whether the optimization was used."""
        case = CASES[switch]
        if case.cold:
            self.restart()
            # Loading the code of scans is no cost of the workload.
            self.db.medium.aggregate([{"$group": {"_id": "$g", "v": {"$sum": "$v"}}}])
        for node in self._nodes:
            node.admin.command("setParameter", **{DISABLED: [] if enabled else [switch]})
        # A cached plan would let one side run the plan that the other has chosen.
        for name in self.db.list_collection_names(filter=_WITH_PLANS):
            self.db.command("planCacheClear", name)
        uses = self.uses(switch)
        cost = case.run(self.db) if case.is_latency else self._cpu_seconds(case)
        return cost, self.uses(switch) > uses

    def _cpu_seconds(self, case: Case) -> float:
        """Fall back on elapsed time where the platform does not report the servers' CPU time."""
        if not case.cold:
            self._repeat(case, WARM_UP_SECONDS)
        measured = self._router if case.of_router else self._deployment
        clock = measured.cpu_seconds if measured.cpu_seconds() else time.perf_counter
        began = clock()
        calls = self._repeat(case, 0 if case.cold else SAMPLE_SECONDS)
        return (clock() - began) / calls

    def _repeat(self, case: Case, seconds: float) -> int:
        calls, deadline = 0, time.perf_counter() + seconds
        while not calls or time.perf_counter() < deadline:
            case.run(self.db)
            calls += 1
        return calls


def compare(servers: Servers, switch: str, rounds: int) -> dict[str, Any]:
    costs: dict[bool, list[float]] = {True: [], False: []}
    is_used = False
    for number in range(rounds):
        for enabled in (False, True) if number % 2 else (True, False):
            cost, used = servers.sample(switch, enabled=enabled)
            costs[enabled].append(cost)
            is_used |= used
    on, off = statistics.median(costs[True]), statistics.median(costs[False])
    gain = 1 - on / off
    gains = [1 - ours / plain for ours, plain in zip(costs[True], costs[False], strict=True)]
    return {
        "switch": switch,
        "workload": CASES[switch].name + ", on two shards" * CASES[switch].routed,
        "on_ms": round(on * 1e3, 3),
        "off_ms": round(off * 1e3, 3),
        "gain": round(gain, 3),
        "spread": [round(min(gains), 3), round(max(gains), 3)],
        "used": is_used,
        "sufficient": gain >= GAIN_MIN,
    }


def measure(switches: list[str], rounds: int) -> Iterator[dict[str, Any]]:
    for topology, routed in (("single", False), ("sharded", True)):
        if not (chosen := [name for name in switches if CASES[name].routed == routed]):
            continue
        # The system's temporary directory may be a memory file system.
        with (
            tempfile.TemporaryDirectory(dir=RESULTS.parent) as directory,
            Servers(topology, Path(directory)) as servers,
        ):
            servers.restart()
            load(servers.db)
            # Restarts come last, so that the other workloads find their documents in memory.
            for switch in sorted(chosen, key=lambda name: CASES[name].cold):
                yield compare(servers, switch, rounds)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=5)
    scope = parser.add_mutually_exclusive_group()
    scope.add_argument("--only", default="", metavar="REGEX", help="select switches by name")
    scope.add_argument("--publish", action="store_true", help="write the figures for `make docs`")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    if missing := sorted(set(SWITCHES) - CASES.keys()):
        parser.error(f"bench/switch_cases.py has no workload for {', '.join(missing)}")
    rows = []
    for row in measure(
        [name for name in SWITCHES if re.search(options.only, name)], options.rounds
    ):
        rows.append(row)
        remark = "NOT USED" if not row["used"] else "" if row["sufficient"] else "LOW GAIN"
        figures = f"{row['on_ms']:8.2f} ms on {row['off_ms']:8.2f} ms off {row['gain']:6.0%}"
        print(f"{row['switch']:19}{figures} {remark:8} {row['workload']}", flush=True)
    if options.publish:
        results = {
            "psdbVersion": PSDB_VERSION,
            "documents": DOCUMENTS,
            "rounds": options.rounds,
            "rows": rows,
        }
        RESULTS.write_text(json.dumps(results, indent=1) + "\n", encoding="utf-8")
    return int(not all(row["used"] for row in rows))


if __name__ == "__main__":
    sys.exit(main())
