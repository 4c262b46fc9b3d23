"""The leader's replication progress and flow control for each peer."""

from __future__ import annotations

import enum
from collections import deque

from msgspec import Struct, field


class Flow(enum.Enum):
    """The replication state of a peer.

    PROBE: the match point is unknown, so one message is sent at a time.
    REPLICATE: messages are pipelined, up to a window of unacknowledged ones.
    SNAPSHOT: no entries are sent until the peer has a snapshot.
    """

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class PeerProgress(Struct):
    """The leader's view of one peer.

    Attributes:
        match: The peer's durable log matches the leader's up to this index.
        next: Index of the next entry to send.
        applied: The peer's applied index.
        waiting: In PROBE, whether a message is in flight.
        snapshot_index: In SNAPSHOT, the index before the leader's log when that state began.
        had_snapshot: Whether it has been in SNAPSHOT. If that failed, the log is tried next.
        window: The `(last index, bytes)` of each message in flight.
        window_bytes: Their total size.
        commit_sent: The highest commit index sent.
        round: The highest heartbeat round acknowledged.
        silent_ticks: Ticks since the peer's last message.
        doubted: A former `match` that the peer has since denied, while a probe verifies it.
        gone: Whether its process appears to be down. Cleared by its next message.
    """

    next: int
    match: int = 0
    applied: int = 0
    flow: Flow = Flow.PROBE
    waiting: bool = False
    snapshot_index: int = 0
    had_snapshot: bool = False
    window: deque[tuple[int, int]] = field(default_factory=deque)
    window_bytes: int = 0
    commit_sent: int = 0
    round: int = 0
    silent_ticks: int = 0
    doubted: int = 0
    gone: bool = False

    def mark_active(self) -> None:
        """Record a message from the peer."""
        self.silent_ticks = 0
        self.gone = False

    def probe(self, next_: int | None = None) -> None:
        """Switch to PROBE, starting at `next_` but never at or before `match`."""
        self.next = max(self.match + 1, next_ or 0)
        self._begin(Flow.PROBE)

    def doubt(self) -> None:
        """Forget the peer's acknowledgments, which is always safe, and probe at the last one."""
        self.doubted = self.match
        self.match = self.applied = self.commit_sent = 0
        self.probe(self.doubted + 1)

    def replicate(self) -> None:
        """Switch to REPLICATE."""
        self.next = max(self.next, self.match + 1)
        self._begin(Flow.REPLICATE)

    def want_snapshot(self, index: int) -> None:
        """Switch to SNAPSHOT until the peer has a snapshot at or after `index`."""
        self._begin(Flow.SNAPSHOT)
        self.snapshot_index, self.had_snapshot = max(index, 1), True

    def _begin(self, flow: Flow) -> None:
        self.flow = flow
        self.waiting = False
        self.window.clear()
        self.window_bytes = 0

    def is_full(self, messages: int, size_bytes: int) -> bool:
        """Return whether flow control blocks further messages."""
        if self.flow is Flow.PROBE:
            return self.waiting
        if self.flow is Flow.SNAPSHOT:
            return True
        return len(self.window) >= messages or self.window_bytes >= size_bytes

    def sent(self, last: int, size_bytes: int) -> None:
        """Record that the entries up to `last` were sent."""
        if self.flow is Flow.PROBE:
            self.waiting = True
        else:
            assert self.flow is Flow.REPLICATE
            self.next = last + 1
            self.window.append((last, size_bytes))
            self.window_bytes += size_bytes

    def acknowledge(self, match: int) -> bool:
        """Process an acknowledgment; return whether it advanced `match`."""
        while self.window and self.window[0][0] <= match:
            self.window_bytes -= self.window.popleft()[1]
        if match <= self.match:
            return False
        self.match, self.doubted = match, 0
        self.next = max(self.next, match + 1)
        return True
