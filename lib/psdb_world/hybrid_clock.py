"""The hybrid logical clock behind `$clusterTime` and `operationTime`.

Its times are BSON timestamps. The seconds come from the wall clock, or from the latest observed
time if that is ahead, and the increment orders the events within one second.

Every server adopts the latest time that it sees, and the time never goes back. Only a primary that
writes may therefore take it from a wall clock (`tick` and `next`). Otherwise, starting one router
with a wrong date would move the whole cluster's time.
"""

from __future__ import annotations

from typing import Final

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_world.ports import Clock

AHEAD_SECONDS_MAX: Final = 365 * 24 * 60 * 60
"""The default of `maxAcceptableLogicalClockDriftSecs`. Times further ahead are rejected.

Otherwise a single wrong clock could exhaust the timestamp range of the whole cluster.
"""
_INCREMENT_MAX: Final = (1 << 31) - 1
_SECONDS_MAX: Final = (1 << 31) - 1
_INCREMENT_MASK: Final = (1 << 32) - 1


def timestamp_to_int(time: Timestamp) -> int:
    """Encode a timestamp as an integer with the same sort order."""
    return int(time.time << 32 | time.inc)


def int_to_timestamp(number: int) -> Timestamp:
    """The inverse of `timestamp_to_int`."""
    return Timestamp(number >> 32, number & _INCREMENT_MASK)


class HybridClock:
    """A strictly increasing clock that never falls behind a time it has observed.

    Args:
        clock: The source of wall time.
    """

    def __init__(self, clock: Clock, ahead_seconds_max: int = AHEAD_SECONDS_MAX) -> None:
        self._clock = clock
        self._ahead_seconds_max = ahead_seconds_max
        self.number = 0  # the current time as an integer, which is cheap to compare
        self._now: Timestamp | None = Timestamp(0, 0)

    @property
    def now(self) -> Timestamp:
        """The latest time issued or observed; initially `Timestamp(0, 0)`."""
        if self._now is None:
            self._now = int_to_timestamp(self.number)
        return self._now

    def monotonic(self) -> float:
        """Return the time for durations. Cluster time stands still after a clock is set back."""
        return self._clock.monotonic()

    def tick(self) -> Timestamp:
        """Issue a time greater than all times issued or observed so far."""
        self.advance(self.next())
        return self.now

    def next(self, wall_ms: int = 0) -> int:
        """Return the time that `tick` would issue, as an integer, without advancing the clock.

        Args:
            wall_ms: The wall time, if the caller has already read it.

        Raises:
            MongoError: ClusterTimeFailsRateLimiter (205) if the timestamp range is exhausted.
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
        """Issue a time returned by `next`. Does nothing if the clock is already past it."""
        if number > self.number:
            self.number, self._now = number, None

    def observe(self, remote: Timestamp) -> None:
        """Advance to another node's time, so that the next tick is greater.

        Raises:
            MongoError: ClusterTimeFailsRateLimiter (205) if `remote` is more than
                `ahead_seconds_max` ahead of the wall clock. The clock is then unchanged.
        """
        self.observe_number(timestamp_to_int(remote))

    def observe_number(self, remote: int) -> None:
        """Like `observe`, for a time given as an integer."""
        if remote > self.number:
            self.check(remote)
            self.number, self._now = remote, None

    def check(self, remote: int) -> None:
        """Raise the error of `observe`, if any, without advancing the clock."""
        if remote <= self.number:
            return
        wall = self._clock.now_ms() // 1000
        if remote >> 32 > wall + self._ahead_seconds_max:
            raise MongoError(
                Code.CLUSTER_TIME_FAILS_RATE_LIMITER,
                f"New cluster time, {remote >> 32}, is too far from this node's wall clock time,"
                f" {wall}.",
            )
        if remote & _INCREMENT_MASK > _INCREMENT_MAX:
            raise MongoError(Code.BAD_VALUE, "cluster time cannot be advanced beyond its maximum")

    def restore(self, own: Timestamp) -> None:
        """Advance to a time from this node's own log, without the drift check."""
        number = timestamp_to_int(own)
        if number > self.number:
            self.number, self._now = number, own


class ValueClock(HybridClock):
    """Issues timestamps for documents. They follow the cluster time, and do not advance it."""

    def __init__(self, clock: Clock, cluster: HybridClock) -> None:
        super().__init__(clock)
        self._cluster = cluster

    def tick(self) -> Timestamp:
        self.advance(self._cluster.number)
        return super().tick()
