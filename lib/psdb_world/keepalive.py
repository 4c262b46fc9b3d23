"""How long a silent connection counts as one, as the kernel is told.

Networks lose packets without closing, and firewalls forget connections that are idle. Without these
settings a request waits there for as long as TCP sends it again: a quarter of an hour.

- To other servers: what is not acknowledged within 15 seconds ends the connection, so that a read
  is tried again on another one; idle connections are asked for signs of life. Members of a set,
  which always have something to say, do not wait so long for each other.
- To clients: they are asked for signs of life, no more. One that is stopped in a debugger with a
  reply half read is there all the same (`TCP_USER_TIMEOUT` counts a closed window as silence).
"""

from __future__ import annotations

import socket
import sys
from typing import Any, Final

SILENT_SECONDS_MAX: Final = 15
_CLIENTS_IDLE_SECONDS: Final = 120
_SERVERS_IDLE_SECONDS: Final = 30
_PROBE_SECONDS: Final = 5
_PROBES: Final = 3
_DARWIN_DROP_TIME: Final = 0x80
"""`TCP_RXT_CONNDROPTIME`, which Python does not name."""


def watch_clients(listening: Any) -> None:
    """Set a listening socket's options, which those that it accepts take over."""
    _keep_alive(listening, _CLIENTS_IDLE_SECONDS)


def watch_server(connected: Any, silent_seconds: float = SILENT_SECONDS_MAX) -> None:
    """Set the options of a connection to another server, which may be silent for so long."""
    _keep_alive(connected, _SERVERS_IDLE_SECONDS)
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        connected.setsockopt(
            socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(silent_seconds * 1000)
        )
    elif sys.platform == "darwin":
        connected.setsockopt(socket.IPPROTO_TCP, _DARWIN_DROP_TIME, round(silent_seconds))


def _keep_alive(one: Any, idle_seconds: int) -> None:
    one.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for names, value in (
        (("TCP_KEEPIDLE", "TCP_KEEPALIVE"), idle_seconds),
        (("TCP_KEEPINTVL",), _PROBE_SECONDS),
        (("TCP_KEEPCNT",), _PROBES),
    ):
        option = next((getattr(socket, name) for name in names if hasattr(socket, name)), None)
        if option is not None:
            one.setsockopt(socket.IPPROTO_TCP, option, value)
