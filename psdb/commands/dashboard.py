"""`psdb dashboard`."""

from __future__ import annotations

import argparse
import asyncio
import sys
import threading
from datetime import UTC
from typing import Final

from psdb.client import target_flags
from psdb.client.target import Target
from psdb.dashboard.sessions import Sessions
from psdb.dashboard.web import WebServer
from psdb.embedded import serving
from psdb.notation import dates
from psdb.terminal import argument_types as types
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import CommandError
from psdb.terminal.exit_codes import EXIT_CANNOT_LISTEN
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


def declare(flags: Flags) -> None:
    add = flags.add
    text = "address of a router or replica set member; multiple addresses are tried in order"
    add("address HOST:PORT[,…]|URI", text, nargs="?")
    add("--port PORT", "HTTP port (default: 8081, or the next free port)", type=types.port)
    add("--bind_ip ADDRESS", "address to listen on (default: %(default)s)", default="127.0.0.1")
    text = "additional host name under which browsers may open the dashboard; behind a TLS proxy, "
    add("--allowHost [https://]HOST[:PORT]", f"{text}give the proxy's https:// URL", repeats=True)
    text = "allow killOp, $out and $merge in the dashboard when authentication is disabled"
    add("--allowWrites", text)
    add("--supervised")
    target_flags.declare(flags, has_port=False, directory=serving.HELP)


def run(options: argparse.Namespace) -> int:
    """Serve the dashboard until SIGINT or SIGTERM."""
    target = target_flags.target_of(options, options.address, logs_in=False)
    if "username" in target.login:
        print_error("the given login is not used, because each visitor logs in", "psdb dashboard")
    with serving.served(target, "psdb dashboard", writes=options.allowWrites or None) as reached:
        _serve(options, reached)
    return 0


def _serve(options: argparse.Namespace, target: Target) -> None:
    dates.set_local_zone(UTC)  # the page shows UTC, and its user may be far from this machine
    with keeping_code():
        sessions = Sessions(
            # Options such as `w=0` or `readPreference=secondary` must not apply to edits.
            Target.parse(",".join(target.hosts))._replace(login=_anonymous_login(target)),
            real_world().secrets,
            may_write=options.allowWrites,
            write_flag="--dashboardWrites" if options.supervised else "--allowWrites",
        )
    server = _listen(options, sessions)
    threading.Thread(target=server.serve_forever, name="web", daemon=True).start()
    url = f"http://{join_address(options.bind_ip, server.server_port)}/"
    asyncio.run(_until_stopped(url, sessions.edit_token, supervised=options.supervised))
    server.shutdown()
    sessions.stop()


def _anonymous_login(target: Target) -> Document:
    """Return the login of a browser that has not logged in.

    No one could log in to a directory without users, so the token then stands for its owner.
    """
    if target.directory is not None:
        with target.direct_client(target.hosts[0], _TIMEOUT_MS) as client:
            if client.admin.system.users.find_one() is None:
                return dict(target.login)
    return target.tls


def _listen(options: argparse.Namespace, sessions: Sessions) -> WebServer:
    default = range(DEFAULT_PORT, DEFAULT_PORT + _PORTS_TRIED)
    ports = default if options.port is None else [options.port]
    for port in ports:
        try:
            return WebServer((options.bind_ip, port), sessions, options.allowHost)
        except OSError as error:
            failure = describe_listen_error(error, "--port", ports[0])
    raise CommandError(failure, exit_code=EXIT_CANNOT_LISTEN)


async def _until_stopped(url: str, edit_token: str, *, supervised: bool) -> None:
    stopped = asyncio.Event()
    system.on_stop_signal(stopped.set)
    if supervised:
        lifeline.watch(sys.stdin.fileno(), stopped.set)
    # Only now does a signal cause a clean exit. Browsers do not send a URL's fragment, so the token
    # stays out of proxy logs.
    print_line(f"Dashboard: {url}\nDashboard with editing: {url}#token={edit_token}")
    await stopped.wait()
