"""The orders per second of TPC-C, and the server CPU time for each, beside MongoDB.

    python bench/tpcc.py CHECKOUT [--mongod PATH] [--rounds N]

`CHECKOUT` is one of mongodb-labs/py-tpcc. For PyMongo 4, the one call of `insert` in the driver of
commit d6d4889 must become `insert_many`. The figures are ratios of alternating runs on
one-member replica sets. The cost of an order includes its share of the other transactions.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path
from typing import Any

import deployments
from documents import server_pair
from large import Server

SECONDS = 20
FLAGS = ["--warehouses=4", f"--duration={SECONDS}", "--clients=4"]


def run(checkout: Path, server: Server, phase: str, divisor: int) -> None:
    """Run the program, with warehouses of the standard size over `divisor`."""
    flags = [*FLAGS, f"--scalefactor={divisor}", phase]
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory, "config")
        uri = f"mongodb://127.0.0.1:{server.port}"
        config.write_text(f"[mongodb]\nuri = {uri}\nsecondary_reads = False\n")
        command = [sys.executable, "tpcc.py", "mongodb", f"--config={config}", *flags]
        done = subprocess.run(
            command, cwd=checkout / "pytpcc", capture_output=True, text=True, check=False
        )
    if done.returncode:
        raise SystemExit(done.stderr)


def measure(checkout: Path, server: Server, divisor: int) -> tuple[float, float]:
    """Return the orders per second of one run, and the CPU milliseconds for each order."""
    count = server.client.tpcc.ORDERS.estimated_document_count
    before = count()
    server.measure("run", partial(run, checkout, server, "--no-load", divisor))
    if not (orders := count() - before):  # the program hides the errors of its workers
        raise SystemExit("no order succeeded; run tpcc.py with one client and --stop-on-error")
    return orders / SECONDS, 1000 * server.cpu.pop("run") / orders


def compare(checkout: Path, mongod: Path, rounds: int, divisor: int = 10) -> dict[str, Any]:
    """Print and return the lowest and highest value of each server's figures and of their ratio."""
    runs: dict[str, list[tuple[float, ...]]] = {"Orders per second": [], "CPU ms per order": []}
    with server_pair(mongod) as servers:
        for server in servers:
            run(checkout, server, "--no-execute", divisor)
        for _ in range(rounds):
            results = [measure(checkout, server, divisor) for server in servers]
            for name, ours, theirs in zip(runs, *results, strict=True):
                runs[name].append((ours, theirs, ours / theirs))
                print(f"{name}: {ours:.1f} / {theirs:.1f} = {ours / theirs:.2f}", flush=True)
    ranges = {
        name: [[min(column), max(column)] for column in zip(*rows, strict=True)]
        for name, rows in runs.items()
    }
    return {"rounds": rounds, "ranges": ranges}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkout", type=Path)
    parser.add_argument("--mongod", type=Path, help="default: as for bench/versus.py")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    compare(options.checkout, options.mongod or deployments.find_mongod(), options.rounds)


if __name__ == "__main__":
    main()
