"""The peak memory of `psdb up` with its defaults, under a simulated container limit.

    python bench/small_memory.py MEGABYTES DOCUMENTS [--text 900] [--port PORT]

The documents have a number and a random string. They are loaded, indexed, grouped, read, updated
and sorted. The limit is not enforced: the server only derives its defaults from it, and the exit
code is 1 if its resident size has exceeded it. Needs Linux.
"""

from __future__ import annotations

import argparse
import random
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any

from pymongo import MongoClient
from pymongo.collection import Collection

SERVER = """
import sys
from psdb.cli import main
from psdb_server.diagnostics import control_groups
control_groups.memory_limits = lambda: [int(sys.argv[1]) << 20]
sys.exit(main(sys.argv[2:]))
"""


def work(collection: Collection[Any], count: int, text: int) -> Iterator[str]:
    """Yield the name of each step when it is complete."""

    def check_order(documents: Iterable[Any], field: str) -> None:
        assert sum(a[field] <= b[field] for a, b in pairwise(documents)) == count - 1

    for start in range(0, count, 1000):
        collection.insert_many(
            {"n": n, "g": n % 100, "s": random.randbytes(text // 2).hex(), "p": "x" * (text // 18)}
            for n in range(start, min(count, start + 1000))
        )
    yield "load"
    collection.create_index("n")
    yield "index"
    assert len(list(collection.aggregate([{"$group": {"_id": "$g", "n": {"$sum": "$n"}}}]))) == 100
    yield "group"
    assert sum(1 for _ in collection.find()) == count
    yield "read"
    assert collection.update_many({}, {"$inc": {"g": 1}}).modified_count == count
    yield "update"
    for field in ("s", "g"):
        check_order(collection.find().sort(field), field)
        yield f"find, sorted by {field}"
        check_order(collection.aggregate([{"$sort": {field: 1}}]), field)
        yield f"$sort by {field}"
    assert next(collection.aggregate([{"$group": {"_id": "$s"}}, {"$count": "n"}]))["n"] == count
    yield "$group by s"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("megabytes", type=int)
    parser.add_argument("documents", type=int)
    parser.add_argument("--text", type=int, default=900)
    parser.add_argument("--port", type=int, default=0)
    options = parser.parse_args()
    peaks = []
    with tempfile.TemporaryDirectory() as root:
        command = [sys.executable, "-c", SERVER, str(options.megabytes), "up"]
        command += [f"--dbpath={root}/db", f"--logpath={root}/log", f"--port={options.port}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
            assert server.stdout is not None
            process = Path(f"/proc/{server.pid}")
            try:
                client: MongoClient[Any] = MongoClient(server.stdout.readline().split()[-1])
                for step in work(client.test.c, options.documents, options.text):
                    (peak,) = re.findall(r"VmHWM:\s*(\d+)", (process / "status").read_text())
                    (process / "clear_refs").write_text("5")  # resets the peak
                    peaks.append(int(peak) // 1024)
                    print(f"{step:<20}{peaks[-1]:>5} MB", flush=True)
            finally:
                server.terminate()
    return int(max(peaks) > options.megabytes)


if __name__ == "__main__":
    sys.exit(main())
