"""The availability of local TCP ports."""

from __future__ import annotations

import socket


def is_free(port: int) -> bool:
    """Return whether a port has no listener."""
    return _can_bind(port, reuse=True)


def is_unbound(port: int) -> bool:
    """Return whether no socket uses a port, not even one that only reserves it."""
    return _can_bind(port, reuse=False)


def _can_bind(port: int, *, reuse: bool) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, reuse)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
