"""Servers that are running on this machine, side by side: single requests, and sixteen clients.

    python bench/peers.py NAME=PORT ...

All have to take the PyMongo that runs this. Results: `bench/peers.json`.
"""

from __future__ import annotations

import json
import multiprocessing
import statistics
import sys
import time
from pathlib import Path

from sides import Side, timed

RESULTS = Path(__file__).with_suffix(".json")
CALLS = {"ping": 200, "find_one": 200, "insert_one": 100, "update_one": 100, "insert_many": 2}
ROUNDS = 15
CLIENTS = 16
SECONDS = 2.0


def one_of_many(port: int) -> int:
    """Find and insert by turns; return how many requests were answered."""
    side, count = Side(port), 0
    side.find_one()
    end = time.monotonic() + SECONDS
    while time.monotonic() < end:
        side.find_one()
        side.db.load.insert_one({"name": "Ada"})
        count += 2
    side.client.close()
    return count


def main() -> None:
    """Measure in turns, and write the medians."""
    ports = {name: int(port) for name, _, port in (one.rpartition("=") for one in sys.argv[1:])}
    seen: dict[str, dict[str, list[float]]] = {name: {} for name in ports}
    with multiprocessing.Pool(CLIENTS) as pool:
        sides = {name: Side(port) for name, port in ports.items()}
        for side in sides.values():
            side.client.drop_database(side.db)
            side.fill()
        for _ in range(3):
            for name, port in ports.items():
                answered = sum(pool.map(one_of_many, [port] * CLIENTS, 1))
                seen[name].setdefault("load", []).append(answered / SECONDS)
    for _ in range(ROUNDS):
        for call, count in CALLS.items():
            for name, side in sides.items():
                seen[name].setdefault(call, []).append(timed(getattr(side, call), count))
    found = {
        name: {call: round(statistics.median(values)) for call, values in calls.items()}
        for name, calls in seen.items()
    }
    RESULTS.write_text(json.dumps(found, indent=1) + "\n")
    print(found)


if __name__ == "__main__":
    main()
