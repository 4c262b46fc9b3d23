"""The program behind the launchers: `--version`, the process's files, and then the server."""

from __future__ import annotations

import argparse
import json
import os
import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from psdb.cli.exit_codes import EXIT_BAD_OPTIONS, EXIT_CANNOT_OPEN, EXIT_FAILED
from psdb.cli.messages import print_error, print_line
from psdb.cli.options import as_document
from psdb.cli.passwords import hide_passwords, without_passwords
from psdb.launch.build_info import build_info
from psdb.launch.imports import importing_server
from psdb.mongod import daemon
from psdb.mongod.command_line import parse_process_flags, server_options
from psdb_base.documents.values import Document

if TYPE_CHECKING:
    import asyncio

    from psdb_server.node import Node


def main(program: str, arguments: list[str]) -> int:
    """Run as `mongod` or `mongos`, and return the exit code."""
    if sys.flags.optimize:
        print_error("PSDB relies on its assertions; unset PYTHONOPTIMIZE", program)
        return EXIT_BAD_OPTIONS
    hide_passwords(arguments)
    process, flags = parse_process_flags(program, arguments)
    if process.version:
        info = build_info()
        print_line(f"{'db' if program == 'mongod' else program} version v{info['version']}")
        print_line(f"Build Info: {json.dumps(info, indent=4)}")
        return 0
    options = server_options(program, flags, ipv6=process.ipv6)
    options.config = process.config
    try:
        if process.shutdown:
            from psdb_store.engine import LOCK_NAME

            return daemon.shut_down(Path(options.dbpath, LOCK_NAME))
        if program == "mongod" and (problem := _dbpath_problem(Path(options.dbpath))):
            print_error(problem, program)
            return EXIT_CANNOT_OPEN
        return _run(process, options, _document(program, arguments, options))
    except OSError as error:
        print_error(str(error), program)
        return EXIT_FAILED


def _dbpath_problem(dbpath: Path) -> str | None:
    if not dbpath.is_dir():
        return f"NonExistentPath: Data directory {dbpath} not found; create it, or change --dbpath"
    if (dbpath / "WiredTiger").exists():
        return (
            f"{dbpath} contains MongoDB's data files, which PSDB cannot read; use another "
            "--dbpath, and copy the data with psdb sync or mongodump"
        )
    return None


def _document(program: str, arguments: list[str], options: argparse.Namespace) -> Document:
    """Return the options for `getCmdLineOpts`."""
    document = as_document(options, [])
    document["argv"] = [program, *without_passwords(arguments)]
    if options.command == "shardsvr" and not options.shardsvr:
        del document["sharding"]
    return document


def _run(process: argparse.Namespace, options: argparse.Namespace, document: Document) -> int:
    report_ready = daemon.fork() if process.fork else None
    if process.pidfilepath:
        Path(process.pidfilepath).write_text(f"{os.getpid()}\n", encoding="ascii")
    with importing_server():
        from psdb.launch.serve import serve
        from psdb_world.log_writer import Output

    has_log = options.logpath and Path(options.logpath).is_file()
    options.rotates_log = has_log and not process.logappend
    Output.renames = process.logRotate != "reopen" and not process.syslog
    with ExitStack() as stack:
        if process.syslog:
            from psdb.mongod.system_log import forwarding

            program = document["argv"][0]
            options.logpath = stack.enter_context(forwarding(program, process.syslogFacility))
        return serve(options, document, report_ready and partial(_host, report_ready))


async def _host(
    report_ready: Callable[[], None], _node: Node, _port: int, stopped: asyncio.Event
) -> None:
    report_ready()
    await stopped.wait()
