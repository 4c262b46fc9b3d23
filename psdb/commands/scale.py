"""`psdb scale`."""

from __future__ import annotations

import argparse
from pathlib import Path

from psdb.launch.scaling import scale
from psdb.terminal.arguments import Flags


def declare(flags: Flags) -> None:
    flags.add("--shards N", "new total number of shards", type=int, required=True)
    text = "the cluster's data directory (default: %(default)s)"
    flags.add("--dbpath DIR", text, default="psdb-data")


def run(options: argparse.Namespace) -> int:
    return scale(Path(options.dbpath), options.shards)
