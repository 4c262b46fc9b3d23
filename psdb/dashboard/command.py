"""`psdb dashboard`, and how `psdb up --dashboard` starts it."""

from __future__ import annotations

import argparse
import asyncio
import sys
import threading
from typing import Final

from psdb.dashboard.visits import Visits
from psdb.dashboard.web import WebServer
from psdb.launch.signals import stop_signals
from psdb.tools.connecting import arguments
from psdb_world import lifeline
from psdb_world.real import real_world

DEFAULT_PORT: Final = 8081
EXIT_CANNOT_LISTEN: Final = 48
TRIES: Final = 20
"""Ports tried from the usual one on, where the user asked for none."""


def run(options: argparse.Namespace) -> int:
    """Serve the dashboard until SIGINT or SIGTERM; return the exit code."""
    way = {name: value for name, value in arguments().items() if name.startswith("tls")}
    visits = Visits(
        list(options.addresses), way, real_world().secrets, may_write=options.allowWrites
    )
    server = _listen(options, visits)
    if server is None:
        return EXIT_CANNOT_LISTEN
    sys.stdout.write(f"Dashboard: http://{options.bind_ip}:{server.server_port}/\n")
    sys.stdout.flush()
    threading.Thread(target=server.serve_forever, name="web", daemon=True).start()
    asyncio.run(_until_stopped(supervised=options.supervised))
    server.shutdown()
    visits.stop()
    return 0


def _listen(options: argparse.Namespace, visits: Visits) -> WebServer | None:
    ports = (
        [options.port]
        if options.port is not None
        else [DEFAULT_PORT + number for number in range(TRIES)]
    )
    failed: OSError | None = None
    for port in ports:
        try:
            return WebServer((options.bind_ip, port), visits, options.allowHost)
        except OSError as error:
            failed = error
    sys.stderr.write(f"psdb dashboard: cannot listen on port {ports[0]}: {failed}\n")
    return None


async def _until_stopped(*, supervised: bool) -> None:
    stopped = asyncio.Event()
    for number in stop_signals():
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    if supervised:
        lifeline.watch(sys.stdin.fileno(), stopped.set)
    await stopped.wait()
