"""`psdb link`."""

from __future__ import annotations

import argparse
from pathlib import Path

from psdb.mongod.link import write_launchers
from psdb.terminal.arguments import Flags
from psdb.terminal.messages import print_line


def declare(flags: Flags) -> None:
    flags.add("directory DIR", "where to write them; created if necessary")


def run(options: argparse.Namespace) -> int:
    for path in write_launchers(Path(options.directory)):
        print_line(str(path))
    return 0
