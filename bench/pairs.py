"""The command line and the table of the benchmarks that send each request to PSDB and MongoDB."""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import deployments
from pymongo import MongoClient
from pymongo.database import Database


class Side(NamedTuple):
    server: deployments.Deployment
    db: Database

    def run(self, request: Callable[..., Any], *arguments: Any) -> tuple[float, Any]:
        """Return the servers' CPU milliseconds for one execution, and its result."""
        before = self.server.cpu_seconds()
        result = request(self.db, *arguments)
        time.sleep(0.002)  # the clock of another process omits its current run
        return 1e3 * (self.server.cpu_seconds() - before), result


class Workload(NamedTuple):
    """Data and requests.

    Attributes:
        measure: Returns a request's cost on PSDB and on MongoDB, and a note on the latter.
    """

    load: Callable[[Database], None]
    requests: Mapping[str, Any]
    measure: Callable[[list[Side], Any], tuple[float, float, str]]


@contextmanager
def both(topology: str, mongod: Path) -> Iterator[list[Side]]:
    with (
        tempfile.TemporaryDirectory() as directory,
        deployments.psdb(topology, Path(directory, "psdb")) as psdb,
        deployments.mongodb(topology, Path(directory, "mongodb"), mongod) as mongodb,
        MongoClient(psdb.uri) as ours,
        MongoClient(mongodb.uri) as theirs,
    ):
        yield [Side(psdb, ours.bench), Side(mongodb, theirs.bench)]


def print_rows(description: str, measure: Callable[[list[Side]], dict[str, list[float]]]) -> None:
    """Print rows of figures for one-member replica sets."""
    parser = argparse.ArgumentParser(description=description, epilog=measure.__doc__)
    parser.add_argument("--mongod", type=Path, help="a release build of MongoDB 7.0")
    options = parser.parse_args()
    with both("single", options.mongod or deployments.find_mongod()) as sides:
        for title, row in measure(sides).items():
            print(f"{title:45}", *(f"{one:8.2f}" for one in row))


def compare(topology: str, workload: Workload, mongod: Path, only: str) -> None:
    with both(topology, mongod) as sides:
        for side in sides:
            workload.load(side.db)
        print(f"\n| {topology} | CPU, ms: PSDB | MongoDB | Ratio |\n|---|--:|--:|--:|")
        for title in (title for title in workload.requests if only in title):
            print(f"| {title} | ", end="", flush=True)
            a, b, note = workload.measure(sides, workload.requests[title])
            print(f"{a:.1f} | {b:.1f}{note} | {a / b:.2f} |", flush=True)


def main(description: str, workloads: Mapping[str, Workload], default: list[str]) -> None:
    """Print a table for each chosen topology. `workloads` has those that can be chosen."""
    parser = argparse.ArgumentParser(description=description.splitlines()[0])
    parser.add_argument("topologies", nargs="*", default=default)
    parser.add_argument("--mongod", type=Path, help="a release build of MongoDB 7.0")
    parser.add_argument("--only", default="", help="run the cases whose title contains this text")
    options = parser.parse_args()
    if unknown := set(options.topologies) - workloads.keys():
        parser.error(f"unknown topology: {unknown.pop()}")
    mongod = options.mongod or deployments.find_mongod()
    for topology in options.topologies:
        compare(topology, workloads[topology], mongod, options.only)
