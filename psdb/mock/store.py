"""The handle of a deployment, which exists for as long as a client or a patch refers to it."""

from __future__ import annotations

import weakref
from os import getpid
from threading import Lock

from psdb.mock import host, versions
from psdb.testserver import selection
from psdb.testserver.mock_host import Ticket
from psdb_base import optional


class ServerStore:
    """A deployment. Clients with the same `_store` share it, and the first selects its version."""

    def __init__(self, *, _version: str | None = None) -> None:
        self._version = _version
        self._lock = Lock()
        self._address: tuple[int, Ticket] | None = None

    def address(self) -> tuple[int, Ticket]:
        """Return the port to connect to, and the ticket to present there."""
        with self._lock:
            if self._address is None:
                optional.warn_if_absent("icu")
                version, running = versions.selected(self._version), host.current()
                port, secret = running.address()
                name = running.new_name()
                self._address = port, Ticket(secret, name, version, selection.scan_report)
                weakref.finalize(self, _remove, running, name, getpid()).atexit = False
            return self._address

    def __deepcopy__(self, _memo: object) -> ServerStore:
        return self


def _remove(running: host.Host, name: str, owner: int) -> None:
    if owner == getpid():  # a forked process must leave its parent's data
        running.remove(name)
