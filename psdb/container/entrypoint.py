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

from psdb.cli.config_file import flag_value
from psdb.cli.config_reader import ConfigError
from psdb.cli.exit_codes import EXIT_BAD_OPTIONS, EXIT_CANNOT_OPEN
from psdb.cli.messages import print_error
from psdb.cli.options import parse
from psdb.cli.passwords import hide_passwords
from psdb.cli.server_options import DEFAULT_PORTS
from psdb.container import health_settings, user
from psdb.container.command_lines import DATA, as_psdb, with_program
from psdb.container.initdb import initialize
from psdb.launch import data_directory, first_user
from psdb.launch.environment import version_flags
from psdb.mongod.link import PROGRAMS
from psdb.mongod.program import main as launcher
from psdb_base.errors import MongoError

SCRIPTS: Final = Path("/docker-entrypoint-initdb.d")


def main(
    arguments: list[str],
    directory: Path = SCRIPTS,
    start: Callable[[str, list[str]], Any] = os.execvp,
) -> int:
    """Drop root privileges, initialize the data directory if necessary, and execute the program."""
    hide_passwords(arguments)
    program, *flags = with_program(arguments)
    if program in PROGRAMS and "--version" in flags:
        return launcher(program, flags)
    try:
        arguments = as_psdb(arguments)
        if arguments[0] == "psdb" and len(arguments) > 1 and arguments[1] in DEFAULT_PORTS:
            arguments = [*arguments[:2], *version_flags(), *arguments[2:]]
            root = first_user.from_environment(os.environ)
            # `psdb up` reads the variables itself.
            if root is not None and arguments[1] != "up" and "--auth" not in arguments:
                arguments = [*arguments, "--auth"]
            if code := _prepare_server(arguments, root, directory):
                return code
        elif arguments[0] == "psdb":
            user.become_for_tool(arguments[1:], Path(flag_value(arguments, "--dbpath") or DATA))
    except (ConfigError, ValueError) as error:
        print_error(str(error))
        return EXIT_BAD_OPTIONS
    except (data_directory.DirectoryError, MongoError, OSError) as error:
        print_error(str(error))
        return EXIT_CANNOT_OPEN
    start(arguments[0], arguments)
    return 0


def _prepare_server(arguments: list[str], root: tuple[str, str] | None, directory: Path) -> int:
    options = parse(arguments[1:], notify=False)  # the server prints the notices
    user.become_for_server(options)
    if options.repair or options.shutdown:
        return 0
    health_settings.record(None)
    scripts = sorted(directory.iterdir()) if directory.is_dir() else []
    code = _initialize(arguments, options, root, scripts)
    if not code:
        health_settings.record(options)
    return code


def _initialize(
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
        return 0
    data_directory.check_readable(Path(options.dbpath))
    if data_directory.has_data(Path(options.dbpath)):
        print_error(f"{options.dbpath} already contains data; skipping initialization")
    elif scripts or options.command != "up":
        return initialize(arguments, options, root, scripts)
    return 0
