"""Metadata epochs, which invalidate the fast path's cached checks."""

from __future__ import annotations

from psdb_store.engine import Engine
from psdb_store.log.segments import Position


class MetadataEpoch:
    """A run of log entries that only the fast path wrote, during which metadata cannot change.

    Attributes:
        number: Identifies the current epoch.
        end: The end of the log after the last fast-path write. None if a catalog change or a
            prepared transaction is pending.
    """

    __slots__ = ("end", "number")

    def __init__(self) -> None:
        self.number = 0
        self.end: Position | None = None

    def begin(self, engine: Engine) -> None:
        """Start a new epoch."""
        state = engine.state
        self.number += 1
        pending = state.catalog_index > state.versions.commit_index or len(state.prepared)
        self.end = None if pending else engine.journal.end
