"""The application clock of a deployment."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Final

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)


class Clock:
    """The time that a deployment uses for `$$NOW`, `$currentDate` and TTL expiry.

    The clock follows the real time until `set` or `advance` stops it at a given time. Cluster time,
    elections, sessions, oplog retention, TLS and timeouts always use the real time.
    """

    def __init__(self, order: Callable[..., int]) -> None:
        self._order = order

    def now(self) -> datetime:
        """Return the clock's time, in UTC."""
        return _EPOCH + self._order() * _MILLISECOND

    def set(self, time: datetime) -> None:
        """Stop the clock at a time, and delete the documents that have expired by then.

        A time without a time zone is in UTC, as in PyMongo. The resolution is one millisecond.
        """
        if not isinstance(time, datetime):
            raise TypeError(f"expected a datetime, not {type(time).__name__}")
        aware = time.replace(tzinfo=UTC) if time.utcoffset() is None else time
        self._order(set_ms=(aware - _EPOCH) // _MILLISECOND)

    def advance(self, duration: timedelta) -> None:
        """Set the clock to its current time plus a duration, as `set` does."""
        if not isinstance(duration, timedelta):
            raise TypeError(f"expected a timedelta, not {type(duration).__name__}")
        self._order(advance_ms=duration // _MILLISECOND)

    def reset(self) -> None:
        """Follow the real time again."""
        self._order(reset=True)
