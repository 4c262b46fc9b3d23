"""The replicated state machine: log entries are applied, then either committed or undone.

Invariant: `versions.commit_index` <= `applier.applied` <= the end of the log. Applied entries can
be undone until they are committed. Committed entries cannot, and their waiters have been woken.

These steps can run in the task of any operation, or in a callback that has inherited its context.
They must not fail with that operation, so they are `uninterrupted`.
"""

from __future__ import annotations

from collections.abc import Callable

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import uninterrupted, yield_point
from psdb_store.log.applier import Applier
from psdb_store.log.commit_waiters import CommitWaiters
from psdb_store.log.entry import membership_in
from psdb_store.log.hard_state import DELAY
from psdb_store.log.segments import Position, entry_commit, is_catalog, is_membership
from psdb_store.options import StoreOptions
from psdb_store.records.catalog import Catalog
from psdb_store.records.catalog_history import CatalogHistory
from psdb_store.records.mvcc import MvccStore, TailEntry
from psdb_store.records.sessions import SessionTable
from psdb_store.transactions.prepared import PreparedTransactions
from psdb_world.hybrid_clock import HybridClock, int_to_timestamp, timestamp_to_int


class StateMachine:
    """The records, catalog and sessions built from the log.

    Attributes:
        sessions: Retryable-write records by session id.
        catalog: All collections.
        versions: The MVCC store, which also holds the commit index.
        prepared: The prepared transactions that await a decision.
        applier: Queues and applies entries from another member or from before a restart.
        waiters: The tasks waiting for a commit.
        memberships: The (log index, document) of each replica set configuration in the log, oldest
            first. The first is the one in effect at the commit index.
        catalog_index: Index of the last applied catalog entry.
        opened_at: The index of the checkpoint from which this state was loaded.
        last_at: Cluster time of the last applied entry, as an integer.
        last_wall: Its wall time in milliseconds.
        undone: Number of entries undone since startup.
        on_applied: Called with the size of each entry that `applier` has applied.
    """

    def __init__(
        self, clock: HybridClock, options: StoreOptions, position: Position, time: Timestamp
    ) -> None:
        """Initialize at a checkpoint's log position and cluster time."""
        self._clock = clock
        self.sessions = SessionTable()
        self.versions = MvccStore(
            self.sessions, options.history_ms, options.history_bytes, options.pinned_bytes
        )
        self.catalog = Catalog(self.sessions, CatalogHistory(self.versions))
        self.prepared = PreparedTransactions(self.catalog, self.sessions, clock.monotonic)
        self.applier = Applier(self.catalog, self.sessions, self.prepared, position)
        self.waiters = CommitWaiters()
        self.memberships: list[tuple[int, Document]] = []
        self.catalog_index = 0
        self.opened_at = position.index
        self.last_at = 0
        self.last_wall = time.time * 1000
        self.undone = 0
        self.on_applied: Callable[[int], None] = lambda _: None
        self._note_time(time)
        self.versions.begin(position.index, self.last_time, self.last_wall)

    @property
    def last_time(self) -> Timestamp:
        """`last_at` as a timestamp."""
        return int_to_timestamp(self.last_at)

    def note_membership(self, line: bytes) -> None:
        """Record the configuration of a new log entry, if it has one."""
        if is_membership(line):
            self.memberships.append(membership_in(line))

    def delay_of(self, member_id: str, marks: Document) -> tuple[int, int]:
        """Return a member's `secondaryDelaySecs`, and the index after which entries wait for it.

        The entries before the configuration that delayed it are its initial sync, and do not wait.
        Only a configuration that lists the member changes its delay: a forced one may lack its id
        for a while. The `marks` of `member.json` keep the delay once the log no longer shows it.
        """
        seconds = after = 0
        for index, config in reversed(self.memberships):
            ids = config.get("memberIds", {})
            rows = [
                row for row in config.get("members", ()) if ids.get(str(row["_id"])) == member_id
            ]
            if not rows:
                continue
            if not rows[0].get("secondaryDelaySecs"):
                return seconds, after
            seconds, after = seconds or int(rows[0]["secondaryDelaySecs"]), index
        return (seconds or marks[DELAY], 0) if marks.get(DELAY) else (seconds, after)

    def apply_to(self, index: int) -> None:
        """Apply the queued entries up to `index`."""
        if self.applier:
            uninterrupted(lambda: self._apply_to(index))

    def _apply_to(self, index: int) -> None:
        for entry in self.applier.apply_to(index, self.commit_to):
            self._applied(entry)
        self._note_time(self.applier.last_time)

    def commit_prerequisites(self) -> bool:
        """Commit the entries that the next one depends on. Return False if it is a catalog change.

        Such an entry has nothing to precompute while it is uncommitted.
        """
        line = self.applier.next_line
        self.commit_to(min(entry_commit(line), self.applier.applied.index))
        return not is_catalog(line)

    async def replay(self, index: int) -> None:
        """Apply and commit the entries up to `index` at startup, yielding between batches."""
        for entry in self.applier.apply_to(index, self.commit_to):
            self._applied(entry)
            await yield_point(1 + len(entry.applied))
        self.commit_to(self.applier.applied.index)
        self._note_time(self.applier.last_time)

    def _applied(self, entry: TailEntry) -> None:
        """Keep an entry's undo information until it is committed."""
        self.versions.push(entry)
        if entry.changes_catalog:
            self.catalog_index = entry.index
        self.last_wall = entry.wall
        self.on_applied(len(entry.line))

    def _note_time(self, time: Timestamp) -> None:
        if timestamp_to_int(time) > self.last_at:
            self.last_at = timestamp_to_int(time)
            self._clock.restore(time)

    def commit_to(self, index: int) -> None:
        """Commit the applied entries up to `index` and wake their waiters."""
        if index <= self.versions.commit_index:
            return
        self.versions.committed(index)
        while len(self.memberships) > 1 and self.memberships[1][0] <= index:
            del self.memberships[0]
        self.waiters.committed(index)

    def undo_to(self, index: int) -> None:
        """Undo the applied entries after `index` in memory and queue them again."""
        undone = uninterrupted(lambda: self.versions.undo_to(index))
        self.applier.rollback(undone)
        self.undone += len(undone)
        self.catalog_index = min(self.catalog_index, index)

    def drop_above(self, index: int) -> Position:
        """Undo and discard the entries after `index`; return the last position in memory."""
        self.undo_to(index)
        while self.memberships and self.memberships[-1][0] > index:
            self.memberships.pop()
        return self.applier.drop_above(index)

    def membership_at(self, index: int) -> tuple[int, Document] | None:
        """Return the configuration in effect at `index`, which is at least the commit index."""
        known = [membership for membership in self.memberships if membership[0] <= index]
        return known[-1] if known else None
