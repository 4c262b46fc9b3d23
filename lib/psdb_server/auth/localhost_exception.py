"""The localhost exception, which lets a local client create the first user without logging in."""

from __future__ import annotations

from ipaddress import ip_address

from psdb_server.parameters import Parameters
from psdb_wire.connection import Connection


class LocalhostException:
    """Decides which connections the exception covers.

    Attributes:
        has_users: A user is known to exist, so the exception no longer applies.
    """

    def __init__(self, parameters: Parameters) -> None:
        self._parameters = parameters
        self.has_users = False

    def may_cover(self, connection: Connection) -> bool:
        """Return whether the exception covers a connection, provided that no user exists."""
        if self.has_users or not self._parameters["enableLocalhostAuthBypass"]:
            return False
        try:
            return ip_address(connection.peer[0]).is_loopback
        except ValueError:
            return False
