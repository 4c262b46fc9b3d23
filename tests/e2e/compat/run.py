"""`make compat`: runs PyMongo's test suite against PSDB and MongoDB 8.3.

Each topology runs on PSDB, and then on MongoDB if `mongod` is available. After a run of all files,
the latest results are written to `docs/reference/driver-tests.md`. The exit code is 1 if a known
failure passes or, with `--strict`, if an unlisted test fails.
"""

from __future__ import annotations

import argparse
import signal
import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import Final

from e2e.compat import report, suite
from e2e.compat.known import KnownFailures, Verdict
from e2e.compat.suite import FileRun
from e2e.compat.topologies import TOPOLOGIES, start_mongodb, start_psdb
from support.mongodb import find_mongod

GROUP_SIZE: Final = 16
"""The number of files that share a deployment and a pytest process, which is slow to start."""
GROUP_SECONDS_MAX: Final = 1800.0
RECORDS: Final = suite.CACHE / "records"
REPORT: Final = suite.ROOT / "docs" / "reference" / "driver-tests.md"


def run_groups(
    start: Callable[[], AbstractContextManager[int]],
    records: Path,
    files: Sequence[str],
    only: Sequence[str] = (),
) -> list[FileRun]:
    """Run files against fresh deployments, and keep the outcomes of each file in `records`."""
    runs = []
    for first in range(0, len(files), GROUP_SIZE):
        names = files[first : first + GROUP_SIZE]
        with start() as port:
            record = records / f"{names[0]}.jsonl"
            done = suite.run_files(names, port, record, GROUP_SECONDS_MAX, only)
        for run in done:
            suite.save(run, records)
            counts = ", ".join(f"{run.count(result)} {result}" for result in suite.RESULTS)
            print(f"{run.file}: {counts} {run.ended_early}", flush=True)
        runs += done
    return runs


def run_topology(name: str, files: Sequence[str], options: argparse.Namespace) -> Verdict:
    """Run files on the selected servers, and compare PSDB's results with the known failures."""

    def pending(server: str) -> list[str]:
        done = {run.file for run in suite.load(files, RECORDS / server / name)}
        return [file for file in files if not (options.resume and file in done)]

    if options.server != "mongodb":
        print(f"== PSDB, {name}", flush=True)
        start = partial(start_psdb, name, options.port)
        run_groups(start, RECORDS / "psdb" / name, pending("psdb"))
    runs = suite.load(files, RECORDS / "psdb" / name)
    if options.server != "psdb" and TOPOLOGIES[name].mongodb and (mongod := find_mongod()):
        print(f"== MongoDB, {name}", flush=True)
        selected, only = pending("mongodb"), []
        if options.brief:
            only = [each.id for run in runs for each in run.outcomes if each.result != "passed"]
            selected = [file for file in selected if any(id_.startswith(file) for id_ in only)]
        start = partial(start_mongodb, name, options.port, mongod)
        run_groups(start, RECORDS / "mongodb" / name, selected, only)
    return KnownFailures.load(name).judge(runs)


def show_verdict(verdict: Verdict) -> None:
    """Print the differences from the known failures."""
    for title, items in (
        ("Failures that are not listed", verdict.new),
        ("Listed failures that pass: take them off the list", verdict.fixed),
        ("Listed, but not found in the suite", verdict.unused),
    ):
        if items:
            print(f"\n{title} ({len(items)}):")
            for item in items:
                print(f"  {item}")


def write_report(files: Sequence[str]) -> None:
    """Write the latest results of every topology whose files have all run on PSDB."""
    results = {
        name: report.Results(
            suite.load(files, RECORDS / "psdb" / name),
            suite.load(files, RECORDS / "mongodb" / name),
            KnownFailures.load(name),
        )
        for name in TOPOLOGIES
    }
    complete = {name: each for name, each in results.items() if len(each.psdb) == len(files)}
    REPORT.write_text(report.page(complete), encoding="utf-8")


def main() -> int:
    """Run the files and topologies that the command line selects."""
    parser = argparse.ArgumentParser(prog="make compat ARGS=", description=__doc__)
    add = parser.add_argument
    add("files", nargs="*", help="test files (default: all)")
    add("--topology", choices=TOPOLOGIES, help="default: all")
    add("--server", choices=("psdb", "mongodb"), help="default: both")
    add("--brief", action="store_true", help="on MongoDB, omit the tests that passed on PSDB")
    add("--port", type=int, default=0, help="the first port; a few tests need 27017")
    add("--resume", action="store_true", help="omit the files that have already run")
    add("--strict", action="store_true", help="fail if an unlisted test fails")
    options = parser.parse_args()
    try:
        files = suite.sync_files()
    except suite.SuiteUnavailableError as error:
        print(f"PyMongo's source distribution cannot be fetched: {error}")
        return 1
    if unknown := sorted(set(options.files) - set(files)):
        parser.error(f"the suite has no {', '.join(unknown)}")
    failed = False
    for name in [options.topology] if options.topology else TOPOLOGIES:
        verdict = run_topology(name, options.files or files, options)
        show_verdict(verdict)
        failed = failed or bool(verdict.fixed or (options.strict and verdict.new))
    if not options.files:
        write_report(files)
    return int(failed)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stops the servers, too
    sys.exit(main())
