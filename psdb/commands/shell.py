"""`psdb shell`, whose command line follows that of mongosh."""

from __future__ import annotations

import argparse
from typing import Final

from psdb import shell
from psdb.client import target_flags
from psdb.embedded import serving
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import CommandError, UsageError
from psdb_base import optional

_SCRIPT_SUFFIXES: Final = (".js", ".mongodb")


def declare(flags: Flags) -> None:
    add, text = flags.add, "address of the server; with --host or --port, a database"
    add("address HOST:PORT[,…][/DB]|URI", text, nargs="?")
    add("scripts FILE", "scripts to run, such as init.js", nargs="*")
    add("--eval CODE", "run code, and print its value", repeats=True)
    add("-f --file FILE", "run a script", repeats=True)
    text = "print the value of --eval as Extended JSON"
    add("--json", text, nargs="?", const="canonical", choices=("canonical", "relaxed"))
    add("--shell", "read more input after --eval and the scripts")
    add("--quiet", "print no greeting")
    add("--norc", "read no startup file, which is also the default")
    target_flags.declare(flags, directory=serving.HELP)


def run(options: argparse.Namespace) -> int:
    if options.json and not options.eval:
        raise UsageError("--json requires --eval")
    address: str | None = options.address
    database, scripts = "", options.scripts
    if address and "://" not in address and address.lower().endswith(_SCRIPT_SUFFIXES):
        address, scripts = None, [address, *scripts]
    elif address and (options.host or options.server_port) and not set(address) & set(":/."):
        database, address = address, None
    options.file = [*options.file, *scripts]
    target = target_flags.target_of(options, address)
    if notice := optional.absence("quickjs"):
        raise CommandError(notice)
    with serving.served(target, "psdb shell", may_be_new=True) as reached:
        return shell.repl.run(options, reached._replace(database=database or target.database))
