"""Measures the figures of the README and the performance page, and rewrites both (`make figures`).

A complete run takes about 100 minutes on two cores, and needs an idle machine. Each measurement
is stored in `bench/results/NAME.json` as soon as it ends, with the versions and the machine, so an
interrupted run can be completed by naming the rest.

To add a table, add its measurement to `MEASUREMENTS`, its formatter to `TABLES` in
`docs/tools/performance.py`, and its mark and method to `docs/tools/performance.md.in`.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import clickbench
import deployments
import documents
import features
import large
import latency
import pairs
import series
import small_changes
import tpcc
import transfers
import versus
import ycsb

from psdb_base.version import PSDB_VERSION

TOOLS = deployments.ROOT / "docs/tools"
INPUTS = {
    "clickbench": deployments.ROOT / ".cache/ClickBench",
    "ycsb": deployments.ROOT / ".cache/go-ycsb",
    "tpcc": deployments.ROOT / ".cache/py-tpcc",
}
"""The other projects' files that a measurement needs. `bench/README.md` says how to get them."""
VERSUS_RUNS = (("single", 100_000, 5), ("replicated", 20_000, 2), ("sharded", 20_000, 2))
"""The topology, documents and rounds of each column in the summary."""


def _versus(mongod: Path, quick: bool) -> list[versus.Figures]:
    options = versus.parse_options([f"--mongod={mongod}", f"--clients={2 if quick else 16}"])
    runs = []
    for topology, count, rounds in [("single", 2000, 1)] if quick else VERSUS_RUNS:
        runs.append(versus.measure(options, topology, count, rounds))
        versus.report(runs[-1])
        if not versus.is_correct(runs[-1]):
            raise SystemExit("the servers' results differ")
    return runs


def _latency(mongod: Path, quick: bool) -> dict[str, Any]:
    arguments = [f"--mongod={mongod}", *(["--documents=20000", "--only=report"] if quick else [])]
    return {
        topology: latency.compare(latency.parse_options([topology, *arguments]))
        for topology in ("default", "sharded")
    }


def _features(mongod: Path, quick: bool) -> dict[str, Any]:
    size = 1000 if quick else features.SIZES[-1]
    figures = {}
    for topology in features.TOPOLOGIES:
        rows = features.measure(mongod, topology, size)
        features.report(f"{topology}, {size:,}", rows)
        figures[topology] = features.summary(rows)
    return figures


def _small_changes(mongod: Path, _quick: bool) -> dict[str, list[float]]:
    with pairs.both("single", mongod) as sides:
        return small_changes.measure(sides)


MEASUREMENTS: dict[str, Callable[[Path, bool], Any]] = {
    "versus": _versus,
    "latency": _latency,
    "features": _features,
    "transfers": lambda mongod, quick: transfers.measure(
        mongod, (100,) if quick else transfers.SIZES
    ),
    "documents": lambda mongod, quick: documents.compare(mongod, megabytes=1 if quick else 30),
    "small_changes": _small_changes,
    "series": lambda mongod, quick: series.measure(mongod, 5000 if quick else 1_000_000),
    "large": lambda mongod, quick: large.compare(large.PSDB, mongod, 5000 if quick else 1_000_000),
    "clickbench": lambda mongod, quick: clickbench.measure(
        INPUTS["clickbench"], mongod, 2000 if quick else clickbench.DOCUMENTS
    ),
    "ycsb": lambda mongod, quick: ycsb.compare(INPUTS["ycsb"], mongod, 1 if quick else 3, (16,)),
    "tpcc": lambda mongod, quick: tpcc.compare(
        INPUTS["tpcc"], mongod, rounds=1 if quick else 3, divisor=100 if quick else 10
    ),
}
"""Each takes MongoDB's `mongod` and whether to use tiny sizes, and returns a JSON value."""


def store(name: str, figures: Any, mongod: Path) -> None:
    python = ".".join(platform.python_version_tuple()[:2])
    results = {
        "psdbVersion": PSDB_VERSION,
        "mongodb": deployments.mongodb_version(mongod),
        "machine": f"{os.cpu_count()} cores, {platform.system()}, CPython {python}",
        "figures": versus.rounded(figures),
    }
    (versus.RESULTS / f"{name}.json").write_text(json.dumps(results, indent=1) + "\n", "utf-8")


def show(name: str, figures: Any) -> None:
    """Print the tables that the page would get."""
    sys.path.append(str(TOOLS))
    from performance import TABLES

    print(*(draw(figures) for source, draw in TABLES.values() if source == name), sep="\n\n")


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help=f"default: all of {', '.join(MEASUREMENTS)}")
    add("--mongod", type=Path, help="default: version 7.0 from PATH, or installed by micromamba")
    add("--quick", action="store_true", help="use tiny sizes, print the tables, and write nothing")
    options = parser.parse_args()
    names = options.names or list(MEASUREMENTS)
    for name in names:
        if name not in MEASUREMENTS:
            parser.error(f"unknown measurement {name}; choose from {', '.join(MEASUREMENTS)}")
        if name in INPUTS and not INPUTS[name].exists():
            parser.error(f"{name} needs {INPUTS[name]}; see bench/README.md")
    mongod = options.mongod or deployments.find_mongod()
    for name in names:
        began = time.monotonic()
        figures = MEASUREMENTS[name](mongod, options.quick)
        if options.quick:
            show(name, figures)
        else:
            store(name, figures, mongod)
        print(f"{name} took {time.monotonic() - began:.0f} s", flush=True)
    return 0 if options.quick else subprocess.call([sys.executable, TOOLS / "generate.py"])


if __name__ == "__main__":
    sys.exit(main())
