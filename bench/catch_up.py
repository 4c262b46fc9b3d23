"""Catch-up benchmark: how much a rejoining secondary stalls the primary's event loop.

    .venv/bin/python bench/catch_up.py [--megabytes 200]

Eight clients write to a three-member replica set whose event loops are instrumented with
`loop_probe`. One member is stopped until it is far behind, and then catches up either from the log
or from a snapshot. The same load without the catch-up is the baseline. Wall-clock stalls include
other load on the machine; CPU time does not. Writes `bench/results/catch_up.json`.
"""

from __future__ import annotations

import argparse
import json
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

from pymongo import MongoClient
from pymongo.errors import PyMongoError

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "tests")]

from support.replication_kit import free_ports  # noqa: E402
from support.waiting import wait_until  # noqa: E402

RESULTS = ROOT / "bench/results/catch_up.json"
WRITERS = 8
BASE_SECONDS = 10.0
FILL_BYTES = 10_000
OPLOG_MEGABYTES = {"log": 990, "snapshot": 1}


class Member:
    """A replica set member that runs under `loop_probe`."""

    def __init__(self, directory: Path, number: int, port: int, oplog: int) -> None:
        self.path = directory / f"m{number}"
        self.stalls = directory / f"m{number}.stalls"
        self.host = f"127.0.0.1:{port}"
        self.log = directory / f"m{number}.log"
        self.arguments = [
            "shardsvr",
            "--dbpath",
            str(self.path),
            "--replSet",
            "rs0",
            "--port",
            str(port),
            "--oplogSize",
            str(oplog),
        ]
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, str(ROOT / "bench/loop_probe.py"), str(self.stalls),
                 *self.arguments], stdout=log, stderr=log, stdin=subprocess.DEVNULL,
            )  # fmt: skip

    def stop(self) -> None:
        assert self.process is not None
        self.process.send_signal(signal.SIGTERM)
        self.process.wait(60)

    def longest(self, began: float, ended: float) -> dict[str, Any]:
        """Return the longest stall in a time range, with its stack samples."""
        lines = self.stalls.read_text(encoding="utf-8").splitlines()
        rows = [row for row in map(json.loads, lines) if began < row["at"] < ended]
        if not rows:
            return {"cpu_ms": 0, "wall_ms": 0}
        worst = max(rows, key=lambda row: row["cpu"])
        return {
            "cpu_ms": worst["cpu"],
            "wall_ms": max(row["wall"] for row in rows),
            "stalls_above_50_ms_of_cpu": sum(row["cpu"] > 50 for row in rows),
            "gc_ms": worst["gc"],
            "seen": worst["seen"],
        }


class Writers:
    """Clients that insert and update small documents until they are stopped."""

    def __init__(self, uri: str) -> None:
        self.stopping = False
        self.count = 0
        self._uri = uri
        self._threads = [threading.Thread(target=self._work, args=(n,)) for n in range(WRITERS)]
        for thread in self._threads:
            thread.start()

    def _work(self, number: int) -> None:
        with MongoClient[dict[str, Any]](self._uri) as client:
            while not self.stopping:
                try:
                    client.bench.small.insert_one({"w": number, "text": "x" * 200})
                    client.bench.counts.update_one({"_id": number}, {"$inc": {"n": 1}}, upsert=True)
                except PyMongoError as error:
                    print(f"writer {number}: {error}", flush=True)
                self.count += 1

    def stop(self) -> None:
        self.stopping = True
        for thread in self._threads:
            thread.join()


def fill(uri: str, megabytes: int) -> None:
    row = b"y" * FILL_BYTES
    with MongoClient[dict[str, Any]](uri) as client:
        for _ in range(megabytes):
            client.bench.large.insert_many([{"row": row} for _ in range(2**20 // FILL_BYTES)])


def last_write(host: str) -> Any:
    """Return the timestamp of a member's last write, or 0."""
    with MongoClient[dict[str, Any]](host, directConnection=True) as client:
        hello = client.admin.command("hello")
        return hello["lastWrite"]["opTime"]["ts"] if "lastWrite" in hello else 0


def measure(source: str, megabytes: int) -> dict[str, Any]:
    """Measure one catch-up on a new replica set."""
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        ports = free_ports(3)
        members = [
            Member(directory, n, port, OPLOG_MEGABYTES[source]) for n, port in enumerate(ports)
        ]
        for member in members:
            member.start()
        try:
            return _catch_up(source, members, megabytes)
        finally:
            for member in members:
                if member.process is not None:
                    member.process.kill()
                    member.process.wait()


def _catch_up(source: str, members: list[Member], megabytes: int) -> dict[str, Any]:
    rows = [
        {"_id": n, "host": member.host, "priority": 2 if n == 0 else 1}
        for n, member in enumerate(members)
    ]
    uri = f"mongodb://{','.join(member.host for member in members)}/?replicaSet=rs0"
    primary, absent = members[0], members[2]
    with MongoClient[dict[str, Any]](primary.host, directConnection=True) as client:
        for member in members:
            wait_until(lambda member=member: last_write(member.host) is not None)  # type: ignore[misc]
        client.admin.command("replSetInitiate", {"_id": "rs0", "members": rows})
        wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        wait_until(lambda: len(client.admin.command("hello")["hosts"]) == len(members))
        fill(uri, 5)
        wait_until(lambda: last_write(absent.host) == last_write(primary.host))
        absent.stop()
        fill(uri, megabytes)
        client.admin.command("fsync")
        writers = Writers(uri)
        began = time.monotonic()
        time.sleep(BASE_SECONDS)
        ended, before = time.monotonic(), writers.count
        base = primary.longest(began, ended)
        absent.start()
        target = last_write(primary.host)
        began = time.monotonic()
        wait_until(lambda: last_write(absent.host) >= target, seconds=300.0)
        came, written = time.monotonic(), writers.count - before
        back = primary.longest(began, came)
        writers.stop()
        assert client.admin.command("hello")["isWritablePrimary"], "the primary stepped down"
    text = absent.log.read_text(encoding="utf-8")
    assert ("Installing a snapshot" in text) == (source == "snapshot"), "the wrong source was used"
    return {
        "megabytes": megabytes,
        "seconds": round(came - began, 1),
        "writes_per_second": {
            "before": round(before / BASE_SECONDS),
            "during": round(written / (came - began)),
        },
        "longest_stall": {"before": base, "during": back},
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=200)
    parser.add_argument("--source", choices=OPLOG_MEGABYTES, action="append")
    options = parser.parse_args()
    results = json.loads(RESULTS.read_text(encoding="utf-8")) if RESULTS.exists() else {}
    for source in options.source or OPLOG_MEGABYTES:
        results[source] = measure(source, options.megabytes)
        print(source, json.dumps(results[source], indent=1), flush=True)
    RESULTS.write_text(json.dumps(results, indent=1) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
