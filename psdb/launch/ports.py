"""Port reservation, so that a server finds its port free when it starts or restarts."""

from __future__ import annotations

import argparse
import socket
import sys
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from psdb.directory.cluster_file import HOST

_CAN_HOLD: Final = sys.platform == "linux"
"""Linux lets two sockets with SO_REUSEADDR bind one port as long as only one of them listens."""


def listen_addresses(options: argparse.Namespace) -> list[str]:
    """Return the addresses on which a server with these options listens."""
    text = "0.0.0.0" if options.bind_ip_all else options.bind_ip  # noqa: S104
    return [address.strip() for address in text.split(",")]


class Ports:
    """Ports that stay reserved until they are released.

    Another process can take a port right after a probe has found it free. Keeping the port bound
    here stops the kernel from assigning it to an outgoing connection or to a socket that binds
    port 0, while a server that names the port can still listen on it.
    """

    def __init__(self) -> None:
        self._held: dict[int, socket.socket] = {}

    def reserve(self, wanted: int = 0) -> int:
        """Reserve the given port, or any free port for 0. Raises OSError if it is in use."""
        holder = socket.socket()
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            holder.bind((HOST, wanted))
        except OSError as error:
            holder.close()
            raise OSError(f"port {wanted} is not available: {error.strerror}") from None
        port: int = holder.getsockname()[1]
        if _CAN_HOLD:
            self.release(port)
            self._held[port] = holder
        else:
            holder.close()
        return port

    def reserve_first(self, candidates: Iterable[int]) -> int:
        """Reserve the first of the ports that is free, or else any free port."""
        for port in candidates:
            with suppress(OSError):
                return self.reserve(port)
        return self.reserve()

    def release(self, port: int) -> None:
        if port in self._held:
            self._held.pop(port).close()
