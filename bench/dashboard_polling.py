"""The servers' CPU time while a dashboard is viewed, beside that of an earlier release's dashboard.

Both poll the same cluster in turn, each for as long as an open page would ask it for news.
"""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from urllib.request import Request, urlopen

import deployments
from pymongo import MongoClient

ROUNDS = 3
WARM_UP_SECONDS = 4
SIZES = ((1, 2), (1, 5000), (200, 5000))
"""The number of sharded collections, and of chunks in the first one."""


def view(url: str, seconds: float) -> None:
    end, tick = time.monotonic() + seconds, 0
    while time.monotonic() < end:
        body = json.dumps({"after": tick}).encode()
        with urlopen(Request(f"{url}api/news", body, {"Origin": url.rstrip("/")})) as reply:
            tick = json.load(reply)["tick"]


def cost(cluster: deployments.Deployment, python: Path | str, seconds: float) -> float:
    """Return the milliseconds of CPU time that the servers use in a second."""
    command = [python, "-P", "-u", "-m", "psdb", "dashboard", cluster.uri, "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as dashboard:
        try:
            url = dashboard.stdout.readline().split()[-1]
            view(url, WARM_UP_SECONDS)
            began, before = time.monotonic(), cluster.cpu_seconds()
            view(url, seconds)
            return 1e3 * (cluster.cpu_seconds() - before) / (time.monotonic() - began)
        finally:
            dashboard.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("baseline", type=Path, help="a checkout that has its own .venv")
    parser.add_argument("--seconds", type=float, default=10)
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        deployments.psdb("sharded", Path(directory, "psdb")) as cluster,
        MongoClient(cluster.uri) as client,
    ):
        client.admin.command("balancerStop")
        print("collections chunks baseline  current (ms of CPU per second)")
        for collections, chunks in SIZES:
            client.drop_database("bench")
            hashed = {"key": {"_id": "hashed"}, "numInitialChunks": chunks}
            client.admin.command("shardCollection", "bench.c0", **hashed)
            for number in range(1, collections):
                client.admin.command("shardCollection", f"bench.c{number}", key={"n": 1})
            pythons = options.baseline / ".venv/bin/python", sys.executable
            rounds = [
                [cost(cluster, one, options.seconds) for one in pythons] for _ in range(ROUNDS)
            ]
            costs = [f"{statistics.mean(column):8.1f}" for column in zip(*rounds, strict=True)]
            print(f"{collections:11} {chunks:6}", *costs, flush=True)


if __name__ == "__main__":
    main()
