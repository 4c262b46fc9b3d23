"""The `psdb` entry point: parses the command line and runs a server or a tool.

Each subcommand imports its modules on demand, to keep startup fast.
"""

from __future__ import annotations

import argparse
import contextvars
import io
import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from psdb import recovery
from psdb.launch.imports import importing_server, prepare_transfer
from psdb.terminal.exit_codes import EXIT_BAD_OPTIONS, EXIT_CANNOT_OPEN
from psdb_base import optional

if TYPE_CHECKING:
    from psdb.directory.shape import Shape

_TRANSFERS: Final = ("backup", "export", "import", "restore", "undo")


def main(argv: list[str] | None = None) -> int:
    """Run `psdb` and return its exit code."""
    if sys.flags.optimize:
        sys.stderr.write("psdb relies on its assertions; do not run it with python -O\n")
        return EXIT_BAD_OPTIONS
    if sys.platform == "win32":
        _use_utf_8()
    arguments = sys.argv[1:] if argv is None else argv
    is_transfer_process = argv is None and any(word in _TRANSFERS for word in arguments[:1])
    if is_transfer_process:
        prepare_transfer()
    from psdb.launch.options import parsing, server_options
    from psdb.terminal import failures, passwords

    if not arguments:
        parsing.build_parser().print_help(sys.stderr)
        return EXIT_BAD_OPTIONS
    passwords.hide_passwords(arguments)
    options = parsing.parse(arguments, stored_shape=_stored_shape)
    if options.command in server_options.DEFAULT_PORTS:
        return run_server(options, ["psdb", *arguments], ["psdb", *arguments])
    # The tool's credentials are a context variable, and must not outlive this call.
    code = contextvars.copy_context().run(failures.run_tool, _dispatch_tool, options)
    if is_transfer_process:
        _exit_at_once(code)
    return code


def _exit_at_once(code: int) -> None:
    """End a tool that has closed its files and clients, unless its output cannot be flushed.

    At a normal exit, PyMongo waits up to half a second for its sleeping threads, which doubles the
    time of a small transfer.
    """
    with suppress(OSError):  # the interpreter reports it
        for stream in filter(None, (sys.stdout, sys.stderr)):
            stream.flush()
        os._exit(code)


def _stored_shape(dbpath: Path) -> Shape | None:

    with importing_server():
        from psdb.directory.layout import stored_shape

    return stored_shape(dbpath)


def _use_utf_8() -> None:
    """Replace the legacy code page that Python uses for pipes and files on Windows."""
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors=stream.errors)


def _dispatch_tool(options: argparse.Namespace) -> int:
    from psdb.client import connecting

    connecting.set_client_options(options)
    if options.command in ("backup", "journal", "repair", "restore", "undo"):
        return _run_recovery_tool(options)
    run = _run_data_tool if options.command in ("export", "import", "sync") else _run_admin_tool
    if getattr(options, "served_directory", None) is None or getattr(options, "dry_run", False):
        return run(options)
    optional.warn_if_absent("icu")
    from psdb.embedded.serving import serving

    with serving(options):
        return run(options)


def run_server(options: argparse.Namespace, argv: list[str], command: list[str]) -> int:
    """Run a server subcommand.

    `getCmdLineOpts` shows `argv`. `command` is the main module with its arguments.
    """
    from psdb.launch.options import parsing
    from psdb.terminal import failures, passwords

    with importing_server():
        from psdb.directory import data_directory, secured_directory
        from psdb.launch import daemon, first_user

    if options.shutdown:
        return daemon.shut_down(Path(options.dbpath))
    if options.repair:
        return EXIT_CANNOT_OPEN if failures.run_tool(_repair_dbpath, options) else 0
    try:
        secured_directory.apply(options)
    except ValueError as error:
        sys.stderr.write(f"Error: {error}\n")
        return EXIT_BAD_OPTIONS
    needs_user = options.command == "up" and options.auth and options.first_user is None
    if needs_user and first_user.can_prompt() and data_directory.lacks_users(Path(options.dbpath)):
        options.first_user = first_user.prompt()
    document = parsing.as_document(options, []) | {"argv": passwords.without_passwords(argv)}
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


def _repair_dbpath(options: argparse.Namespace) -> int:
    from psdb.directory import data_directory

    dbpath = Path(options.dbpath)
    data_directory.check_readable(dbpath)
    # A start script may run `mongod --repair` before every start, including the first.
    return recovery.repair.repair(dbpath, dry_run=False) if data_directory.has_data(dbpath) else 0


def _run_admin_tool(options: argparse.Namespace) -> int:
    if options.command == "ping":
        from psdb.commands.ping import ping

        return ping(options.addresses, options.timeout, ready=options.ready)
    if options.command == "status":
        from psdb.status.rendering import show

        return show(
            options.addresses,
            as_json=options.json,
            watch_seconds=options.watch,
            check=options.check,
        )
    if options.command == "shell":
        if notice := optional.absence("quickjs"):
            raise ValueError(notice)
        from psdb.shell.repl import run as run_shell

        return run_shell(options)
    if options.command == "dashboard":
        from psdb.commands.dashboard import run as run_dashboard

        return run_dashboard(options)
    if options.command == "compat":
        from psdb.commands.compat import run as run_compat

        return run_compat(options)
    if options.command == "initiate":
        from psdb.commands.initiate import initiate

        return initiate(
            options.configdb, options.shards, options.router, options.timeout, options.keyFile
        )
    if options.command == "scale":
        from psdb.launch.scaling import scale

        return scale(Path(options.dbpath), options.shards)
    if options.command == "link":
        from psdb.mongod.link import link

        return link(Path(options.directory))
    from psdb.commands.testserver import run as run_test_server

    return run_test_server(options, main)


def _run_recovery_tool(options: argparse.Namespace) -> int:
    if options.command == "backup":
        return recovery.backup.backup(
            options.directory,
            options.uri,
            options.dbpath,
            skips_external=options.skipExternalShards,
        )
    if options.command == "restore":
        from psdb.directory.new_cluster import Placement

        placement = Placement(options.address, options.port, options.externalShard)
        return recovery.restore.restore(
            options.directory, options.dbpath, options.replayFrom, options.until, placement
        )
    if options.command == "undo":
        return recovery.undo.procedure.run(options)
    if options.command == "journal":
        listing = recovery.journal_listing
        wanted = listing.Filter(options.operation, options.namespace, options.minDocuments)
        return listing.list_operations(options.dbpath or [options.directory], wanted)
    return recovery.repair.repair(
        Path(options.dbpath or options.directory), dry_run=options.dry_run
    )


def _run_data_tool(options: argparse.Namespace) -> int:
    if options.command in ("export", "import"):
        from psdb.commands.import_ import run as run_transfer

        return run_transfer(options)
    from psdb.sync.actions import run as run_sync

    return run_sync(options)


if __name__ == "__main__":
    sys.exit(main())
