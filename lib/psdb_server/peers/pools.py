"""Settings and statistics common to all connection pools of a server."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_wire.pool import ConnectionPool

IDLE_SECONDS_MAX: Final = 60.0
"""A pooled connection is closed after being idle this long."""
SILENCE_SECONDS_MAX: Final = 15.0
"""How long requests wait for a server that does not answer, if no other can take them."""


def pool_counts(pools: list[ConnectionPool]) -> dict[str, Document]:
    """Return the counters of `connPoolStats`, summed by server address."""
    rows: dict[str, Document] = {}
    for pool in pools:
        row = rows.setdefault(pool.address, {})
        for name, count in pool.counts().items():
            row[name] = row.get(name, 0) + count
    return rows
