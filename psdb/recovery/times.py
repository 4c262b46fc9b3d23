"""Times on the command line: cluster times as `SECONDS:INCREMENT`, and ISO 8601 wall times."""

from __future__ import annotations

import argparse
import re
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

_CLUSTER_TIME: Final = re.compile(r"(\d{9,10})(?::(\d{1,9}))?")
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)


class Limit(NamedTuple):
    """The first moment that is not restored.

    Attributes:
        value: A cluster time as an integer, or a wall time in milliseconds.
    """

    value: int
    is_wall: bool

    def excludes(self, at: int, wall_ms: int) -> bool:
        """Return whether an entry with these times is at or after the limit."""
        return (wall_ms if self.is_wall else at) >= self.value

    def is_time_of(self, first: int, last: int, wall_ms: int) -> bool:
        """Return whether the limit is exactly one of the times of an entry."""
        return wall_ms == self.value if self.is_wall else first <= self.value <= last

    def __str__(self) -> str:
        return wall_text(self.value) if self.is_wall else cluster_text(self.value)


def parse_limit(text: str) -> Limit:
    """Parse the value of `--until`. A wall time without an offset is in UTC, as in the logs."""
    if found := _CLUSTER_TIME.fullmatch(text):
        return Limit(int(found[1]) << 32 | int(found[2] or 0), is_wall=False)
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise argparse.ArgumentTypeError(
            f"{text!r} is neither a cluster time from `psdb journal`, such as 1767225600:3, nor a "
            "date and time, such as 2026-01-01T09:30:00+01:00"
        ) from None
    moment = moment if moment.tzinfo else moment.replace(tzinfo=UTC)
    return Limit(-((_EPOCH - moment) // _MILLISECOND), is_wall=True)


def cluster_text(at: int) -> str:
    return f"{at >> 32}:{at & 0xFFFFFFFF}"


def wall_text(wall_ms: int) -> str:
    moment = _EPOCH + wall_ms * _MILLISECOND
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
