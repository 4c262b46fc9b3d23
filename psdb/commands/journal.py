"""`psdb journal`."""

from __future__ import annotations

import argparse

from psdb.commands.common.journals import declare_directory, declare_filters
from psdb.recovery.journal_listing import Filter, list_operations
from psdb.terminal.arguments import Flags


def declare(flags: Flags) -> None:
    text = "data directory, which is only read; repeat it for the servers of a cluster"
    declare_directory(flags, text, action="append")
    declare_filters(flags, "only transactions")


def run(options: argparse.Namespace) -> int:
    wanted = Filter(options.operation, options.namespace, options.minDocuments)
    return list_operations(options.dbpath or [options.directory], wanted)
