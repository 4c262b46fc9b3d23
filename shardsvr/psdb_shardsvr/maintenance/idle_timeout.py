"""Idle timeouts that do not count the time for which the machine was suspended.

After a suspend, the wall clock has advanced although neither the server nor local clients have run.
Idle periods should therefore not expire on resume.
"""

from __future__ import annotations

from typing import Final

from psdb_world.ports import Clock

_JUMP_SECONDS: Final = 60.0
"""A larger gap between wall time and monotonic time means a suspend or a clock adjustment."""


class IdleTimeout:
    """Detects suspends by comparing the wall clock with the monotonic clock between calls.

    Args:
        seconds: The idle timeout.
    """

    def __init__(self, clock: Clock, seconds: float) -> None:
        self._clock = clock
        self._seconds = seconds
        self._wall_ms, self._monotonic = clock.now_ms(), clock.monotonic()
        self._woken: float | None = None

    def horizon_ms(self) -> int | None:
        """Return the wall time before which activity has expired, or None soon after a suspend."""
        wall_ms, monotonic = self._clock.now_ms(), self._clock.monotonic()
        passed = monotonic - self._monotonic
        if (wall_ms - self._wall_ms) / 1000 - passed > _JUMP_SECONDS:
            self._woken = monotonic
        self._wall_ms, self._monotonic = wall_ms, monotonic
        if self._woken is not None and monotonic - self._woken < self._seconds:
            return None
        return wall_ms - int(self._seconds * 1000)
