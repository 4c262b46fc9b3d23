"""The server CPU time for an order of TPC-C, beside MongoDB.

    python bench/tpcc.py CHECKOUT [--mongod PATH] [--rounds N]

`CHECKOUT` is one of mongodb-labs/py-tpcc. For PyMongo 4, the one call of `insert` in the driver of
commit d6d4889 must become `insert_many`. The figure is the median ratio of alternating runs on
one-member replica sets. The cost of an order includes its share of the other transactions.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import deployments
from documents import server_pair
from large import Server

FLAGS = ["--warehouses=4", "--scalefactor=10", "--duration=20", "--clients=4"]


def run(checkout: Path, server: Server, phase: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory, "config")
        uri = f"mongodb://127.0.0.1:{server.port}"
        config.write_text(f"[mongodb]\nuri = {uri}\nsecondary_reads = False\n")
        command = [sys.executable, "tpcc.py", "mongodb", f"--config={config}", *FLAGS, phase]
        done = subprocess.run(
            command, cwd=checkout / "pytpcc", capture_output=True, text=True, check=False
        )
    if done.returncode:
        raise SystemExit(done.stderr)


def cost(checkout: Path, server: Server) -> float:
    """Return the CPU seconds for each order of one run."""
    count = server.client.tpcc.ORDERS.estimated_document_count
    before = count()
    server.measure("run", partial(run, checkout, server, "--no-load"))
    if not (orders := count() - before):  # the program hides the errors of its workers
        raise SystemExit("no order succeeded; run tpcc.py with one client and --stop-on-error")
    return server.cpu.pop("run") / orders


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkout", type=Path)
    parser.add_argument("--mongod", type=Path, help="default: as for bench/versus.py")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    with server_pair(options.mongod or deployments.find_mongod()) as servers:
        for server in servers:
            run(options.checkout, server, "--no-execute")
        ratios = []
        for _ in range(options.rounds):
            ours, theirs = (cost(options.checkout, server) for server in servers)
            ratios.append(ours / theirs)
            print(f"{ours * 1e3:.1f} ms / {theirs * 1e3:.1f} ms = {ratios[-1]:.2f}", flush=True)
    print(f"Median: {statistics.median(ratios):.2f}")


if __name__ == "__main__":
    main()
