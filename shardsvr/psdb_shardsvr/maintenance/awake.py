"""Time in which this server was awake.

A machine that sleeps for a night wakes up with another wall time, and no time has passed for its
processes, nor for clients on it. What clients are allowed a while for counts that while awake.
"""

from __future__ import annotations

from typing import Final

from psdb_world.ports import Clock

_JUMP_SECONDS: Final = 60.0
"""A wall clock that is ahead of the time that has passed by more was asleep, or has been set."""


class Awake:
    """Compares the wall clock with the time that passes, from look to look.

    Args:
        clock: The machine's.
        seconds: How long everybody is allowed.

    """

    def __init__(self, clock: Clock, seconds: float) -> None:
        self._clock = clock
        self._seconds = seconds
        self._wall_ms, self._monotonic = clock.now_ms(), clock.monotonic()
        self._woken: float | None = None

    def horizon_ms(self) -> int | None:
        """Return the wall time before which `seconds` are over; None while that is not known."""
        wall_ms, monotonic = self._clock.now_ms(), self._clock.monotonic()
        passed = monotonic - self._monotonic
        if (wall_ms - self._wall_ms) / 1000 - passed > _JUMP_SECONDS:
            self._woken = monotonic
        self._wall_ms, self._monotonic = wall_ms, monotonic
        if self._woken is not None and monotonic - self._woken < self._seconds:
            return None
        return wall_ms - int(self._seconds * 1000)
