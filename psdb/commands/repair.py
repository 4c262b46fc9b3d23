"""`psdb repair`."""

from __future__ import annotations

import argparse
from pathlib import Path

from psdb.commands.common.journals import declare_directory
from psdb.recovery.repair import repair
from psdb.terminal.arguments import Flags


def declare(flags: Flags) -> None:
    declare_directory(flags, "data directory of a stopped server, or with --dry-run a backup")
    flags.add("--dry-run", "report the damage and what a repair would lose, and change nothing")


def run(options: argparse.Namespace) -> int:
    return repair(Path(options.dbpath or options.directory), dry_run=options.dry_run)
