"""Memory that comes back, and what looking for it costs.

    .venv/bin/python bench/memory.py [--rounds 16] [--documents 1000000]

First `psdb up` whose clients send much, fail, and clean up after themselves: in each round four of
them send commands of 8 MB that succeed and fail, leave cursors open and drop what they made; a
checkpoint follows. The server's resident memory is noted a moment after each round, and a minute
after the last. Then another one with many documents: the longest collection of garbage while they
come in and are used (`loop_probe`), in time of the processor.

Results: `bench/memory.json`. Ends with 1 when memory grew from the fourth round on or stays high,
or a collection held the loop up.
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

RESULTS: Final = ROOT / "bench" / "memory.json"
STEADY_ROUND: Final = 4
"""From here on memory must not grow."""
GROWTH_MIB: Final = 32
"""So much is given back to the system at once."""
REST_MIB_MAX: Final = 350
COLLECTION_MS_MAX: Final = 50
PAUSE_SECONDS: Final = 3.0
BATCH: Final = 10_000


def rounds(count: int, size: int, rest: float) -> dict[str, Any]:
    """Return the resident MiB at the start, after each round, and after a rest."""
    with tempfile.TemporaryDirectory() as folder, Server.up(Path(folder) / "data") as server:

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
    """Return the longest collection while so many documents come in, and while they are used."""
    with tempfile.TemporaryDirectory() as folder:
        turns = Path(folder) / "turns"
        server = Server.up(Path(folder) / "data")
        server.program = (str(ROOT / "bench/loop_probe.py"), str(turns))
        with server, MongoClient[dict[str, Any]](server.uri) as client:
            things, began = client.bench.things, time.monotonic()
            for first in range(0, documents, BATCH):
                things.insert_many([{"_id": n, "n": n % 1000} for n in range(first, first + BATCH)])
            loaded = time.monotonic()
            for number in range(0, documents, max(1, documents // BATCH)):
                things.update_one({"_id": number}, {"$inc": {"n": 1}})
                things.find_one({"_id": number})
            used = time.monotonic()
        rows = [json.loads(line) for line in turns.read_text(encoding="utf-8").splitlines()]

    def longest(since: float, until: float) -> float:
        return max((row["gc"] for row in rows if since < row["at"] < until), default=0.0)

    return {
        "documents": documents,
        "loading_ms": longest(began, loaded),
        "using_ms": longest(loaded, used),
    }


def main() -> int:
    """Measure and judge."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=16)
    parser.add_argument("--megabytes", type=float, default=8.0, help="of the large commands")
    parser.add_argument("--rest", type=float, default=60.0, help="seconds to wait after the last")
    parser.add_argument("--documents", type=int, default=1_000_000, help="0 to leave that part out")
    options = parser.parse_args()
    results = json.loads(RESULTS.read_text(encoding="utf-8")) if RESULTS.exists() else {}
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
    RESULTS.write_text(json.dumps(results, indent=1) + "\n", encoding="utf-8")
    sys.stdout.write(json.dumps(results, indent=1) + "\n")
    return int(wrong)


if __name__ == "__main__":
    raise SystemExit(main())
