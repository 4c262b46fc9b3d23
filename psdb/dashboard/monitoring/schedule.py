"""The schedule that the monitoring threads share.

Each step has its place within the second. With independent timers, a change could wait one second
to be polled and another to be published.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

POLL_SECONDS: Final = 1.0


class Step(Enum):
    """A periodic step. Its value is its offset in the period, in seconds."""

    READ_CATALOG = 0.0
    """Also the turn of the other reads: running operations and logs."""
    POLL_SERVERS = 0.25
    """Follows those reads, which can be subtracted from the load only when they end."""
    PUBLISH = 0.5

    def delay(self, now: float) -> float:
        """Return the seconds from a monotonic time until the step is due.

        A turn that is about to begin is skipped, because a timer may have ended early for it.
        """
        margin = POLL_SECONDS / 10
        return margin + (self.value - now - margin) % POLL_SECONDS
