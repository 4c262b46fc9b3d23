"""Multi-version concurrency control (MVCC): record versions serve both read views and undo.

Every effect is applied to memory immediately. The uncommitted entries form the tail, which a
step-down undoes in reverse order. A version superseded by an update or delete is kept until its
entry is committed, no view reads at an earlier time, and it has left the history window.

Writers never wait for readers. While a view holds versions back, those that no view can read are
pruned. If the others exceed `pinned_bytes`, the oldest ones are discarded regardless, and the views
that needed them expire.

Versions and views are identified by cluster time, so a timestamp means the same moment on every
shard. The tail, the superseded versions and `PastEntries` are kept in log order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from math import inf
from typing import Final

from bson.timestamp import Timestamp
from msgspec import Struct, field

from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import PAUSE_STEPS, in_background, uninterrupted
from psdb_store.indexes.btree import BTree
from psdb_store.indexes.index import Index
from psdb_store.log.segments import Position
from psdb_store.records.collection import Collection
from psdb_store.records.past_entries import PastEntries, version_keys
from psdb_store.records.pruning import VERSION_OVERHEAD_BYTES, Pruning, Superseded
from psdb_store.records.read_view import ReadView, snapshot_too_old
from psdb_store.records.record import DOCUMENT_CACHE, Record
from psdb_store.records.sessions import SessionRecord, SessionTable
from psdb_world.hybrid_clock import int_to_timestamp, timestamp_to_int

type Applied = tuple[Collection, Record | None, Record | None]
"""An applied effect: (collection, new version or None if deleted, old version or None if new)."""
COLLECT_VERSIONS: Final = 2048
"""The most superseded versions that one call of `MvccStore.collect` discards."""
PRUNED_BYTES_MIN: Final = 16 * 1024 * 1024
_GROWTH_DIVISOR: Final = 8
"""The next pruning pass waits for this much growth, so that its cost is amortized over writes."""


class ReversibleEffects(list[Applied]):
    """The effects of a large change set, which can be undone without computing any key again.

    Attributes:
        id_keys: The `_id` key of each insert and delete, and b"" for each update.
        index_lists: Each collection with its secondary indexes at the time.
        entries: Each index with the entries that were removed from it and added to it.
    """

    def __init__(self) -> None:
        self.id_keys: list[bytes] = []
        self.index_lists: list[tuple[Collection, list[Index]]] = []
        self.entries: list[tuple[Index, BTree, BTree]] = []

    def try_undo(self) -> bool:
        """Undo the effects. Return False, changing nothing, if they or the indexes have changed."""
        if len(self) != len(self.id_keys) or any(
            c.building or c.secondary is not known for c, known in self.index_lists
        ):
            return False
        for (c, new, old), id_key in zip(reversed(self), reversed(self.id_keys), strict=True):
            _undo_record(c, new, old, id_key)
        for index, removed, added in self.entries:
            index.change(added, removed)
        return True


class TailEntry(Struct):
    """The undo and commit information of an applied entry that is not committed yet.

    Attributes:
        index: Its log index.
        before: The log position before it.
        line: Its line, kept because another leader may commit it after a step-down.
        wall: The leader's wall time in milliseconds.
        at: Its cluster time as an integer. No version that it created has a later timestamp.
        applied: Its effects, in order.
        session: The session id, and that session's record before the entry.
        on_commit: Applies an entry whose effects are deferred until the commit. It sets `applied`
            if it modifies records.
        on_undo: Called instead of `on_commit` if the entry is undone.
        changes_catalog: Whether it changes collections or indexes.
        held_bytes: Memory that its line does not show: superseded versions, retry images and
            unsealed effects.
    """

    index: int
    before: Position
    line: bytes
    wall: int
    at: int
    applied: list[Applied] = field(default_factory=list)
    session: tuple[SessionId, SessionRecord | None] | None = None
    on_commit: Callable[[], None] | None = None
    on_undo: Callable[[], None] | None = None
    changes_catalog: bool = False
    held_bytes: int = 0


class MvccStore:
    """Tracks the uncommitted tail, the open read views and the superseded versions still needed.

    Attributes:
        tail: The uncommitted entries, oldest first.
        tail_bytes: Total size of their lines, and their `held_bytes`.
        horizon: Versions superseded at or before this time may have been discarded.
        history_ms: How long committed history is retained for reads at a past time; 0 disables it.
        history_bytes: The size limit of that history.
        held_ms: History younger than this is retained beyond that size, because transactions that
            began on other shards may still read it.
        pinned_bytes: The limit that also applies to such history, and to what open views need.
        expired_views: The number of views that have expired at that limit.
        past: The index entries of old versions.
        superseded_at: When a retained version was last superseded, by `id` of its collection.
        discarded: The number of superseded versions that `collect` has removed so far.
        commit_index: Index of the last committed entry.
        committed_at, committed_wall, committed_line: The cluster time, wall time and line of that
            entry.
    """

    def __init__(
        self,
        sessions: SessionTable,
        history_ms: int = 0,
        history_bytes: int = 0,
        pinned_bytes: float = inf,
    ) -> None:
        self.pinned_bytes = pinned_bytes
        self.expired_views = 0
        self.history_ms = history_ms
        self.history_bytes = history_bytes
        self.held_ms = 0
        self._sessions = sessions
        self.tail: deque[TailEntry] = deque()
        self.tail_bytes = 0
        self.committed_at = 0
        self.committed_wall = 0
        self.committed_line = b""
        self.horizon = 0
        self._views: dict[int, ReadView] = {}
        self._superseded: deque[Superseded] = deque()
        self.superseded_at: dict[int, int] = {}
        self._kept_bytes = 0
        self.discarded = 0
        self._is_deferred = self._is_over_limit = False
        self._pruning: Iterator[bool] | None = None
        self._pruned_at = 0  # only the times of open views can be read before this one
        self._pruned_bytes = 0  # the least `_kept_bytes` since the last pass
        self.commit_index = 0
        self.past = PastEntries(self)

    def begin(self, index: int, time: Timestamp, wall_ms: int) -> None:
        """Initialize from a checkpoint, which has no earlier history."""
        self.commit_index = index
        self.committed_wall = wall_ms
        self.committed_at = self.horizon = timestamp_to_int(time)

    @property
    def committed_time(self) -> Timestamp:
        """`committed_at` as a timestamp."""
        return int_to_timestamp(self.committed_at)

    def push(self, entry: TailEntry) -> None:
        """Add a newly applied entry to the tail."""
        self.tail.append(entry)
        self.tail_bytes += len(entry.line)

    def tail_of(self, c: Collection) -> Iterator[Applied]:
        """Yield the uncommitted effects on a collection, oldest first."""
        for entry in self.tail:
            for applied in entry.applied:
                if applied[0] is c:
                    yield applied

    def committed(self, index: int) -> None:
        """Commit the entries up to `index`: run deferred effects and drop undo information."""
        tail = self.tail
        self.commit_index = index
        while tail and tail[0].index <= index:
            entry = tail.popleft()
            self.committed_at, self.committed_wall = entry.at, entry.wall
            self.committed_line = entry.line
            self.tail_bytes -= len(entry.line) + entry.held_bytes
            if entry.on_commit is not None:
                uninterrupted(entry.on_commit)
            self._supersede(entry.index, entry.applied)
        if self.history_ms or (self._views and self._needs_pruning()):
            self.collect()
        elif not self._views:
            self.horizon = self.committed_at

    def _supersede(self, index: int, applied: list[Applied]) -> None:
        """Retain or discard the versions that the last committed entry superseded."""
        if not (self._views or self.history_ms):
            purge_superseded(applied)
            return
        at, wall = self.committed_at, self.committed_wall
        for c, new, old in applied:
            if old is not None:
                self._superseded.append((index, at, wall, c, new, old))
                self.superseded_at[id(c)] = at
                self._kept_bytes += len(old.raw) + VERSION_OVERHEAD_BYTES

    def open_view(self, at: int) -> ReadView:
        """Open a read view. Raises SnapshotTooOld (239) if its versions may be gone."""
        if at < self.horizon or (at < self._pruned_at and at not in self._view_times()):
            raise snapshot_too_old(at)
        view = ReadView(self, at)
        self._views[id(view)] = view
        return view

    def close_view(self, view: ReadView) -> None:
        """Unregister a view and discard the versions that only it needed."""
        self._views.pop(id(view), None)
        self.collect()

    @property
    def superseded(self) -> deque[Superseded]:
        """The retained versions that committed entries superseded, oldest first."""
        return self._superseded

    @property
    def view_count(self) -> int:
        return len(self._views)

    def oldest_viewed(self) -> int:
        """Return the time of the oldest open view, or of the last commit if that is earlier."""
        return min([self.committed_at, *(view.at for view in self._views.values())])

    def oldest_readable(self, now_ms: int = 0) -> int:
        """Return the earliest cluster time that an open view or the history window covers."""
        window_start = (max(self.committed_wall, now_ms) - self.history_ms) // 1000 << 32
        oldest = min(self.committed_at, window_start) if self.history_ms else self.committed_at
        return min([oldest, *(view.at for view in self._views.values())])

    def oldest_needed(self) -> int:
        """Like `oldest_readable`, if the history window shrinks as far as it may."""
        held = (self.committed_wall - min(self.held_ms, self.history_ms)) // 1000 << 32
        oldest = min(self.committed_at, held) if self.history_ms else self.committed_at
        return min([oldest, *(view.at for view in self._views.values())])

    @property
    def kept_bytes(self) -> int:
        """The memory of the superseded versions."""
        return self._kept_bytes

    def collect(self, now_ms: int = 0) -> None:
        """Discard the superseded versions that no view needs and that left the history window.

        The window shrinks to `held_ms` when it exceeds `history_bytes`, and further when it exceeds
        `pinned_bytes`. It ends at the last commit, or at `now_ms` if that is later, so history also
        expires on an idle server.
        A large backlog is discarded in slices, between which other requests run.
        """
        if self._pruning is not None:
            return  # the pass ends with another call
        limit = self.oldest_viewed()
        latest_ms = max(self.committed_wall, now_ms)
        superseded, end = self._superseded, self.discarded + COLLECT_VERSIONS
        while superseded and superseded[0][1] <= limit:
            _, at, wall, c, new, old = superseded[0]
            if self.history_ms and self._is_in_window(latest_ms - wall, self._kept_bytes):
                self._is_over_limit = False
                return
            if self.discarded == end:
                self._collect_later(now_ms)
                return
            superseded.popleft()
            self._kept_bytes -= len(old.raw) + VERSION_OVERHEAD_BYTES
            self.past.dropped(self.discarded)
            self.discarded += 1
            if c is not None:
                _purge(c, new, old)
            self.horizon = max(self.horizon, at)
        if self._is_over_limit:
            self._collect_later(now_ms)
        elif self._needs_pruning():
            self._pruning = self._prune(latest_ms)
            in_background(partial(next, self._pruning, False))
        if not superseded:
            self.past.clear()
            self.superseded_at.clear()
        if not self.history_ms:
            self.horizon = max(self.horizon, limit)

    def _is_in_window(self, age_ms: int, kept_bytes: float) -> bool:
        """Return whether a version is retained for the views that may be opened at a past time."""
        return (
            max(0, age_ms) < self.history_ms
            # After a clock is set back, a negative age must not suspend the size limit.
            and (abs(age_ms) < self.held_ms or kept_bytes <= self.history_bytes)
            and kept_bytes <= self.pinned_bytes
        )

    def _view_times(self) -> list[int]:
        return sorted(view.at for view in self._views.values())

    def _needs_pruning(self) -> bool:
        least = self._pruned_bytes = min(self._pruned_bytes, self._kept_bytes)
        growth = self._kept_bytes - least
        if growth * _GROWTH_DIVISOR <= least:
            return False
        return growth > PRUNED_BYTES_MIN or self._kept_bytes > self.pinned_bytes

    def _prune(self, latest_ms: int) -> Iterator[bool]:
        """Prune the versions that have left the history window, and yield after each slice."""
        pruning, size, times = Pruning(), self._kept_bytes, self._view_times()
        rows, steps = list(self._superseded), 0
        try:
            for row in rows:
                _, at, wall, *_ = row
                if self._is_in_window(latest_ms - wall, size - pruning.freed_bytes):
                    break
                self._pruned_at = max(self._pruned_at, at)
                steps += pruning.visit(row, times)
                # The pass must stay ahead of the writers, or the versions would grow without limit.
                if steps >= PAUSE_STEPS and pruning.count > 2 * (len(self._superseded) - len(rows)):
                    yield True
                    times, steps = self._view_times(), 0
        finally:
            if pruning.freed_bytes:
                later = list(islice(self._superseded, pruning.count, None))
                self._superseded.clear()
                self._superseded += pruning.kept + later
                self._kept_bytes -= pruning.freed_bytes
                self.past.clear()
            self._pruning, self._pruned_bytes = None, size - pruning.freed_bytes
        self._is_over_limit = self._pruned_bytes > self.pinned_bytes
        self._collect_later(latest_ms)

    def _collect_later(self, now_ms: int) -> None:
        def resume() -> None:
            self._is_deferred = False
            self._is_over_limit = self._is_over_limit and self._kept_bytes > self.pinned_bytes
            if self._is_over_limit:
                self._expire_views()
            self.collect(now_ms)

        if not self._is_deferred:
            self._is_deferred = True
            in_background(resume, is_awaited=True)  # the limit on memory depends on it

    def _expire_views(self) -> None:
        """Expire the oldest views while they prevent a return to `pinned_bytes`.

        This runs in its own iteration of the event loop, because it aborts transactions, of which
        one may be making the commit that exceeds the limit.
        """
        for view in sorted(self._views.values(), key=lambda view: view.at):
            if self._kept_bytes <= self.pinned_bytes or view.at >= self._superseded[0][1]:
                return
            self.expired_views += 1
            view.expire()

    def release(self, dropped: Collection) -> None:
        """Detach the superseded versions from a dropped collection that no view can open.

        A single one would keep all its records and indexes in memory. The versions keep their
        places, by which `PastEntries` identifies the others.
        """
        deque(self._pruning or (), maxlen=0)  # a pass has a copy of the rows
        superseded, latest = self._superseded, self.superseded_at.get(id(dropped), 0)
        if superseded and latest >= superseded[0][1]:
            rows = [
                (*row[:3], None, None, row[5]) if row[3] is dropped else row for row in superseded
            ]
            superseded.clear()
            superseded.extend(rows)
        self.past.forget(dropped)

    def undo_to(self, index: int) -> list[TailEntry]:
        """Undo the entries after `index` in reverse order; return them, oldest first."""
        undone: list[TailEntry] = []
        while self.tail and self.tail[-1].index > index:
            entry = self.tail.pop()
            self.tail_bytes -= len(entry.line) + entry.held_bytes
            undone.append(entry)
            undo_effects(entry.applied)
            if entry.session is not None:
                self._sessions.put(*entry.session)
            if entry.on_undo is not None:
                entry.on_undo()
        undone.reverse()
        return undone


def purge_superseded(applied: list[Applied]) -> None:
    """Discard the versions that these effects superseded. No reader may need them."""
    for c, new, old in applied:
        if old is not None:
            _purge(c, new, old)


def _purge(c: Collection, new: Record | None, old: Record) -> None:
    if new is None:
        c.purge_tombstone(old.rid)
    else:
        new.prev = None
        if type(old.doc) is dict:  # or else old versions would fill the cache
            DOCUMENT_CACHE.discard(old)


def undo_effects(applied: list[Applied]) -> None:
    """Undo effects on records and indexes, in reverse order."""
    if type(applied) is ReversibleEffects and applied.try_undo():
        return
    for c, new, old in reversed(applied):
        _undo_record(c, new, old)
        for index in c.secondary:
            if new is not None:
                index.discard(version_keys(index, new), new.rid)
            if old is not None:
                index.add(version_keys(index, old), old.rid)


def _undo_record(
    c: Collection, new: Record | None, old: Record | None, id_key: bytes = b""
) -> None:
    c.note_resized()
    if new is None:
        assert old is not None
        c.undo_delete(old, id_key or c.id_key_of(old))
    elif old is None:
        c.undo_put(new, id_key or c.id_key_of(new))
    else:
        c.replace(old, new)
