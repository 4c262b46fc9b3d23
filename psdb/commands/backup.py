"""`psdb backup`."""

from __future__ import annotations

import argparse

from psdb.client import target_flags
from psdb.recovery.backup import backup
from psdb.terminal.arguments import Flags


def declare(flags: Flags) -> None:
    flags.add("directory DIR", "directory for the backup; must be empty or not exist")
    text = "exit with 0 although the backup lacks the databases of external shards"
    flags.add("--skipExternalShards", text)
    target_flags.declare(flags, directory="data directory of a stopped server, or of psdb.open")


def run(options: argparse.Namespace) -> int:
    source = target_flags.target_of(options, is_strict=False)
    return backup(options.directory, source, skips_external=options.skipExternalShards)
