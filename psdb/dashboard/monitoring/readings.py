"""Values that are read from a server periodically, and that may be unknown."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from pymongo.errors import PyMongoError

from psdb.dashboard.errors import describe_failure

PENDING: Final = "pending"
"""The gap of a reading that has not been tried yet. The page shows it as loading."""


class Reading[T]:
    """The latest value from one source. A failure discards it, so that it is never stale.

    Attributes:
        value: The value, or the empty one while it is unknown.
        gap: Why the value is unknown, or "" if it is known.
    """

    def __init__(self, empty: T) -> None:
        self._empty = self.value = empty
        self.gap = PENDING

    def refresh(self, read: Callable[[], T]) -> None:
        try:
            self.value, self.gap = read(), ""
        except PyMongoError as error:
            self.discard(describe_failure(error))

    def discard(self, reason: str = PENDING) -> None:
        self.gap, self.value = reason, self._empty


def describe_gaps(gaps: Iterable[tuple[str, str]]) -> list[str]:
    """Return a line for each reason, given pairs of a source and its gap."""
    sources: dict[str, list[str]] = {}
    for source, reason in gaps:
        if reason:
            sources.setdefault(reason, []).append(source)
    return [
        reason if reason == PENDING else f"{', '.join(names)}: {reason}"
        for reason, names in sources.items()
    ]
