"""The hybrid logical clock behind `$clusterTime` and `operationTime`.

Its times are BSON timestamps: seconds of the wall clock, or of the latest time heard of where that
is ahead, and an increment that orders what happens within one second.
"""

from __future__ import annotations

from typing import Final

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_world.ports import Clock

AHEAD_SECONDS_MAX: Final = 365 * 24 * 60 * 60
"""A time that is further ahead of the wall clock than this (`maxAcceptableLogicalClockDriftSecs`)
is refused: one wrong clock must not wear out the times of the whole cluster."""
_INCREMENT_MAX: Final = (1 << 31) - 1
_SECONDS_MAX: Final = (1 << 31) - 1
_INCREMENT_MASK: Final = (1 << 32) - 1


def number_of(time: Timestamp) -> int:
    """Return a time as one number, which orders as the times do."""
    return int(time.time << 32 | time.inc)


def time_of(number: int) -> Timestamp:
    """Return the time that a number stands for."""
    return Timestamp(number >> 32, number & _INCREMENT_MASK)


class HybridClock:
    """A clock whose times strictly increase and never fall behind a time it has seen.

    Args:
        clock: Tells the wall time.

    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.number = 0  # seconds and increment as one number: they compare, and cost little
        self._now: Timestamp | None = Timestamp(0, 0)

    @property
    def now(self) -> Timestamp:
        """The latest time given out or observed; `Timestamp(0, 0)` before the first."""
        if self._now is None:
            self._now = time_of(self.number)
        return self._now

    def tick(self) -> Timestamp:
        """Advance and return a time greater than all that were given out or observed."""
        self.advance(self.next())
        return self.now

    def next(self, wall_ms: int = 0) -> int:
        """Return, as a number, the time that a tick would give; nothing changes.

        Args:
            wall_ms: The wall time, where the caller has read it.

        Raises:
            MongoError: ClusterTimeFailsRateLimiter (205) when the last representable time is used.

        """
        number, second = self.number, (wall_ms or self._clock.now_ms()) // 1000 << 32
        if second > number:
            return second + 1
        if number & _INCREMENT_MASK < _INCREMENT_MAX:
            return number + 1
        if number >> 32 < _SECONDS_MAX:
            return (number >> 32) + 1 << 32 | 1
        raise MongoError(
            Code.CLUSTER_TIME_FAILS_RATE_LIMITER,
            "cluster time cannot be advanced beyond its maximum",
        )

    def advance(self, number: int) -> None:
        """Give out the time that `next` told; later ones may have been given out since."""
        if number > self.number:
            self.number, self._now = number, None

    def observe(self, remote: Timestamp) -> None:
        """Take note of another node's time, so that the next tick is greater.

        Raises:
            MongoError: ClusterTimeFailsRateLimiter (205) when `remote` is more than
                `AHEAD_SECONDS_MAX` ahead of the wall clock; nothing changes then.

        """
        self.observe_number(number_of(remote))

    def observe_number(self, remote: int) -> None:
        """Take note of another node's time, given as its eight bytes are: as `observe`."""
        if remote <= self.number:
            return
        wall = self._clock.now_ms() // 1000
        if remote >> 32 > wall + AHEAD_SECONDS_MAX:
            raise MongoError(
                Code.CLUSTER_TIME_FAILS_RATE_LIMITER,
                f"New cluster time, {remote >> 32}, is too far from this node's wall clock time,"
                f" {wall}.",
            )
        if remote & _INCREMENT_MASK > _INCREMENT_MAX:
            raise MongoError(Code.BAD_VALUE, "cluster time cannot be advanced beyond its maximum")
        self.number, self._now = remote, None

    def restore(self, own: Timestamp) -> None:
        """Take note of a time of the node's own log, however far ahead of the wall clock it is."""
        number = number_of(own)
        if number > self.number:
            self.number, self._now = number, own
