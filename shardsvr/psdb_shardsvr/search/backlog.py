"""The changes to a collection that a search index has yet to apply."""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable
from typing import Final

from psdb_base.limits import YIELD_BYTES
from psdb_store.records.record import Record
from psdb_world.ports import Clock

BATCH_DOCUMENTS: Final = 1024


def first_slice(changes: Iterable[tuple[int, Record | None]]) -> dict[int, Record | None]:
    """Return as many of the first changes as are applied together."""
    taken, size = {}, 0
    for rid, record in changes:
        taken[rid] = record
        size += 0 if record is None else len(record.raw)
        if size > YIELD_BYTES or len(taken) == BATCH_DOCUMENTS:
            break
    return taken


class Backlog:
    """The latest version of each changed record, in the order of their first changes.

    Args:
        delay_seconds: Returns how long a change is held back.

    Attributes:
        taken: The number of changes that have left the backlog.
    """

    def __init__(self, clock: Clock, delay_seconds: Callable[[], float]) -> None:
        self._clock = clock
        self._delay_seconds = delay_seconds
        self._delayed: deque[tuple[float, int, Record | None]] = deque()
        self._due: OrderedDict[int, Record | None] = OrderedDict()
        self.taken = 0

    def __len__(self) -> int:
        return len(self._delayed) + len(self._due)

    def is_due(self, since: float) -> bool:
        return self._clock.monotonic() >= since + self._delay_seconds()

    def add(self, rid: int, record: Record | None) -> None:
        if self._delayed or self._delay_seconds():
            self._delayed.append((self._clock.monotonic(), rid, record))
        else:
            self._due[rid] = record

    def end(self) -> int:
        """Return the value that `taken` has once all changes that are due now have been taken."""
        while self._delayed and self.is_due(self._delayed[0][0]):
            _, rid, record = self._delayed.popleft()
            self._due[rid] = record
        return self.taken + len(self._due)

    def take(self) -> dict[int, Record | None]:
        changes = first_slice(self._due.items())
        for rid in changes:
            del self._due[rid]
        self.taken += len(changes)
        return changes

    def clear(self) -> None:
        self._delayed.clear()
        self._due.clear()
