"""Relief for the PyMongo clients that are still open when their deployment stops.

Such a client waits 30 seconds for a server whenever it ends a session or closes a cursor, typically
in the application's cleanup code. PyMongo has no public way to find clients or to change that
wait, so this module uses its internals, and does nothing if they have changed.
"""

# ruff: noqa: SLF001
from __future__ import annotations

import sys
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from psdb_base.identifiers.addresses import split_address

_SELECTION_SECONDS: Final = 0.001
_LOOPBACK: Final = ("127.0.0.1", "localhost")


def release(addresses: Collection[str], *, permanently: bool) -> None:
    """Discard the sessions of the clients that use only these servers.

    Args:
        permanently: No later deployment will use the addresses, so the clients should fail at once.
    """
    ports = [split_address(address)[1] for address in addresses]
    stopped = {(host, port) for host in _LOOPBACK for port in ports}
    for name in ("MongoClient", "AsyncMongoClient"):
        with suppress(AttributeError):
            for client in list(getattr(sys.modules.get("pymongo"), name)._clients.values()):
                if stopped.issuperset(client._topology_settings.seeds):
                    client._topology.pop_all_sessions()
                    if permanently:
                        client._topology_settings._server_selection_timeout = _SELECTION_SECONDS
