"""Undo and readers' views: one mechanism, the versions that records keep.

Every effect is applied to memory at once. The effects of entries that are not committed form the
tail; stepping down pops them, last first. What an update or a deletion superseded is kept until
its entry is committed, no view reads at an earlier time, and the window of history has passed;
then the older version goes.

Versions and views are numbered by cluster time, so that one moment is the same on every shard. The
tail, what was superseded and `Past` are kept in the order of the log.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, TypeAlias

from bson.timestamp import Timestamp
from msgspec import Struct, field

from psdb_base.errors import Code, MongoError
from psdb_base.session_id import SessionId
from psdb_store.log.segments import Position
from psdb_store.records.collection import Collection
from psdb_store.records.past_entries import Past, version_keys
from psdb_store.records.read_view import ReadView
from psdb_store.records.record import Record
from psdb_store.records.sessions import SessionRecord, SessionTable
from psdb_world.hybrid_clock import number_of, time_of

Applied: TypeAlias = tuple[Collection, Record | None, Record | None]
"""One effect in memory: where, the new version (None: deleted), the old one (None: inserted)."""
Superseded: TypeAlias = tuple[int, int, int, Collection, Record | None, Record]
"""Log index, cluster and wall time of a committed entry, where, the new version, the old one."""
_VERSION_OVERHEAD_BYTES: Final = 350
"""What a version that is kept takes beside its document: record, tombstone, place in the queue."""


class TailEntry(Struct):
    """What an entry did, until it is committed.

    Attributes:
        index: Its log index.
        before: Log position before it.
        line: Its line, which another leader may commit after this one stepped down.
        wall: The leader's wall clock in milliseconds.
        at: Its cluster time as a number: that of the versions it made.
        applied: Its effects in order.
        session: Session id and the record before the entry.
        on_commit: Makes it take effect where that is not at once; `applied` has it from then on.
        on_undo: Called instead when the entry is undone.
        changes_catalog: Its effect is on collections and indexes.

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


class MvccStore:
    """The uncommitted tail, the open views, and the versions superseded but still needed.

    Attributes:
        tail: Entries not committed, oldest first.
        tail_bytes: Their lines' bytes.
        horizon: Versions superseded at or before this time may be gone.
        history_ms: How long committed history is kept for views in the past; 0: not at all.
        history_bytes: How many bytes of old versions it may keep.
        held_ms: What is younger stays, however much it is: transactions that have begun on other
            shards may come for it.
        past: Index entries of old versions.
        commit_index: Everything up to it is committed.
        committed_at, committed_wall, committed_line: Cluster and wall time and line of the last
            entry committed here.

    """

    def __init__(self, sessions: SessionTable, history_ms: int = 0, history_bytes: int = 0) -> None:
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
        self._kept_bytes = 0
        self.commit_index = 0
        self.past = Past(self)

    def begin(self, index: int, time: Timestamp, wall_ms: int) -> None:
        """Begin with the state that the data files hold: of what was before it nothing is kept."""
        self.commit_index = index
        self.committed_wall = wall_ms
        self.committed_at = self.horizon = number_of(time)

    @property
    def committed_time(self) -> Timestamp:
        """`committed_at` as a timestamp."""
        return time_of(self.committed_at)

    def push(self, entry: TailEntry) -> None:
        """Take in an entry just appended."""
        self.tail.append(entry)
        self.tail_bytes += len(entry.line)

    def tail_of(self, c: Collection) -> Iterator[Applied]:
        """Give the effects on a collection that are not committed, oldest first."""
        for entry in self.tail:
            for applied in entry.applied:
                if applied[0] is c:
                    yield applied

    def committed(self, index: int) -> None:
        """Entries up to `index` are committed: catalog changes take effect, undo is forgotten."""
        tail = self.tail
        self.commit_index = index
        while tail and tail[0].index <= index:
            entry = tail.popleft()
            self.committed_at, self.committed_wall = entry.at, entry.wall
            self.committed_line = entry.line
            self.tail_bytes -= len(entry.line)
            if entry.on_commit is not None:
                entry.on_commit()
            self._supersede(entry.index, entry.applied)
        if self.history_ms:
            self.collect()
        elif not self._views:
            self.horizon = self.committed_at

    def pass_through(
        self, index: int, at: int, wall_ms: int, line: bytes, applied: list[Applied]
    ) -> None:
        """Take in an entry that was committed as it was appended; the tail is empty."""
        self.commit_index, self.committed_line = index, line
        self.committed_at, self.committed_wall = at, wall_ms
        if applied:
            self._supersede(index, applied)
        if self.history_ms:
            self.collect()
        elif not self._views:
            self.horizon = at

    def _supersede(self, index: int, applied: list[Applied]) -> None:
        """Keep the versions that the entry committed last has replaced, or let them go."""
        if not (self._views or self.history_ms):
            forget_superseded(applied)
            return
        at, wall = self.committed_at, self.committed_wall
        for c, new, old in applied:
            if old is not None:
                self._superseded.append((index, at, wall, c, new, old))
                self._kept_bytes += len(old.raw) + _VERSION_OVERHEAD_BYTES

    def open_view(self, at: int) -> ReadView:
        """Register a view at a time; 239 SnapshotTooOld when what it would see is gone."""
        if at < self.horizon:
            raise MongoError(
                Code.SNAPSHOT_TOO_OLD,
                f"Read timestamp {time_of(at)} is older than the oldest available timestamp.",
            )
        view = ReadView(self, at)
        self._views[id(view)] = view
        return view

    def close_view(self, view: ReadView) -> None:
        """Forget a view and drop the versions that only it needed."""
        self._views.pop(id(view), None)
        self.collect()

    @property
    def superseded(self) -> deque[Superseded]:
        """What committed entries superseded and is kept, oldest first."""
        return self._superseded

    @property
    def view_count(self) -> int:
        """Number of open views."""
        return len(self._views)

    @property
    def pause_seconds(self) -> float:
        """How long a write has to wait, since much more is held than there is room for."""
        room = _CROWDED * self.history_bytes
        if not self.history_ms or self._kept_bytes <= room:
            return 0.0
        return min(_PAUSE_SECONDS_MAX, self._kept_bytes / (room + 1) - 1)

    def collect(self, now_ms: int = 0) -> None:
        """Drop superseded versions that neither a view nor the window of history needs.

        The window gives way when what it keeps has grown too large, but for what is held. It ends
        at the last commit, or where nothing is written any more at `now_ms`.
        """
        limit = min([self.committed_at, *(view.at for view in self._views.values())])
        latest_ms = max(self.committed_wall, now_ms)
        young_ms, held_ms = latest_ms - self.history_ms, latest_ms - self.held_ms
        superseded = self._superseded
        while superseded and superseded[0][1] <= limit:
            index, at, wall, c, new, old = superseded[0]
            if (
                self.history_ms
                and wall > young_ms
                and (wall > held_ms or self._kept_bytes <= self.history_bytes)
            ):
                return
            superseded.popleft()
            self._kept_bytes -= len(old.raw) + _VERSION_OVERHEAD_BYTES
            self.past.dropped(index, c, new, old)
            if new is None:
                c.forget_tombstone(old.rid)
            else:
                new.prev = None
            self.horizon = max(self.horizon, at)
        if not superseded:
            self.past.clear()
        if not self.history_ms:
            self.horizon = max(self.horizon, limit)

    def undo_to(self, index: int) -> list[TailEntry]:
        """Undo the entries above `index`, last first; return them, oldest first."""
        undone: list[TailEntry] = []
        while self.tail and self.tail[-1].index > index:
            entry = self.tail.pop()
            self.tail_bytes -= len(entry.line)
            undone.append(entry)
            undo_effects(entry.applied)
            if entry.session is not None:
                self._sessions.put(*entry.session)
            if entry.on_undo is not None:
                entry.on_undo()
        undone.reverse()
        return undone


def forget_superseded(applied: list[Applied]) -> None:
    """Drop the versions that effects superseded: nobody can ask for them."""
    for c, new, old in applied:
        if new is not None:
            new.prev = None
        elif old is not None:
            c.forget_tombstone(old.rid)


def undo_effects(applied: list[Applied]) -> None:
    """Undo effects in memory, last first; indexes included."""
    for c, new, old in reversed(applied):
        if new is None:
            assert old is not None
            c.undo_take_out(old, c.id_key_of(old))
        elif old is None:
            c.undo_put(new, c.id_key_of(new))
        else:
            c.replace(old, new)
        for index in c.secondary:
            if new is not None:
                index.discard(version_keys(index, new), new.rid)
            if old is not None:
                index.add(version_keys(index, old), old.rid)


_CROWDED: Final = 4
"""What is held may be so many times what there is room for before writes are slowed down."""
_PAUSE_SECONDS_MAX: Final = 1.0
