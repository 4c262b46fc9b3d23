"""TCP keepalive and timeout settings that detect dead connections.

Networks drop packets without closing connections, and firewalls forget idle ones. Without these
settings a request would hang for as long as TCP retransmits, about 15 minutes.

- Connections to other servers fail if data stays unacknowledged for 15 seconds, so that a read can
  be retried elsewhere, and are probed when idle. Replica set members, which send constantly, use a
  shorter timeout.
- Client connections are only probed when idle. A client paused in a debugger with a half-read reply
  is still alive, but `TCP_USER_TIMEOUT` would treat its zero window as a failure.
"""

from __future__ import annotations

import contextlib
import socket
import sys
from collections.abc import Iterator
from typing import Any, Final

SILENT_SECONDS_MAX: Final = 15
_CLIENTS_IDLE_SECONDS: Final = 120
_SERVERS_IDLE_SECONDS: Final = 30
_PROBE_SECONDS: Final = 5
_PROBES: Final = 3
_DARWIN_DROP_TIME: Final = 0x80
"""macOS's `TCP_RXT_CONNDROPTIME`, which the `socket` module does not define."""


def configure_listener(listening: Any) -> None:
    """Enable keepalive on a listening socket. Accepted sockets inherit the options."""
    _keep_alive(listening, _CLIENTS_IDLE_SECONDS)


def configure_outgoing(connected: Any, silent_seconds: float = SILENT_SECONDS_MAX) -> None:
    """Enable keepalive on a connection to another server, with a timeout of `silent_seconds`."""
    _keep_alive(connected, _SERVERS_IDLE_SECONDS)
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        connected.setsockopt(
            socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(silent_seconds * 1000)
        )
    elif sys.platform == "darwin":
        connected.setsockopt(socket.IPPROTO_TCP, _DARWIN_DROP_TIME, round(silent_seconds))


@contextlib.contextmanager
def without_timeout(connected: Any) -> Iterator[None]:
    """Let an overloaded server leave a large request unread. Monitoring detects a dead one."""
    option, milliseconds = getattr(socket, "TCP_USER_TIMEOUT", 0), 0
    if connected is not None and option:
        with contextlib.suppress(OSError):
            milliseconds = connected.getsockopt(socket.IPPROTO_TCP, option)
            connected.setsockopt(socket.IPPROTO_TCP, option, 0)
    yield  # after an error, the connection is closed
    if milliseconds:
        with contextlib.suppress(OSError):
            connected.setsockopt(socket.IPPROTO_TCP, option, milliseconds)


def _keep_alive(sock: Any, idle_seconds: int) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for names, value in (
        (("TCP_KEEPIDLE", "TCP_KEEPALIVE"), idle_seconds),
        (("TCP_KEEPINTVL",), _PROBE_SECONDS),
        (("TCP_KEEPCNT",), _PROBES),
    ):
        option = next((getattr(socket, name) for name in names if hasattr(socket, name)), None)
        if option is not None:
            with contextlib.suppress(OSError):  # Wine and older Windows versions lack some
                sock.setsockopt(socket.IPPROTO_TCP, option, value)
