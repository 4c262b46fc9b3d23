"""Growth benchmark: one process with ten times the documents, collections or connections.

    .venv/bin/python bench/growth.py && .venv/bin/python bench/scale.py --page

Writes `bench/growth.json`.
"""

from __future__ import annotations

import json
import resource
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path[:0] = [str(Path(__file__).resolve().parents[1] / "tests")]

from sides import Side, timed  # noqa: E402

from support.servers import RawClient, Server  # noqa: E402

RESULTS = Path(__file__).with_suffix(".json")
Figures = dict[str, float]


def best_of_three(work: Callable[[], Any], count: int = 1) -> float:
    """Return the microseconds per call in the best of three rounds."""
    return min(timed(work, count) for _ in range(3))


def documents(_server: Server, side: Side, count: int) -> Figures:
    """Load and scan a collection. Return microseconds per document."""
    c = side.db.many
    rows = [{"_id": n, "k": n % 1000, "n": n * 7 % 9973, "name": f"user {n}"} for n in range(count)]
    group = [{"$group": {"_id": "$k", "n": {"$sum": "$n"}}}]
    wanted = {"k": 5, "n": {"$gt": 9000}}
    found = {
        "load": timed(lambda: c.insert_many(rows), 1),
        "first scan": timed(lambda: list(c.find(wanted)), 1),
        "scan, two fields": best_of_three(lambda: list(c.find(wanted))),
        "a loop in Python": best_of_three(
            lambda: [r for r in rows if r["k"] == 5 and r["n"] > 9000]
        ),
        "$group": best_of_three(lambda: list(c.aggregate(group))),
        "top 10": best_of_three(lambda: list(c.find().sort("n", -1).limit(10))),
    }
    return {name: value / count for name, value in found.items()}


def collections(_server: Server, side: Side, count: int) -> Figures:
    """Create one-document collections. Return microseconds per collection."""
    names = iter(range(count))
    return {
        "create": timed(lambda: side.db[f"c{next(names)}"].insert_one({}), count),
        "list": best_of_three(side.db.list_collection_names) / count,
    }


_OPEN: list[RawClient] = []


def connections(server: Server, _side: Side, count: int) -> Figures:
    """Open connections and keep them open. Return microseconds per connection."""

    def connect() -> None:
        _OPEN.append(RawClient(("127.0.0.1", server.port)))
        _OPEN[-1].command({"hello": 1, "$db": "admin"})

    return {"connect": timed(connect, count)}


def measure(grow: Callable[[Server, Side, int], Figures], count: int) -> Figures:
    """Grow a new server, then measure its request latency and its memory per item."""
    with tempfile.TemporaryDirectory() as directory, Server.up(Path(directory, "data")) as server:
        side = Side(server.port)
        side.fill()
        before = server.resident_bytes()
        found = grow(server, side, count)
        side.client.admin.command("fsync")
        found |= {
            name: best_of_three(getattr(side, name), 300) for name in ("find_one", "insert_one")
        }
        found["bytes"] = (server.resident_bytes() - before) / count
        side.client.close()
    return {name: round(value, 2 if value < 100 else None) for name, value in found.items()}


def main() -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, 4096), most))
    found = {
        grow.__name__: {count: measure(grow, count) for count in (top // 10, top)}
        for grow, top in ((documents, 10**6), (collections, 10_000), (connections, 2000))
    }
    RESULTS.write_text(json.dumps(found, indent=1) + "\n")
    print(found)


if __name__ == "__main__":
    main()
