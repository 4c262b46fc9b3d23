"""The life of a server's command line: it is parsed, checked against the directory, and served."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from psdb.directory.shape import Shape
from psdb.launch.imports import importing_server
from psdb.launch.options import parsing
from psdb.terminal.errors import UsageError
from psdb.terminal.exit_codes import EXIT_BAD_OPTIONS
from psdb.terminal.passwords import hide_passwords, without_passwords


def main(arguments: list[str]) -> int:
    """The entry point of a server that the fork server starts."""
    hide_passwords(arguments)
    return run(parse(arguments), ["psdb", *arguments], ["psdb", *arguments])


def parse(arguments: list[str], *, notify: bool = True) -> argparse.Namespace:
    """Parse a server's command line. `psdb up` takes the omitted counts from its directory."""
    return parsing.parse(arguments, notify=notify, stored_shape=_stored_shape)


def _stored_shape(dbpath: Path) -> Shape | None:
    with importing_server():
        from psdb.directory.layout import stored_shape

    return stored_shape(dbpath)


def run(options: argparse.Namespace, argv: list[str], command: list[str]) -> int:
    """Run or stop a server, and return the exit code.

    `getCmdLineOpts` shows `argv`. `command` is the main module with its arguments.
    """
    with importing_server():
        from psdb.directory import data_directory, secured_directory
        from psdb.launch import daemon, first_user

    if options.shutdown:
        return daemon.shut_down(Path(options.dbpath))
    try:
        secured_directory.apply(options)
    except UsageError as error:
        sys.stderr.write(f"Error: {error}\n")
        return EXIT_BAD_OPTIONS
    needs_user = options.command == "up" and options.auth and options.first_user is None
    if needs_user and first_user.can_prompt() and data_directory.lacks_users(Path(options.dbpath)):
        options.first_user = first_user.prompt()
    document = parsing.as_document(options, []) | {"argv": without_passwords(argv)}
    shape = parsing.shape_of(options) if options.command == "up" else None
    has_children = shape is not None and not shape.is_one_process
    if sys.platform == "win32" and (has_children or options.fork or options.syslog):
        sys.stderr.write(
            "Error: a cluster of several processes, --fork and --syslog need functions that "
            "Windows lacks. Run psdb up without these options, or use WSL\n"
        )
        return EXIT_BAD_OPTIONS
    with daemon.managed(options, command) as report_ready:
        if shape is not None and has_children:
            with importing_server(keeps_code=True):
                from psdb.launch.supervisor import supervise

            return supervise(options, shape, document["argv"], main, on_ready=report_ready)
        with importing_server(keeps_code=True):
            from psdb.launch.serve import serve

        return serve(options, document, on_ready=report_ready)
