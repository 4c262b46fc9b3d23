"""The availability of local TCP ports."""

from __future__ import annotations

import socket


def is_free(port: int) -> bool:
    """Return whether a port has no listener."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
