"""The reads that monitoring itself causes, which are subtracted from the charted load."""

from __future__ import annotations

import threading
from collections import Counter

from pymongo.monitoring import (
    CommandFailedEvent,
    CommandListener,
    CommandStartedEvent,
    CommandSucceededEvent,
)

from psdb_base.identifiers.addresses import join_address
from psdb_server.declarations.table import declared
from psdb_server.diagnostics.counters import COUNTED_SEPARATELY

type _Event = CommandStartedEvent | CommandSucceededEvent | CommandFailedEvent


class OwnReadCounter(CommandListener):
    """Counts the reads of the clients that it listens to, by server."""

    def __init__(self) -> None:
        self._counts: dict[str, Counter[str]] = {}
        self._lock = threading.Lock()

    def of(self, address: str) -> dict[str, int]:
        """Return the reads sent to a server, keyed like the result of `counts_of`."""
        with self._lock:
            return dict(self._counts.get(address, {}))

    def started(self, event: CommandStartedEvent) -> None:
        """Count a read when a server does: at its start, and its latency at its end."""
        self._add(event, {"getmore" if event.command_name == "getMore" else "query": 1})

    def succeeded(self, event: CommandSucceededEvent | CommandFailedEvent) -> None:
        self._add(event, {"reads": 1, "readMicros": event.duration_micros})

    def failed(self, event: CommandFailedEvent) -> None:
        self.succeeded(event)

    def _add(self, event: _Event, counts: dict[str, int]) -> None:
        if event.command_name in COUNTED_SEPARATELY and declared(event.command_name).is_query:
            host, port = event.connection_id
            with self._lock:
                self._counts.setdefault(join_address(host, port or 0), Counter()).update(counts)
