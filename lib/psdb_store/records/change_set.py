"""Change sets: the `Changes` of one log entry, computed before the entry takes effect.

A write must become visible in one iteration of the event loop. Most of its cost, however, lies in
pure computations such as generating and sorting index keys. A large set does those beforehand,
with pause points, so that publishing only updates dictionaries and hands trees to the indexes.
Other requests run meanwhile, so the set may only be published while it `is_current`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from psdb_base.scheduling.pausing import pace, pausable
from psdb_store.records.changes import STEPS_PER_ROW, Changes
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import Applied, ReversibleEffects
from psdb_store.records.rows import Rows
from psdb_world import collector

if TYPE_CHECKING:
    from psdb_store.log.log_writer import LogWriter

ATTEMPTS_MAX: Final = 4
"""After this many sets have become stale, a write is computed without pauses, so that it ends."""


class ChangeSet:
    """The changes to any number of collections. The arguments are those of `Changes`.

    Attributes:
        effects: The encoded log effects, in the order of the rows.
    """

    def __init__(
        self, writer: LogWriter | None = None, by: str | None = None, *, is_large: bool = False
    ) -> None:
        self._writer, self._by, self.is_large = writer, by, is_large
        self.effects: list[bytes] = []
        self._parts: dict[Collection, Changes] = {}
        self._settings: dict[Collection, object] = {}

    def __iter__(self) -> Iterator[Changes]:
        return iter(self._parts.values())

    @pausable
    def compute(self, sequence: Iterable[Rows]) -> ChangeSet:
        """Compute all changes, and return the set. Raises like `Changes.compute`."""
        for rows in sequence:
            changes = self._parts.get(rows.collection) or self._begin(rows.collection)
            self.effects += changes.compute(rows)
            rows.forget_documents()
            pace(STEPS_PER_ROW * len(rows.rids))
        for changes in self if self.is_large else ():
            changes.sort()
            if self._by is not None:
                changes.has_conflict()
        return self

    def _begin(self, c: Collection) -> Changes:
        writer = self._writer
        shard_key = None if writer is None else writer.shard_key(c)
        changes = self._parts[c] = Changes(c, writer, shard_key, self._by, self.is_large)
        if self.is_large:
            self._settings[c] = self._settings_of(c)
        return changes

    def _settings_of(self, c: Collection) -> object:
        """Return what the effects depend on. In a capped collection, evictions depend on it all."""
        if (writer := self._writer) is None:
            return None
        pattern = writer.shard_key(c)  # possibly a new object each time
        shard_key = None if pattern is None else list(pattern.spec.items())
        extent = c.is_capped and (c.count, c.data_size_bytes, c.scan(None, 1, reverse=True))
        return shard_key, c.options, c.log_insert, extent

    @property
    def is_current(self) -> bool:
        """Whether computing the changes now would give the same result."""
        for changes in self:
            if changes.collection.secondary is not changes.indexes or changes.collection.dropped:
                return False
        if any(self._settings_of(c) != known for c, known in self._settings.items()):
            return False
        return self._by is None or not any(changes.has_conflict() for changes in self)

    def adopt(self, by_uuid: Mapping[bytes, Collection]) -> None:
        """Replace the private collections of a transaction with those that its commit created."""
        for changes in self:
            c = by_uuid[bytes(changes.collection.uuid)]
            if c is not changes.collection:
                changes.move_to(c)

    def publish(self, at: int) -> list[Applied]:
        """Apply the changes, once, with timestamp `at`."""
        if not self.is_large:
            applied: list[Applied] = []
            for changes in self:
                changes.publish(at, applied)
            return applied
        reversible = ReversibleEffects()
        with collector.paused():  # one collection afterward is faster than many meanwhile
            for changes in self:
                changes.note_undo(reversible)
                changes.publish(at, reversible)
        return reversible
