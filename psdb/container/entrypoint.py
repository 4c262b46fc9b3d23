"""The entry point of the container image.

As in MongoDB's official image, `MONGO_INITDB_ROOT_USERNAME` and `MONGO_INITDB_ROOT_PASSWORD` enable
authentication, and a new data directory is initialized with that user and with the scripts in
`/docker-entrypoint-initdb.d`. The requested program then replaces this process.
"""

from __future__ import annotations

import argparse
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from psdb.cli.exit_codes import EXIT_BAD_OPTIONS
from psdb.cli.messages import print_error
from psdb.cli.options import parse
from psdb.cli.server_options import DEFAULT_PORTS
from psdb.container import health
from psdb.container.command_lines import as_psdb
from psdb.container.initdb import initialize
from psdb.launch import data_directory, first_user

SCRIPTS: Final = Path("/docker-entrypoint-initdb.d")


def main(
    arguments: list[str],
    directory: Path = SCRIPTS,
    start: Callable[[str, list[str]], Any] = os.execvp,
) -> int:
    """Initialize the data directory if necessary, then execute the program."""
    arguments = as_psdb(arguments)
    if arguments[0] == "psdb" and len(arguments) > 1 and arguments[1] in DEFAULT_PORTS:
        try:
            root = first_user.from_environment(os.environ)
        except ValueError as error:
            print_error(str(error))
            return EXIT_BAD_OPTIONS
        # `psdb up` reads the variables itself.
        if root is not None and arguments[1] != "up" and "--auth" not in arguments:
            arguments = [*arguments, "--auth"]
        options = parse(arguments[1:])
        health.record(None)
        scripts = sorted(directory.iterdir()) if directory.is_dir() else []
        code = _prepare(arguments, options, root, scripts)
        if code:
            return code
        health.record(options)
    start(arguments[0], arguments)
    return 0


def _prepare(
    arguments: list[str],
    options: argparse.Namespace,
    root: tuple[str, str] | None,
    scripts: list[Path],
) -> int:
    """Run the initialization or explain why it does not apply. Return an exit code."""
    if root is None and not scripts:
        return 0
    if options.command == "router":
        print_error(
            "a router stores no data, so it creates no user and runs no init scripts; "
            "give MONGO_INITDB_ROOT_* and the scripts to the config servers"
        )
    elif data_directory.has_data(Path(options.dbpath)):
        print_error(f"{options.dbpath} already contains data; skipping initialization")
    elif scripts or options.command != "up":
        return initialize(arguments, options, root, scripts)
    return 0
