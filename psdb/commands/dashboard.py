"""The `psdb dashboard` command."""

from __future__ import annotations

import argparse
import asyncio
import sys
import threading
from datetime import UTC
from typing import Final

from psdb.client.connecting import arguments, direct_client
from psdb.dashboard.sessions import Sessions
from psdb.dashboard.web import WebServer
from psdb.notation import dates
from psdb.terminal.exit_codes import EXIT_BAD_OPTIONS, EXIT_CANNOT_LISTEN
from psdb.terminal.failures import describe_listen_error
from psdb.terminal.messages import print_error, print_line
from psdb_base.documents.values import Document
from psdb_base.identifiers.addresses import join_address
from psdb_world.installation import keeping_code
from psdb_world.platforms import system
from psdb_world.real import real_world
from psdb_world.supervision import lifeline

DEFAULT_PORT: Final = 8081
_TIMEOUT_MS: Final = 30_000
_PORTS_TRIED: Final = 20
"""The number of consecutive ports to try if `--port` is not given."""


def run(options: argparse.Namespace) -> int:
    """Serve the dashboard until SIGINT or SIGTERM; return the exit code."""
    dates.set_local_zone(UTC)  # the page shows UTC, and its user may be far from this machine
    with keeping_code():
        sessions = Sessions(
            list(options.addresses),
            _anonymous_options(options),
            real_world().secrets,
            may_write=options.allowWrites,
            write_flag="--dashboardWrites" if options.supervised else "--allowWrites",
        )
    try:
        server = _listen(options, sessions)
    except ValueError as error:
        print_error(str(error), "psdb dashboard")
        return EXIT_BAD_OPTIONS
    if server is None:
        return EXIT_CANNOT_LISTEN
    threading.Thread(target=server.serve_forever, name="web", daemon=True).start()
    url = f"http://{join_address(options.bind_ip, server.server_port)}/"
    asyncio.run(_until_stopped(url, sessions.edit_token, supervised=options.supervised))
    server.shutdown()
    sessions.stop()
    return 0


def _anonymous_options(options: argparse.Namespace) -> Document:
    """Return the client options of a browser that has not logged in.

    No one could log in to a directory without users, so the token then stands for its owner.
    """
    if options.served_directory is not None:
        with direct_client(options.addresses[0], _TIMEOUT_MS) as client:
            if client.admin.system.users.find_one() is None:
                return arguments()
    return {name: value for name, value in arguments().items() if name.startswith("tls")}


def _listen(options: argparse.Namespace, sessions: Sessions) -> WebServer | None:
    ports = (
        [options.port]
        if options.port is not None
        else [DEFAULT_PORT + number for number in range(_PORTS_TRIED)]
    )
    failed: OSError | None = None
    for port in ports:
        try:
            return WebServer((options.bind_ip, port), sessions, options.allowHost)
        except OSError as error:
            failed = error
    assert failed is not None
    print_error(describe_listen_error(failed, "--port", ports[0]), "psdb dashboard")
    return None


async def _until_stopped(url: str, edit_token: str, *, supervised: bool) -> None:
    stopped = asyncio.Event()
    system.on_stop_signal(stopped.set)
    if supervised:
        lifeline.watch(sys.stdin.fileno(), stopped.set)
    # Only now does a signal cause a clean exit. Browsers do not send a URL's fragment, so the token
    # stays out of proxy logs.
    print_line(f"Dashboard: {url}\nDashboard with editing: {url}#token={edit_token}")
    await stopped.wait()
