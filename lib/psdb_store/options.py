"""The storage engine's settings and their defaults."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec import Struct, field

from psdb_base.limits import YIELD_DOCUMENTS

_SEGMENT_BYTES_MIN: Final = 1024 * 1024
_BACKLOG_BYTES_MIN: Final = 8 * 1024 * 1024
_ADMISSION_BYTES_MIN: Final = 32 * 1024 * 1024


class StoreOptions(Struct, frozen=True):
    """The settings of one engine.

    Attributes:
        alone: The member is the only voter: it elects itself in `open`, and durable entries are
            committed. Otherwise the Raft driver advances the commit index.
        leaves_set: Discard the replica set configuration at startup, as a restore does.
        oplog_end: If a tool reads a stopped member, the index of that member's last entry. The
            oplog omits the later ones, which exist only in the tool's memory.
        background: Run checkpoints automatically. If off, only `checkpoint()` runs one.
        segment_bytes: A log segment is rotated once it exceeds this size. Startup verifies the
            whole last segment, even the part that is checkpointed.
        oplog_bytes: Log retained for oplog readers. Checkpoints remove older segments.
        oplog_retention_ms: Log younger than this is retained regardless of size.
        replay_bytes: A new member replays up to this much checkpointed log. Beyond that, it
            receives a snapshot.
        checkpoint_log_bytes: Log growth that triggers a checkpoint.
        checkpoint_seconds: Interval between checkpoints, if anything was written.
        idle_seconds: Idle time after which the durable index is recorded in the log.
        pad_after_writes: Writes without an idle period after which the log is preallocated.
        pad_bytes: Bytes preallocated at a time.
        slice_documents: Documents that a long operation handles between yields to the event loop.
            Only tests depart from the common budget.
        compact_garbage_bytes: Minimum garbage in a data file before it is compacted.
        uncommitted_bytes: A limit on both bounds of the backlog, whatever the size of the cache.
        queue_bytes: Unapplied entries beyond this size are kept only in the journal.
        recent_bytes: Size of the in-memory cache of the latest log lines.
        session_bytes: A session's results leave memory if its checkpointed line is longer.
        block_bytes: Block size for reading files.
        cache_bytes: The memory budget; see `psdb_base.memory_budget`.
        eager_documents, eager_bytes: Startup loads a collection up to these sizes in full. A larger
            one is paged.
        unpaged_ratio: While the cache has room, a collection that has not been paged may exceed
            those sizes this many times, until the next shutdown.
        verification_seconds: The pause between two passes of the background verification.
        verification_bytes_per_second: The rate at which a pass reads the data files.
        history_ms: How long superseded versions are retained for reads at a past time.
        history_bytes: Superseded versions are discarded earlier once they exceed this size.
        gc_freeze: Exempt the loaded objects from garbage collection. Affects the whole process.
        on_loading: Called during startup with (documents loaded, total) instead of logging
            progress.
    """

    alone: bool = True
    leaves_set: bool = False
    oplog_end: int | None = None
    background: bool = True
    segment_bytes: int = 16 * 1024 * 1024
    oplog_bytes: int = 990 * 1024 * 1024
    oplog_retention_ms: int = 0
    replay_bytes: int = 32 * 1024 * 1024
    checkpoint_log_bytes: int = 64 * 1024 * 1024
    checkpoint_seconds: float = 60.0
    idle_seconds: float = 0.1
    pad_after_writes: int = 3
    pad_bytes: int = 64 * 1024
    slice_documents: int = field(default_factory=lambda: YIELD_DOCUMENTS)
    compact_garbage_bytes: int = 1024 * 1024
    uncommitted_bytes: int = 256 * 1024 * 1024
    queue_bytes: int = 16 * 1024 * 1024
    recent_bytes: int = 4 * 1024 * 1024
    session_bytes: int = 384
    block_bytes: int = 1024 * 1024
    cache_bytes: int = 256 * 1024 * 1024
    eager_documents: int = 10_000
    eager_bytes: int = 8 * 1024 * 1024
    unpaged_ratio: float = 25
    verification_seconds: float = 24 * 3600.0
    verification_bytes_per_second: int = 1024 * 1024
    history_ms: int = 0
    history_bytes: int = 64 * 1024 * 1024
    pinned_bytes_min: int = 128 * 1024 * 1024
    gc_freeze: bool = False
    on_loading: Callable[[int, int], None] | None = None

    @property
    def admission_bytes(self) -> int:
        """The budget for running requests; see `psdb_wire.admission`."""
        return max(self.cache_bytes // 2, _ADMISSION_BYTES_MIN)

    @property
    def backlog_bytes(self) -> int:
        """The size beyond which uncommitted entries make writes wait.

        Every write is committed only after those before it, so a long backlog delays all clients.
        """
        return min(max(self.admission_bytes // 16, _BACKLOG_BYTES_MIN), self.uncommitted_bytes)

    @property
    def stalled_backlog_bytes(self) -> int:
        """Replaces `backlog_bytes` while nothing commits, so that writes reach their `wtimeout`."""
        return min(self.admission_bytes // 4, self.uncommitted_bytes)

    @property
    def pinned_bytes(self) -> int:
        """The size of superseded versions beyond which the oldest snapshots expire."""
        return max(self.cache_bytes * 3 // 4, self.pinned_bytes_min)

    @property
    def segment_limit_bytes(self) -> int:
        """The effective segment size. It shrinks with the oplog, which is trimmed by segment."""
        return min(self.segment_bytes, max(self.oplog_bytes // 8, _SEGMENT_BYTES_MIN))
