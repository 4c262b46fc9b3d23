"""Ports for servers that are started again and again while other programs take ports too."""

from __future__ import annotations

import socket
import sys
from typing import Final

from psdb.launch.layout import HOST

_CAN_HOLD: Final = sys.platform == "linux"
"""There a port may be bound by two who both allow it, as long as only one listens."""


class Ports:
    """Free ports that stay this process's until they are given back.

    A port that a probe has found free is somebody else's a moment later, now and then. So it stays
    bound here, and the system gives it to nobody who asks for any port; a server that names it
    can listen on it.
    """

    def __init__(self) -> None:
        self._held: dict[int, socket.socket] = {}

    def take(self, wanted: int = 0) -> int:
        """Return the port that is wanted, or any; OSError where it is somebody else's."""
        holder = socket.socket()
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            holder.bind((HOST, wanted))
        except OSError as error:
            holder.close()
            raise OSError(f"port {wanted} cannot be had: {error.strerror}") from None
        port: int = holder.getsockname()[1]
        if _CAN_HOLD:
            self._held[port] = holder
        else:
            holder.close()
        return port

    def give_back(self, port: int) -> None:
        """Let others have a port."""
        if port in self._held:
            self._held.pop(port).close()
