"""Compares the server CPU time of PSDB and MongoDB for kinds of work that are hard for Python.

    .venv/bin/python bench/shapes.py [--only REGEX] [--mongod PATH]

Both servers run at the same time and are measured in alternating rounds. A row's figure is its
median round. The answers of both are compared, and the exit status is 1 if they differ.
"""

from __future__ import annotations

import argparse
import re
import statistics
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import deployments
from deployments import Deployment
from pymongo import MongoClient
from shape_cases import SHAPES, Shape

ROUNDS = 3
ROUND_SECONDS = 0.15
"""A round repeats an operation until the slower server has worked for about this long."""
WARM_UP_CALLS = 20


def cost(server: Deployment, operation: Callable[[], Any], calls: int) -> float:
    """Return the server's mean CPU seconds for one call."""
    before = server.cpu_seconds()
    for _ in range(calls):
        operation()
    return (server.cpu_seconds() - before) / calls


def measure(shape: Shape, servers: list[Deployment]) -> tuple[list[float], bool]:
    """Return each server's milliseconds per operation, and whether their answers are equal."""
    with ExitStack() as stack:
        operations = []
        for server in servers:
            client = stack.enter_context(MongoClient(server.uri))
            client.drop_database("shapes")
            operations.append(stack.enter_context(shape.prepare(client.shapes)))
        sides = list(zip(servers, operations, strict=True))
        first, second = (operation() for operation in operations)
        slowest = max(cost(*side, 1) for side in sides)
        calls = max(1, round(ROUND_SECONDS / max(slowest, 0.001)))
        for side in sides if calls > WARM_UP_CALLS else ():
            cost(*side, WARM_UP_CALLS)
        rounds = [[cost(*side, calls) for side in sides] for _ in range(ROUNDS)]
    medians = [statistics.median(costs) for costs in zip(*rounds, strict=True)]
    return [seconds * 1000 / shape.operations for seconds in medians], first == second


def report(shapes: list[Shape], servers: list[Deployment], ratios: dict[str, list[float]]) -> bool:
    """Print a row for each shape and add its ratio. Return whether all answers were equal."""
    all_equal = True
    for shape in shapes:
        (ours, theirs), is_equal = measure(shape, servers)
        ratios.setdefault(shape.group, []).append(ours / theirs)
        remark = "" if is_equal else "  THE ANSWERS DIFFER"
        print(f"{shape.name:58}{ours:10.3f}{theirs:10.3f}{ours / theirs:7.2f}{remark}", flush=True)
        all_equal &= is_equal
    return all_equal


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument(
        "--only", default="^core", help="run the rows whose group or name matches; '.' runs all"
    )
    parser.add_argument("--mongod", type=Path, help="the mongod to compare with")
    arguments = parser.parse_args()
    chosen = [each for each in SHAPES if re.search(arguments.only, f"{each.group} {each.name}")]
    if not chosen:
        parser.error("no row matches --only")
    mongod = arguments.mongod or deployments.find_mongod()
    print(f"{'Server CPU, ms':58}{'PSDB':>10}{deployments.mongodb_version(mongod):>10}{'Ratio':>7}")
    began, all_equal = time.monotonic(), True
    ratios: dict[str, list[float]] = {}
    for topology in dict.fromkeys(shape.topology for shape in chosen):
        with (
            tempfile.TemporaryDirectory() as directory,
            deployments.psdb(topology, Path(directory, "psdb")) as ours,
            deployments.mongodb(topology, Path(directory, "mongodb"), mongod) as theirs,
        ):
            shapes = [shape for shape in chosen if shape.topology == topology]
            all_equal &= report(shapes, [ours, theirs], ratios)
    for group, found in ratios.items():
        mean = statistics.geometric_mean(found)
        print(f"{group}: {len(found)} rows, geometric mean {mean:.2f}, worst {max(found):.2f}")
    print(f"{time.monotonic() - began:.0f} s")
    return 0 if all_equal else 1


if __name__ == "__main__":
    raise SystemExit(main())
