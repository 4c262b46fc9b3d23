"""Polling for a condition, for tests that must not sleep for a fixed time."""

from __future__ import annotations

import time
from collections.abc import Callable

from pymongo.errors import PyMongoError


def wait_until[T](
    condition: Callable[[], T],
    description: str = "the condition holds",
    *,
    seconds: float = 60.0,
    interval: float = 0.01,
    strict: bool = False,
) -> T:
    """Call `condition` until it returns a true value, and return that value.

    A driver or socket error counts as false, because the server may be restarting or between
    primaries. With `strict`, such an error fails the test. Raises AssertionError after `seconds`.
    """
    tolerated = () if strict else (PyMongoError, OSError)
    deadline = time.monotonic() + seconds
    while True:
        try:
            last: T | Exception = condition()
        except tolerated as error:
            last = error
        else:
            if last:
                return last
        if time.monotonic() >= deadline:
            raise AssertionError(
                f"timed out after {seconds:g} s waiting until {description}; last result: {last!r}"
            )
        time.sleep(interval)
