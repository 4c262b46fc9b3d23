"""The entry point of the container image.

As in MongoDB's official image, `MONGO_INITDB_ROOT_USERNAME` and `MONGO_INITDB_ROOT_PASSWORD` enable
authentication, and a new data directory is initialized with that user and with the scripts in
`/docker-entrypoint-initdb.d`. The requested program then replaces this process.
"""

from __future__ import annotations

import argparse
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from psdb.cli import program as cli
from psdb.container import empty_credentials, existing_volume, health_settings, reaper, user
from psdb.container.command_lines import DATA, as_psdb, with_program
from psdb.container.initdb import check_complete, initialize
from psdb.container.scripts import SUFFIXES
from psdb.directory import data_directory
from psdb.launch import first_user
from psdb.launch.environment import version_flags
from psdb.launch.options.config_file import flag_value
from psdb.launch.options.server_options import DEFAULT_PORTS
from psdb.launch.program import parse
from psdb.mongod.link import PROGRAMS
from psdb.mongod.program import main as launcher
from psdb.terminal.errors import UsageError
from psdb.terminal.exit_codes import EXIT_BAD_OPTIONS, EXIT_CANNOT_OPEN
from psdb.terminal.messages import print_error
from psdb.terminal.passwords import hide_passwords
from psdb_base.errors import MongoError
from psdb_world.platforms import system

SCRIPTS: Final = Path("/docker-entrypoint-initdb.d")
_OUTPUTS: Final = {"backup": "directory", "export": "out", "restore": "dbpath", "sync": "state"}
"""For each tool that writes files for its user, the option that names them."""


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
            are_empty = empty_credentials.remove()
            root = first_user.from_environment(os.environ)
            # `psdb up` reads the variables itself.
            is_waived = "--noauth" in arguments and "--asMongod" not in arguments
            if root is not None and arguments[1] != "up" and not is_waived:
                arguments += [] if "--auth" in arguments else ["--auth"]
            if code := _prepare_server(arguments, root, directory, has_empty_root=are_empty):
                return code
        elif arguments[0] == "psdb" and (output := _prepare_tool(arguments[1:])):
            return _run_as_root(arguments[1:], output)
    except ValueError as error:
        print_error(str(error))
        return EXIT_BAD_OPTIONS
    except (data_directory.DirectoryError, MongoError, OSError) as error:
        print_error(str(error))
        return EXIT_CANNOT_OPEN
    if arguments[0] == "psdb":
        reaper.leave_process_one()
    start(arguments[0], arguments)
    return 0


def _prepare_tool(arguments: list[str]) -> Path | None:
    """Drop root privileges. Return the tool's output if root must write it for another user."""
    output = None
    if arguments and (option := _OUTPUTS.get(arguments[0])):
        name = getattr(cli.parse(arguments), option, None)
        output = Path(name).absolute() if name else None
    dbpath = flag_value(arguments, "--dbpath")
    user.become_for_tool(arguments, Path(dbpath) if dbpath else None, output)
    is_root = os.geteuid() == 0
    return output if output and is_root and user.recipient(arguments[0], output).uid else None


def _run_as_root(arguments: list[str], output: Path) -> int:
    owner = user.recipient(arguments[0], output)
    top = next((one for one in reversed(output.parents) if not one.exists()), output)
    is_new = not top.is_dir() or all(one.name == "lost+found" for one in top.iterdir())
    try:
        return cli.main(arguments)
    finally:
        if is_new:
            user.hand_over(top, owner)


def _prepare_server(
    arguments: list[str], root: tuple[str, str] | None, directory: Path, *, has_empty_root: bool
) -> int:
    options = parse(arguments[1:], notify=False)  # the server prints the notices
    _check_topology(options)
    user.become_for_server(options)
    dbpath = None if options.command == "router" else Path(options.dbpath)
    empty_credentials.check(dbpath, are_empty=has_empty_root, has_auth=bool(root or options.auth))
    if options.repair or options.shutdown:
        return 0
    if dbpath is not None:
        check_complete(dbpath)
    if not os.access(system.temporary_directory(), os.W_OK):  # a read-only root file system
        os.environ.setdefault("TMPDIR", str(getattr(options, "dbpath", DATA)))
    health_settings.record(None)
    if dbpath is not None and "--noauth" not in arguments:
        existing_volume.check(dbpath, os.environ)
    scripts = sorted(directory.iterdir()) if directory.is_dir() else []
    code = _initialize(arguments, options, root, scripts)
    if not code:
        health_settings.record(options)
    return code


def _check_topology(options: argparse.Namespace) -> None:
    """Raise UsageError, with the steps of a conversion, if `--replSet` meets a default volume."""
    if not getattr(options, "replSet", ""):
        return
    path = Path(options.dbpath)
    with suppress(PermissionError):  # a root without capabilities; the server checks again
        if data_directory.contains(path, "one process") and not data_directory.contains(
            path, "server"
        ):
            raise UsageError(
                f"{path} contains the single-process cluster of `psdb up --dbpath {path}`, which "
                "cannot become a replica set in place. Nothing was changed. It has transactions "
                "and change streams without --replSet. To move the data to a replica set:\n"
                "  1. Start the container without --replSet, and run:\n"
                "     docker exec CONTAINER mongodump --archive > dump\n"
                "  2. Start it with --replSet on a new volume, and run:\n"
                "     docker exec CONTAINER mongosh --eval 'rs.initiate()'\n"
                "     docker exec -i CONTAINER mongorestore --archive "
                "--nsExclude 'config.*' < dump\n"
                "Add -u and -p if there is a root user. The slim image lacks these two tools"
            )


def _initialize(
    arguments: list[str],
    options: argparse.Namespace,
    root: tuple[str, str] | None,
    scripts: list[Path],
) -> int:
    """Run the initialization or explain why it does not apply. Return an exit code."""
    if root is None and all(script.suffix not in SUFFIXES for script in scripts):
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
        return 0
    return initialize(arguments, options, root, scripts)
