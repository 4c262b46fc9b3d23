"""The `psdb` entry point, and the table of its commands.

A command is a row of `COMMANDS` and the module of that name in `psdb.commands`. Only the chosen
module is imported. Its `declare(flags)` adds the arguments, and its `run(options)` returns the exit
code or raises CommandError. A server has `main(arguments)` instead of `run`, because its flags can
come from a configuration file, and an unexpected error must show its traceback.
"""

from __future__ import annotations

import argparse
import io
import keyword
import os
import sys
from collections.abc import Container
from contextlib import suppress
from importlib import import_module
from typing import Any, Final, Literal, NamedTuple

from psdb import terminal
from psdb.launch.imports import prepare_transfer
from psdb.terminal.arguments import Flags, Parser, refuse
from psdb.terminal.exit_codes import EXIT_BAD_OPTIONS
from psdb.terminal.passwords import hide_passwords
from psdb_base.version import PSDB_VERSION


class Command(NamedTuple):
    """The process of a `transfer` is tuned to start and to exit quickly."""

    summary: str
    kind: Literal["server", "tool", "transfer"] = "tool"


COMMANDS: Final = {
    "up": Command("start a complete cluster on this machine", "server"),
    "router": Command("start a query router (like mongos)", "server"),
    "shardsvr": Command("start a shard, set member or standalone server (like mongod)", "server"),
    "configsvr": Command("start a config server (like mongod --configsvr)", "server"),
    "initiate": Command("initiate replica sets on running servers and add them as shards"),
    "scale": Command("add shards to a cluster that psdb up is running"),
    "testserver": Command("start temporary servers for a test suite"),
    "link": Command("write mongod and mongos launchers that start PSDB"),
    "ping": Command("check that a server responds (exit code 0 or 1)"),
    "status": Command("show a cluster's problems, members, replication lag and chunks"),
    "shell": Command("run queries and mongosh scripts"),
    "dashboard": Command("serve a web dashboard for a running cluster"),
    "undo": Command("reverse a command or a script, and keep later writes", "transfer"),
    "backup": Command("back up a running server or a stopped server's files", "transfer"),
    "restore": Command("restore a backup into a new data directory", "transfer"),
    "repair": Command("keep what is intact in a damaged data directory"),
    "journal": Command("list the journal's drops, renames, deletes and bulk updates"),
    "export": Command("export a collection as JSON, CSV, TSV, Excel or Parquet", "transfer"),
    "import": Command("import a JSON, CSV, TSV, Excel, ODS or Parquet file", "transfer"),
    "sync": Command("migrate a live deployment to another one (like mongosync)"),
    "compat": Command("score a server against MongoDB's recorded answers"),
}


def main(argv: list[str] | None = None) -> int:
    """Run `psdb` and return its exit code."""
    if sys.flags.optimize:
        sys.stderr.write("psdb relies on its assertions; do not run it with python -O\n")
        return EXIT_BAD_OPTIONS
    if sys.platform == "win32":
        _use_utf_8()
    arguments = sys.argv[1:] if argv is None else argv
    if not arguments:
        build_parser(declared=()).print_help(sys.stderr)
        return EXIT_BAD_OPTIONS
    hide_passwords(arguments)
    if (name := arguments[0]) not in COMMANDS:
        build_parser(declared=()).parse_args(arguments)  # this exits, also for --help and --version
        refuse("the command must be the first argument")
    if COMMANDS[name].kind == "server":
        return int(_module(name).main(arguments))
    is_transfer_process = argv is None and COMMANDS[name].kind == "transfer"
    if is_transfer_process:
        prepare_transfer()
    code = terminal.failures.run_tool(_module(name).run, parse(arguments))
    if is_transfer_process:
        _exit_at_once(code)
    return code


def parse(arguments: list[str]) -> argparse.Namespace:
    """Return the options of a tool's command line. Exits with code 2 if that is invalid."""
    name = arguments[0]
    parser = Parser(prog=f"psdb {name}", description=COMMANDS[name].summary)
    _declare(name, parser)
    options, rest = parser.parse_known(arguments[1:])
    return parser.refuse_unknown(rest) if rest else options


def build_parser(declared: Container[str] = COMMANDS) -> Parser:
    """Return the parser of `psdb` itself, with the flags of the `declared` commands."""
    parser = Parser(
        prog="psdb",
        description="A MongoDB-compatible sharded document database.",
        epilog="Run 'psdb COMMAND --help' for the options of a command.",
    )
    parser.add_argument("--version", action="version", version=f"psdb {PSDB_VERSION}")
    commands = parser.add_subparsers(dest="command", metavar="COMMAND", required=True)
    for name, command in COMMANDS.items():
        own = commands.add_parser(name, help=command.summary)
        if name in declared:
            _declare(name, own)
    return parser


def _declare(name: str, parser: Parser) -> None:
    parser.set_defaults(command=name)
    if COMMANDS[name].kind != "server":
        text = "print all warnings, and a traceback for an error"
        Flags(parser).add("-v --verbose", text, action="count")
    _module(name).declare(Flags(parser))


def _module(name: str) -> Any:
    return import_module(f"psdb.commands.{name}{'_' * keyword.iskeyword(name)}")


def _exit_at_once(code: int) -> None:
    """End a tool that has closed its files and clients, unless its output cannot be flushed.

    At a normal exit, PyMongo waits up to half a second for its sleeping threads, which doubles the
    time of a small transfer.
    """
    with suppress(OSError):  # the interpreter reports it
        for stream in filter(None, (sys.stdout, sys.stderr)):
            stream.flush()
        os._exit(code)


def _use_utf_8() -> None:
    """Replace the legacy code page that Python uses for pipes and files on Windows."""
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors=stream.errors)
