"""The program `psdb`: it parses the command line and runs a server on an event loop."""

from __future__ import annotations

import sys
from pathlib import Path


def main(argv: list[str] | None = None) -> int:
    """Run `psdb`; return the exit code (0, 2 options, 48 cannot listen, 100 failed)."""
    if sys.flags.optimize:
        sys.stderr.write("psdb relies on its assertions; do not run it with python -O\n")
        return 2
    if sys.platform == "win32":
        sys.stderr.write("psdb runs on Linux and macOS; Windows is not supported yet\n")
        return 2
    from psdb.cli import options as command_line
    from psdb.cli.tls_options import hide_passwords
    from psdb.launch import first_user
    from psdb.tools.connecting import connect_as

    arguments = sys.argv[1:] if argv is None else argv
    hide_passwords(arguments)
    options = command_line.parse(arguments)
    if options.command not in command_line.DEFAULT_PORTS:
        connect_as(options)
    if options.command == "ping":
        from psdb.tools.ping import ping

        return ping(options.addresses, options.timeout, ready=options.ready)
    if options.command == "status":
        from psdb.tools.status import show

        return show(options.addresses, as_json=options.json, watch_seconds=options.watch)
    if options.command == "shell":
        from psdb.shell.command import run as run_shell

        return run_shell(options)
    if options.command == "dashboard":
        from psdb.dashboard.command import run as run_dashboard

        return run_dashboard(options)
    if options.command in ("backup", "export", "import", "restore"):
        from psdb.cli.tool_options import run

        return run(options)
    if options.command == "initiate":
        from psdb.tools.initiate import initiate

        return initiate(options.configdb, options.shards, options.router, options.timeout)
    if options.command == "sync":
        from psdb.sync.command import run as run_sync

        return run_sync(options)
    if options.command == "testserver":
        from psdb.testserver.command import run as run_test_server

        return run_test_server(options, main)
    if options.command == "up":
        if options.auth and options.first_user is None:
            options.first_user = first_user.asked(Path(options.dbpath))
        shape = command_line.shape_of(options)
        if not shape.is_one_process:
            from psdb.launch.supervisor import supervise

            return supervise(options, shape, main)
    from psdb_world import collector

    with collector.paused():  # code stays: looking through it takes a seventh of the start
        from psdb.launch.serve import serve

    return serve(options, command_line.as_document(options, arguments))


if __name__ == "__main__":
    sys.exit(main())
