"""The limit on the rate of new connections, which protects a server from a connection storm."""

from __future__ import annotations

from collections.abc import Callable

from msgspec import Struct


class RateLimit(Struct, frozen=True):
    """The settings of a `RateLimiter`.

    Attributes:
        per_second: The sustained rate.
        burst_seconds: Unused capacity accumulates for this long.
        queue_depth: This many connections may wait for capacity. Further ones are rejected.
    """

    per_second: int
    burst_seconds: float
    queue_depth: int


class RateLimiter:
    """A token bucket, whose balance is negative while connections wait.

    Args:
        settings: Returns the current settings, or None if there is no limit.
        now: Returns the monotonic time in seconds.

    Attributes:
        rejected: The number of connections rejected so far.
    """

    def __init__(self, settings: Callable[[], RateLimit | None], now: Callable[[], float]) -> None:
        self._settings = settings
        self._now = now
        self._tokens = float("inf")
        self._updated = now()
        self.rejected = 0

    def reserve(self) -> float | None:
        """Return the seconds for which a new connection must wait, or None to reject it."""
        limit = self._settings()
        if limit is None:
            return 0.0
        now = self._now()
        capacity = max(1.0, limit.per_second * limit.burst_seconds)
        self._tokens = min(capacity, self._tokens + (now - self._updated) * limit.per_second)
        self._updated = now
        if self._tokens - 1 < -limit.queue_depth:
            self.rejected += 1
            return None
        self._tokens -= 1
        return max(0.0, -self._tokens / limit.per_second)
