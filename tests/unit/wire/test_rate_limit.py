"""The token bucket that limits new connections."""

from __future__ import annotations

from psdb_wire.rate_limit import RateLimit, RateLimiter


def test_a_burst_is_admitted_then_queued_then_rejected() -> None:
    now = 0.0
    limiter = RateLimiter(lambda: RateLimit(2, 1.0, 1), lambda: now)
    assert [limiter.reserve() for _ in range(4)] == [0.0, 0.0, 0.5, None]
    now = 60.0  # the capacity is that of one second, however long the pause
    assert [limiter.reserve() for _ in range(5)] == [0.0, 0.0, 0.5, None, None]
    assert limiter.rejected == 3


def test_nothing_waits_without_a_limit() -> None:
    limiter = RateLimiter(lambda: None, lambda: 0.0)
    assert {limiter.reserve() for _ in range(100)} == {0.0}
