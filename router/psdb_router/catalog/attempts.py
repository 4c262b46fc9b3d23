"""The record of which cached placements an attempt has used; see `stale_retry`."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Any, Final


class Attempt:
    """One attempt at a routed request, or at a part of one.

    Attributes:
        used: The cached placements that it has looked up, by database and collection name.
        loaded: The names whose placement the config server has reported during the whole request.
        past: The placements that take the place of the cached ones, for a snapshot read.
        is_confirmed: It has sent a request whose receiver checks the placement.
    """

    __slots__ = ("is_confirmed", "loaded", "outer", "past", "used")

    def __init__(self, outer: Attempt | None, past: dict[str, Any]) -> None:
        self.past = past
        self.outer = outer
        self.used: dict[tuple[str, str], Any] = {}
        self.loaded: set[tuple[str, str]] = set() if outer is None else outer.loaded
        self.is_confirmed = False


ATTEMPT: Final[ContextVar[Attempt | None]] = ContextVar("ATTEMPT", default=None)


def past_placement(ns: str) -> Any:
    attempt = ATTEMPT.get()
    return attempt and attempt.past.get(ns)


def has_past_placement() -> bool:
    attempt = ATTEMPT.get()
    return attempt is not None and bool(attempt.past)


def note_use(db: str, name: str, placement: Any) -> None:
    if (attempt := ATTEMPT.get()) is not None:
        attempt.used.setdefault((db, name), placement)


def note_confirmed() -> None:
    """Record that another server decides the outcome of this attempt, and of those around it."""
    attempt = ATTEMPT.get()
    while attempt is not None:
        attempt.is_confirmed, attempt = True, attempt.outer
