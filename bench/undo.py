"""The time and peak memory of `psdb undo` for a large delete, and the cost of undoing updates.

    .venv/bin/python bench/undo.py [--documents 100000] [--journalMB 500] [--entryDocuments 20]
        [--updates 60000]

The journal is filled with other documents of the same collection, which the undo must skip. Its
allowance is three times the time of `psdb journal`, plus twice that of importing the deleted
documents. CPU times include the server's, so they hold on a busy machine too.

The undo of an update, with its preview, may cost the server three times as much as a bulk write of
replacements that check the changed field. That of a transaction must succeed with default limits.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

import psutil
from pymongo import MongoClient, ReplaceOne

PSDB = str(Path(sys.executable).with_name("psdb"))
# A child's peak includes the memory that it inherits, so a small process starts the tool.
MEASURE = """
import os, subprocess, sys
_, status, usage = os.wait4(subprocess.Popen(sys.argv[1:], stdout=subprocess.DEVNULL).pid, 0)
print(status, usage.ru_utime + usage.ru_stime, usage.ru_maxrss)
"""


class Cost(NamedTuple):
    seconds: float
    cpu_seconds: float
    megabytes: float


def measure(server: psutil.Process, *arguments: str) -> Cost:
    began, used = time.perf_counter(), sum(server.cpu_times()[:2])
    output = subprocess.check_output([sys.executable, "-S", "-c", MEASURE, PSDB, *arguments])
    status, cpu_seconds, kilobytes = map(float, output.split())
    assert status == 0
    cpu_seconds += sum(server.cpu_times()[:2]) - used
    cost = Cost(time.perf_counter() - began, cpu_seconds, kilobytes * 1024 / 1e6)
    print(f"psdb {arguments[0]:<8}", "{:7.1f} s {:7.1f} s of CPU {:6.0f} MB".format(*cost))
    return cost


def order(number: int, kind: str) -> dict[str, Any]:
    lines = [{"item": f"item {number % 97}", "price": 9.5, "count": n} for n in range(3)]
    return {"kind": kind, "n": number, "at": datetime.now(UTC), "lines": lines, "note": "x" * 300}


def fill(client: MongoClient[Any], dbpath: Path, options: argparse.Namespace) -> None:
    orders = client.shop.orders
    orders.insert_many(order(number, "lost") for number in range(options.documents))
    orders.update_many({"n": {"$mod": [10, 0]}}, {"$set": {"paid": True}})
    journal = dbpath / "shard0/journal"
    while sum(path.stat().st_size for path in journal.iterdir()) < options.journalMB * 1e6:
        for _ in range(100):
            orders.insert_many(order(number, "kept") for number in range(options.entryDocuments))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=100_000)
    parser.add_argument("--journalMB", type=int, default=500)
    parser.add_argument("--entryDocuments", type=int, default=20)
    parser.add_argument("--updates", type=int, default=60_000)
    options = parser.parse_args()
    with running() as (server, uri, dbpath):
        compare_updates(server, uri, dbpath, options.updates)
    with running() as (server, uri, dbpath):
        compare(server, uri, dbpath, str(dbpath.with_name("lost.json")), options)


@contextmanager
def running() -> Iterator[tuple[psutil.Process, str, Path]]:
    with tempfile.TemporaryDirectory() as directory:
        dbpath = Path(directory, "data")
        command = [PSDB, "up", "--port=0", f"--dbpath={dbpath}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert process.stdout is not None
                uri = next(line for line in process.stdout if "is ready" in line).split()[-1]
                yield psutil.Process(process.pid), uri, dbpath
            finally:
                process.terminate()


def last_name(dbpath: Path) -> str:
    listing = subprocess.check_output([PSDB, "undo", f"--dbpath={dbpath}", "--last=1"], text=True)
    return listing.splitlines()[1].split()[0]


def compare_updates(server: psutil.Process, uri: str, dbpath: Path, count: int) -> None:
    def used() -> float:
        return float(sum(server.cpu_times()[:2]))

    def undo() -> float:
        name, began = last_name(dbpath), used()
        measure(server, "undo", name, f"--dbpath={dbpath}", "-y")
        seconds = used() - began
        assert orders.count_documents({"kind": "right"}) == count
        return seconds

    with MongoClient[Any](uri) as client:
        orders, mistake = client.shop.orders, {"$set": {"kind": "wrong"}}
        orders.insert_many(documents := [order(number, "right") for number in range(count)])
        orders.update_many({}, mistake)
        began = used()
        orders.bulk_write(
            [ReplaceOne({"_id": one["_id"], "kind": "wrong"}, one) for one in documents],
            ordered=False,
        )
        replacing = used() - began
        orders.update_many({}, mistake)
        ratio = undo() / replacing
        print(f"server's CPU time, undo of an update over replacements: {ratio:.2f} (at most 3)")
        with client.start_session() as session, session.start_transaction():
            orders.update_many({}, mistake, session=session)
        ratio = undo() / replacing
        print(f"the same for a transaction of {count:,} updates: {ratio:.2f}")


def compare(
    server: psutil.Process, uri: str, dbpath: Path, file: str, options: argparse.Namespace
) -> None:
    with MongoClient[Any](uri) as client:
        fill(client, dbpath, options)
        target = [f"--uri={uri}", "--db=shop", "--quiet"]
        selection = ["--collection=orders", '--query={"kind": "lost"}', f"--out={file}"]
        subprocess.run([PSDB, "export", *target, *selection], check=True)
        client.shop.orders.delete_many({"kind": "lost"})
        name = last_name(dbpath)
        journal = measure(server, "journal", f"--dbpath={dbpath}")
        loading = measure(server, "import", *target, "--collection=copy", f"--file={file}")
        undo = measure(server, "undo", name, f"--dbpath={dbpath}", "-y")
        assert client.shop.orders.count_documents({"kind": "lost"}) == options.documents
    elapsed, cpu = (undo[n] / (3 * journal[n] + 2 * loading[n]) for n in range(2))
    print(f"undo over its allowance: {elapsed:.2f} elapsed, {cpu:.2f} in CPU time (at most 1)")
    print(f"peak memory of undo: {undo.megabytes:.0f} MB (at most 300)")


if __name__ == "__main__":
    main()
