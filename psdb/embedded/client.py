"""The `MongoClient` that `psdb.open` returns."""

from __future__ import annotations

from typing import Any, Final

from pymongo import timeout

from psdb.driver import MongoClient
from psdb.embedded import holding
from psdb.embedded.lease import Lease

CLOSE_SECONDS: Final = 1.0
"""Closing a client ends its sessions, for which PyMongo would wait 30 s for a dead server."""


class EmbeddedClient(MongoClient[dict[str, Any]]):
    """A `MongoClient` that keeps its server running until it is closed or garbage-collected.

    Attributes:
        psdb_uri: The connection string, including the credential.
        psdb_path: The data directory.
    """

    def __init__(self, lease: Lease, options: dict[str, Any]) -> None:
        self.psdb_uri, self.psdb_path = lease.uri, lease.directory
        self._release = holding.LEASES.hold(lease, self)
        try:
            super().__init__(lease.uri, **options)
        except BaseException:
            self._release()
            raise

    def close(self) -> None:
        """Close the client. If it is the directory's last one, wait until the server has exited."""
        try:
            with timeout(CLOSE_SECONDS):
                super().close()
        finally:
            self._release()
