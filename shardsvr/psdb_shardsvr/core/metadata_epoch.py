"""Metadata epochs, which tell the fast path when its cached checks are stale."""

from __future__ import annotations

from psdb_store.engine import Engine
from psdb_store.log.segments import Position


class MetadataEpoch:
    """The stretch at the log's end that only lanes have written.

    Attributes:
        number: Tells one from another.
        end: The log's end as lanes have left it; None while an entry has yet to take effect.

    """

    __slots__ = ("end", "number")

    def __init__(self) -> None:
        self.number = 0
        self.end: Position | None = None

    def begin(self, engine: Engine) -> None:
        """Begin the next one."""
        state = engine.state
        self.number += 1
        pending = state.catalog_index > state.versions.commit_index or len(state.prepared)
        self.end = None if pending else engine.journal.end
