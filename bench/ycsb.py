"""The server CPU time for an operation of YCSB's workloads A, B, E and F, beside MongoDB.

    python bench/ycsb.py PROGRAM [--mongod PATH] [--rounds N]

`PROGRAM` is a build of pingcap/go-ycsb. Each figure is the median ratio of alternating runs on
one-member replica sets, with 4,000 records and `w: "majority"`.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
from functools import partial
from pathlib import Path

import deployments
from documents import server_pair
from large import Server

OPERATIONS = 4000
SHARES = {
    "A": {"read": 0.5, "update": 0.5},
    "B": {"read": 0.95, "update": 0.05},
    "E": {"scan": 0.95, "insert": 0.05},
    "F": {"read": 0.5, "readmodifywrite": 0.5},
}


def run(program: Path, phase: str, server: Server, workload: str, threads: int) -> None:
    shares = {"read": 0, "update": 0} | SHARES[workload]
    properties = {f"{name}proportion": share for name, share in shares.items()} | {
        "mongodb.url": f"mongodb://127.0.0.1:{server.port}/ycsb?w=majority",
        "recordcount": 4000,
        "operationcount": OPERATIONS,
        "threadcount": threads,
        "maxscanlength": 1,
    }
    flags = [f"-p={name}={value}" for name, value in properties.items()]
    output = subprocess.check_output([program, phase, "mongodb", *flags], text=True)
    if "_ERROR" in output:
        raise SystemExit(output)


def cost(program: Path, server: Server, workload: str, threads: int) -> float:
    """Return the CPU seconds of one run on newly loaded records."""
    server.client.drop_database("ycsb")
    run(program, "load", server, workload, 16)
    server.measure(workload, partial(run, program, "run", server, workload, threads))
    return server.cpu.pop(workload)


def compare(
    program: Path, mongod: Path, rounds: int, thread_counts: tuple[int, ...] = (1, 16)
) -> dict[str, dict[str, float]]:
    """Print and return PSDB's CPU time over MongoDB's, by number of threads and workload."""
    ratios: dict[str, dict[str, float]] = {str(threads): {} for threads in thread_counts}
    with server_pair(mongod) as servers:
        for workload in SHARES:
            for threads in thread_counts:
                pairs = [
                    [cost(program, server, workload, threads) for server in servers]
                    for _ in range(rounds)
                ]
                ratio = statistics.median(ours / theirs for ours, theirs in pairs)
                micros = statistics.median(ours for ours, _ in pairs) * 1e6 / OPERATIONS
                print(f"{workload}, {threads:2} threads: {ratio:.2f} ({micros:.0f} µs)", flush=True)
                ratios[str(threads)][workload] = ratio
    return ratios


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--mongod", type=Path, help="default: as for bench/versus.py")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    compare(options.program, options.mongod or deployments.find_mongod(), options.rounds)


if __name__ == "__main__":
    main()
