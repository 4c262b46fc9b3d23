"""Appending the entries that are made here, and refusing to when the log takes none."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

import orjson
from bson.timestamp import Timestamp

from psdb_base.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_base.extjson import document_line
from psdb_base.shard_keys import KeyPattern
from psdb_base.values import Document
from psdb_store.files.checkpoint_schedule import CheckpointSchedule
from psdb_store.log.entry import SessionPart, entry_fields
from psdb_store.log.journal import Journal
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import Applied, TailEntry
from psdb_store.state_machine import StateMachine
from psdb_store.transactions.prepared import Effects, Prepared
from psdb_world.hybrid_clock import HybridClock, number_of
from psdb_world.ports import Clock, World

Acknowledge: TypeAlias = Callable[[int], None]
"""Is told the time of an entry in the moment in which it is committed. It must not raise."""


class LogWriter:
    """The end of the log where a primary writes. An entry's effects are in the state with it.

    Attributes:
        term: Term of the entries appended now.
        entry_format: Format of the entries appended now. It goes up when all members of the set
            read a higher one, and never back.
        failure: The final error after the disk failed; nothing is appended any more.
        refusal: Why no writes are taken now (not primary, or `failure`); None when they are.
        unit_open: A write unit is between its beginning and its end.
        is_closed: The store is closed, or is being.
        shard_key: Tells a collection's shard key, None for one that is not sharded.
        on_append: Called while an entry is being appended, with its index and its line's bytes:
            for the next turn of the loop.
        on_failed: Called once when the disk failed.

    """

    def __init__(
        self,
        world: World,
        clock: HybridClock,
        journal: Journal,
        state: StateMachine,
        schedule: CheckpointSchedule,
        term: int,
    ) -> None:
        self.term = term
        self.entry_format = 1
        self.failure: MongoError | None = None
        self.refusal: MongoError | None = None
        self.unit_open = False
        self.is_closed = False
        self.shard_key: Callable[[Collection], KeyPattern | None] = lambda _: None
        self.on_append: Callable[[int, int], None] | None = None
        self.on_failed: Callable[[], None] = lambda: None
        self._log = world.log.bind(component="STORAGE")
        self._wall: Clock = world.clock
        self._clock = clock
        self._journal = journal
        self._state = state
        self._schedule = schedule

    @property
    def end(self) -> int:
        """Index of the last entry appended."""
        return self._journal.end.index

    def check_writable(self) -> None:
        """Raise the final error after the disk failed, 10107 while not primary."""
        if self.refusal is not None:
            raise self.refusal.copy()

    def append_write(
        self,
        at: int,
        effects: list[bytes],
        applied: list[Applied],
        session: SessionPart | None,
        wall_ms: int | None,
        by: str = "",
    ) -> int:
        """Append the entry of a write unit whose effects, made at a time, are in memory."""
        if wall_ms is None:
            wall_ms = self._wall.now_ms()
        entry = self._append("write", effects, session, wall_ms, at, by)
        entry.applied = applied
        if session is not None:
            before = self._state.sessions.note(
                session.lsid, session.txn_number, session.runs, wall_ms
            )
            entry.session = (session.lsid, before)
        return entry.index

    def append_statement(
        self,
        at: int,
        wall_ms: int,
        effect: bytes,
        applied: list[Applied],
        session: SessionPart | None,
        by: str,
        acknowledge: Acknowledge,
    ) -> None:
        """Append the entry of one effect; a lone writer's may be committed, and acknowledged, here.

        Raises the final error when the disk fails at that: the entry may be there after a start.
        """
        journal, state, schedule = self._journal, self._state, self._schedule
        index, line = journal.end.index + 1, None
        if journal.is_lone and journal.room > 0 and not state.prepared.known:
            line = journal.write_through(
                entry_fields(
                    index,
                    self.term,
                    at,
                    wall_ms,
                    index - 1,
                    "write",
                    effect,
                    session,
                    by,
                    self.entry_format,
                )
            )
        if line is None:
            self.append_write(at, [effect], applied, session, wall_ms, by)
            return
        acknowledge(at)
        # What `append_write` and a commit do, but for keeping what would undo it.
        journal.written_through(self.term, line)
        self._clock.advance(at)
        state.last_at, state.last_wall, state.applier.applied = at, wall_ms, journal.end
        if session is not None:
            state.sessions.note(session.lsid, session.txn_number, session.runs, wall_ms)
        state.versions.pass_through(index, at, wall_ms, line, applied)
        state.waiters.committed(index)
        schedule.log_bytes += len(line)
        if schedule.log_bytes >= schedule.log_bytes_max:
            schedule.start()

    def append_catalog(
        self,
        effects: list[bytes],
        wall_ms: int,
        on_commit: Callable[[], None],
        on_undo: Callable[[], None],
        by: str = "",
    ) -> int:
        """Append a catalog entry, which takes effect when it is committed."""
        self.check_writable()
        entry = self._append("catalogue", effects, None, wall_ms, by=by)
        entry.on_commit, entry.on_undo = on_commit, on_undo
        entry.changes_catalog = True
        self._state.catalog_index = entry.index
        return entry.index

    def append_prepare(self, session: SessionPart, effects: Effects, by: str) -> Prepared:
        """Append what a transaction will do when it is committed; nothing is done yet."""
        self.check_writable()
        lines = [orjson.dumps(effect) for effect in effects]
        entry = self._append("prepare", lines, session, self._wall.now_ms(), by=by)
        return self._state.prepared.prepare(entry, session.lsid, session.txn_number, effects)

    def append_decision(self, session: SessionPart, effects: Effects, by: str) -> int:
        """Append what becomes of a transaction; it takes effect when that is committed."""
        self.check_writable()
        kind, at = "abort", None
        if session.commit_time is not None:
            kind, at = "commit", number_of(session.commit_time)
            self._clock.restore(session.commit_time)  # the entry's own time comes after it
        lines = [orjson.dumps(effect) for effect in effects]
        entry = self._append(kind, lines, session, self._wall.now_ms(), by=by)
        self._state.prepared.decide(entry, session.lsid, session.txn_number, at, effects)
        return entry.index

    def begin_second(self) -> None:
        """Have the next entry's time be of a later second than those of the log.

        Another member, or this one before it ended, has used times behind that of the last entry.
        """
        self._clock.restore(Timestamp(self._state.last_time.time + 1, 0))

    def append_noop(self) -> int:
        """Append an entry without effect (a new term, a cluster time to move to)."""
        self._check_disk()
        return self._append("noop", [], None, self._wall.now_ms()).index

    def append_membership(self, membership: Document) -> int:
        """Append a configuration of the replica set."""
        self._check_disk()
        change: Document = {"membership": membership}
        line = document_line(encode(change), change)
        effect = b'{"op":"c","ns":"local.system.replset","ui":"%b","o":%b}' % (b"00" * 16, line)
        wall_ms = self._wall.now_ms()
        state = self._state
        entry = self._append("config", [effect], None, wall_ms)
        entry.on_commit = lambda: state.catalog.apply("", bytes(16), change, wall_ms)
        state.catalog_index = entry.index
        state.memberships.append((entry.index, membership))
        return entry.index

    def _check_disk(self) -> None:
        if self.failure is not None:
            raise self.failure.copy()

    def _append(
        self,
        kind: str,
        effects: list[bytes],
        session: SessionPart | None,
        wall_ms: int,
        at: int = 0,
        by: str = "",
    ) -> TailEntry:
        """Append an entry; `at` is its time, where its effects have one already."""
        assert not self.is_closed, "a store that is closed takes no entries"
        journal, state, schedule = self._journal, self._state, self._schedule
        before = journal.end
        index = before.index + 1
        at = at or self._clock.next()
        # Each effect has a time in the oplog, and no other entry has it.
        self._clock.advance(at + len(effects) - 1 if len(effects) > 1 else at)
        fields = entry_fields(
            index,
            self.term,
            at,
            wall_ms,
            state.versions.commit_index,
            kind,
            b",".join(effects),
            session,
            by,
            self.entry_format,
        )
        undecided = state.prepared.oldest_undecided() if state.prepared.known else 0
        if undecided:
            fields += b',"undecided":{"$timestamp":{"t":%d,"i":%d}}' % divmod(undecided, 1 << 32)
        line = journal.append(self.term, fields)
        state.last_at, state.last_wall = at, wall_ms
        state.applier.applied = journal.end
        entry = TailEntry(index, before, line, wall_ms, at)
        state.versions.push(entry)
        if self.on_append is not None:
            self.on_append(index, len(line))
        schedule.log_bytes += len(line)
        if schedule.log_bytes >= schedule.log_bytes_max:
            schedule.start()
        return entry

    def fail(self, error: MongoError) -> None:
        """Refuse writes from now on and tell everybody who waits: the disk failed for good."""
        if self.failure is not None:
            return
        self.failure = self.refusal = error
        self._log.error(
            7100003, "The disk failed, writes are refused from now on", error=error.message
        )
        self._schedule.stop()
        for entry in self._state.versions.tail:
            if entry.on_undo is not None:
                entry.on_undo()
        # A member of a set tells them something else: others may commit what they wait for.
        self.on_failed()
        self._state.waiters.interrupt(-1, error)
