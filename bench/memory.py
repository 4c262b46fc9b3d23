"""Memory benchmark: leaks after large and failing commands, and garbage collection pauses.

    .venv/bin/python bench/memory.py [--rounds 16] [--documents 1000000]

In each round, four clients send 8 MB commands to `psdb up`, some of which fail. They leave cursors
open and drop their data, and a checkpoint follows. Resident memory is sampled after each round and
one minute after the last. A second server then loads many documents under `loop_probe`, to find the
longest garbage collection pause in CPU time.

Exits with 1 if memory grows after the fourth round or stays high, or if
a pause is too long.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
import time
from pathlib import Path
from typing import Any, Final

from pymongo import MongoClient

ROOT: Final = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "tests"))

from support.memory_kit import Visitors  # noqa: E402
from support.servers import Server  # noqa: E402

STEADY_ROUND: Final = 4
"""Memory must not grow after this round."""
GROWTH_MIB: Final = 32
"""Tolerated growth: memory is returned to the system in steps of this size."""
REST_MIB_MAX: Final = 350
COLLECTION_MS_MAX: Final = 50
PAUSE_SECONDS: Final = 3.0
BATCH: Final = 10_000


def rounds(count: int, size: int, rest: float) -> dict[str, Any]:
    """Return the resident MiB at startup, after each round, and after an idle period."""
    with tempfile.TemporaryDirectory() as directory, Server.up(Path(directory) / "data") as server:

        def resident() -> int:
            return round(server.resident_bytes() / 2**20)

        start, seen = resident(), []
        with Visitors(server.uri) as visitors:
            for number in range(1, count + 1):
                visitors.round(size)
                time.sleep(PAUSE_SECONDS)
                seen.append(resident())
                sys.stdout.write(f"round {number}: {seen[-1]} MiB\n")
                sys.stdout.flush()
        time.sleep(rest)
        return {"megabytes": size / 1e6, "start": start, "rounds": seen, "rest": resident()}


def collections(documents: int) -> dict[str, Any]:
    """Return the longest garbage collection pause while loading and while using the documents."""
    with tempfile.TemporaryDirectory() as directory:
        stalls = Path(directory) / "stalls"
        server = Server.up(Path(directory) / "data")
        server.program = (str(ROOT / "bench/loop_probe.py"), str(stalls))
        with server, MongoClient[dict[str, Any]](server.uri) as client:
            things, began = client.bench.things, time.monotonic()
            for first in range(0, documents, BATCH):
                things.insert_many([{"_id": n, "n": n % 1000} for n in range(first, first + BATCH)])
            loaded = time.monotonic()
            for number in range(0, documents, max(1, documents // BATCH)):
                things.update_one({"_id": number}, {"$inc": {"n": 1}})
                things.find_one({"_id": number})
            used = time.monotonic()
        rows = [json.loads(line) for line in stalls.read_text(encoding="utf-8").splitlines()]

    def longest(since: float, until: float) -> float:
        return max((row["gc"] for row in rows if since < row["at"] < until), default=0.0)

    return {
        "documents": documents,
        "loading_ms": longest(began, loaded),
        "using_ms": longest(loaded, used),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=16)
    parser.add_argument("--megabytes", type=float, default=8.0, help="size of the large commands")
    parser.add_argument(
        "--rest", type=float, default=60.0, help="idle seconds after the last round"
    )
    parser.add_argument(
        "--documents", type=int, default=1_000_000, help="0 skips the GC measurement"
    )
    options = parser.parse_args()
    results = {}
    wrong = False
    if options.rounds:
        memory = rounds(options.rounds, int(options.megabytes * 1_000_000), options.rest)
        results["memory"] = memory
        steady = memory["rounds"][STEADY_ROUND - 1 :]
        grew = len(steady) > 1 and max(steady[1:]) > steady[0] + GROWTH_MIB
        wrong = grew or memory["rest"] > REST_MIB_MAX
    if options.documents:
        pauses = results["collections"] = collections(options.documents)
        wrong |= max(pauses["loading_ms"], pauses["using_ms"]) > COLLECTION_MS_MAX
    sys.stdout.write(json.dumps(results, indent=1) + "\n")
    return int(wrong)


if __name__ == "__main__":
    raise SystemExit(main())
