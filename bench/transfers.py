"""Elapsed time of PSDB's tools on PSDB, beside that of MongoDB's tools on MongoDB 7.0.

    .venv/bin/python bench/transfers.py [--sizes N ...]

The documents are the parcels of `feature_cases.py`. Each time includes the start of the tool and
the checkpoint that its writes cause. MongoDB's tools must be beside its `mongod`.
"""

from __future__ import annotations

import argparse
import csv
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import deployments
import pairs
from bson import json_util
from feature_cases import parcels

SIZES = (2000, 100_000)
_COLUMNS = ("_id", "depot", "state", "scanned", "weight", "receiver", "remark")
_PSDB = (sys.executable, "-m", "psdb")

Command = list[str | Path]
Figures = dict[str, dict[str, list[float]]]
"""For each number of documents and each job, the seconds of PSDB and of MongoDB."""


def _write_inputs(directory: Path, size: int) -> None:
    with (
        (directory / "in.json").open("w", encoding="utf-8") as lines,
        (directory / "in.csv").open("w", encoding="utf-8", newline="") as table,
    ):
        rows = csv.DictWriter(table, _COLUMNS, extrasaction="ignore")
        rows.writeheader()
        for parcel in parcels(size):
            print(json_util.dumps(parcel), file=lines)
            rows.writerow(parcel)


def _jobs(load: Command, save: Command, backup: Command, restore: Command) -> dict[str, Command]:
    lines = ["-d", "bench", "-c", "lines"]
    table = ["-d", "bench", "-c", "table", "--type", "csv"]
    load_table = [*load, *table, "--headerline", "--file", "../in.csv"]
    return {
        "Import JSON": [*load, *lines, "--file", "../in.json"],
        "Import CSV": load_table,
        "Merge CSV": [*load_table, "--mode", "merge"],
        "Export JSON": [*save, *lines, "-o", "out.json"],
        "Export CSV": [*save, *table, "--fields", ",".join(_COLUMNS), "-o", "out.csv"],
        "Back up": backup,
        "Restore": restore,
    }


def _psdb_jobs(uri: str) -> dict[str, Command]:
    return _jobs(
        [*_PSDB, "import", "--uri", uri],
        [*_PSDB, "export", "--uri", uri],
        [*_PSDB, "backup", "copy", "--uri", uri],
        [*_PSDB, "restore", "copy", "--dbpath", "restored"],
    )


def _mongodb_jobs(uri: str, mongod: Path) -> dict[str, Command]:
    load, save, dump, restore = (
        [mongod.with_name(name), "--uri", uri]
        for name in ("mongoimport", "mongoexport", "mongodump", "mongorestore")
    )
    return _jobs(load, save, [*dump, "-d", "bench", "-o", "copy"], [*restore, "--drop", "copy"])


def _seconds(side: pairs.Side, command: Command, directory: Path) -> float:
    directory.mkdir(exist_ok=True)
    began = time.monotonic()
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(done.stderr)
    side.db.client.admin.command("fsync")
    return time.monotonic() - began


def _compare(mongod: Path, size: int) -> dict[str, list[float]]:
    with pairs.both("single", mongod) as sides, tempfile.TemporaryDirectory() as name:
        _write_inputs(Path(name), size)
        ours, theirs = sides
        jobs = _psdb_jobs(ours.server.uri), _mongodb_jobs(theirs.server.uri, mongod)
        rows = {
            job: [
                _seconds(ours, jobs[0][job], Path(name, "psdb")),
                _seconds(theirs, jobs[1][job], Path(name, "mongodb")),
            ]
            for job in jobs[0]
        }
        counts = {
            side.db[each].count_documents({}) for side in sides for each in ("lines", "table")
        }
        if counts != {size}:
            raise SystemExit(f"the collections have {counts} documents instead of {size}")
        return rows


def measure(mongod: Path, sizes: Sequence[int] = SIZES) -> Figures:
    return {f"{size:,}": _compare(mongod, size) for size in sizes}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--sizes", nargs="+", type=int, default=SIZES, help="numbers of documents")
    parser.add_argument("--mongod", type=Path, help="a release build of MongoDB 7.0")
    options = parser.parse_args()
    print("| Job | Documents | PSDB, s | MongoDB, s | Ratio |\n|---|--:|--:|--:|--:|")
    for size, rows in measure(options.mongod or deployments.find_mongod(), options.sizes).items():
        for job, (ours, theirs) in rows.items():
            print(f"| {job} | {size} | {ours:.2f} | {theirs:.2f} | {ours / theirs:.1f} |")


if __name__ == "__main__":
    main()
