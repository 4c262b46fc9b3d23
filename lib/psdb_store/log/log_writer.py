"""The primary's write path into the log: creates and appends entries, or rejects writes."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.encoding.extjson import document_line
from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_store.errors import DiskFullError, StorageDamagedError
from psdb_store.files.checkpoint_schedule import CheckpointSchedule
from psdb_store.log.commands import CURRENT_COMMAND
from psdb_store.log.entry import LogEntry, SessionPart, entry_fields
from psdb_store.log.journal import Journal
from psdb_store.log.lines import LONG_LINE_BYTES, line_hash, seal_parts
from psdb_store.log.sealing import LINK
from psdb_store.log.segments import OLDEST_WRITTEN_FORMAT, entry_commit, entry_format, format_after
from psdb_store.log.spans import BATCH_DELETES, BATCH_INSERTS, batch_size, span_fields
from psdb_store.records.collection import Collection
from psdb_store.records.mvcc import Applied, TailEntry
from psdb_store.state_machine import StateMachine
from psdb_store.transactions.prepared import COMMITTED, OUTCOME, PreparedTransaction, Writes
from psdb_world.hybrid_clock import HybridClock, int_to_timestamp, timestamp_to_int
from psdb_world.ports import Clock, World


class LogWriter:
    """Appends this member's own entries. A write's effects are already applied in memory.

    Attributes:
        clock: The hybrid logical clock that timestamps entries.
        term: The term of new entries.
        entry_format: The format of new entries. It increases once all members of the replica set
            support a newer one, and never decreases.
        batches_inserts: Whether inserts share timestamps, as they do since MongoDB 8.0.
        failure: The error of a failed, full or damaged disk; nothing can be appended meanwhile.
        refusal: The error that writes currently get (not primary, or `failure`), if any.
        unit_open: Whether a write unit is in progress.
        is_closed: Whether the engine is closed or closing.
        shard_key: Returns a collection's shard key, or None if it is unsharded.
        on_append: Called with an entry's index and size in bytes once it has its line. It should
            only schedule work for the next event loop iteration.
        on_failed: Called when `failure` is set.
        on_disk_full: Called after that, if space would end the failure.
        before_append: If set, called before an entry is appended. It may raise.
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
        self.entry_format = OLDEST_WRITTEN_FORMAT
        self.batches_inserts = True
        self.failure: MongoError | None = None
        self.refusal: MongoError | None = None
        self.unit_open = False
        self.is_closed = False
        self.shard_key: Callable[[Collection], KeyPattern | None] = lambda _: None
        self.on_append: Callable[[int, int], None] | None = None
        self.on_failed: Callable[[], None] = lambda: None
        self.on_disk_full: Callable[[DiskFullError], None] = lambda _: None
        self.before_append: Callable[[], None] | None = None
        self._log = world.log.bind(component="STORAGE")
        self._wall: Clock = world.clock
        self.clock = clock
        self._journal = journal
        self._state = state
        self._schedule = schedule

    @property
    def end(self) -> int:
        """Index of the last appended entry."""
        return self._journal.end.index

    def check_writable(self) -> None:
        """Raise NotWritablePrimary (10107) on a non-primary, or the error of a failed disk."""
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
        """Append the entry of a write unit whose effects were applied with timestamp `at`."""
        if wall_ms is None:
            wall_ms = self._wall.now_ms()
        batch = self._batch_size(effects, applied, session, by) if len(effects) > 1 else 1
        entry = self._append("write", effects, session, wall_ms, at, by, batch)
        entry.applied = applied
        held = 0
        for _, _, old in applied:
            if old is not None:
                held += len(old.raw)
        if applied:  # the effects of a line that is not yet sealed count as held
            self._schedule.note_write(applied[0][0].ns, len(entry.line) + entry.held_bytes, held)
        if session is not None:
            runs, images = session.runs, session.images
            if images is not None:
                runs = images.added_to(runs, applied)
                held += len(runs[0][2])
            before = self._state.sessions.note(
                session.lsid, session.txn_number, runs, wall_ms, images is not None
            )
            entry.session = (session.lsid, before)
        entry.held_bytes += held
        self._state.versions.tail_bytes += held
        return entry.index

    def _batch_size(
        self, effects: list[bytes], applied: list[Applied], session: SessionPart | None, by: str
    ) -> int:
        """Return how many consecutive effects of a write share a timestamp in MongoDB."""
        if session is not None and session.runs and session.runs[0][0] == OUTCOME:
            return len(effects)
        if by in ("bulkWrite", "insert") and self.batches_inserts:
            has_only_inserts = all(old is None for _, _, old in applied)
            return batch_size(effects, BATCH_INSERTS) if has_only_inserts else 1
        # Each statement of a retryable delete removes one document, and is logged separately.
        if by in ("delete", "ttl") and session is None and not applied[0][0].keeps_pre_images:
            return batch_size(effects, BATCH_DELETES)
        return 1

    def transaction_time(self, effects: int) -> int:
        """Return the time for the entry that commits a transaction.

        The oplog shows a large transaction in parts, at most one for each effect. They take the
        timestamps that are left unused before this one.
        """
        return self.clock.next() + max(0, effects - 1)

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
        entry = self._append("catalogue", effects, None, wall_ms, by=by, batch=1)
        entry.on_commit, entry.on_undo = on_commit, on_undo
        entry.changes_catalog = True
        self._state.catalog_index = entry.index
        return entry.index

    def append_prepare(self, session: SessionPart, writes: Writes, by: str) -> PreparedTransaction:
        """Append the `prepare` entry of a transaction. Its effects are not applied yet."""
        self.check_writable()
        entry = self._append("prepare", writes.encoded(), session, self._wall.now_ms(), by=by)
        return self._state.prepared.prepare(entry, session.lsid, session.txn_number, writes)

    def append_decision(self, session: SessionPart, writes: Writes, by: str) -> int:
        """Append a transaction's `commit` or `abort` entry, which takes effect once committed."""
        self.check_writable()
        kind, at = "abort", None
        if session.commit_time is not None:
            kind, at = "commit", timestamp_to_int(session.commit_time)
            self.clock.restore(session.commit_time)  # the entry's own time must be later
        effects = writes.encoded()
        time = self.transaction_time(len(effects))
        entry = self._append(kind, effects, session, self._wall.now_ms(), time, by, len(effects))
        self._state.prepared.decide(entry, session.lsid, session.txn_number, at, writes)
        return entry.index

    def append_commit(self, lsid: SessionId, txn_number: int, writes: Writes, by: str) -> int:
        """Append the `commit` entry of an unprepared transaction, which commits at its time."""
        self.check_writable()
        effects = writes.encoded()
        at = self.transaction_time(len(effects))
        session = SessionPart(lsid, txn_number, COMMITTED, int_to_timestamp(at))
        entry = self._append("commit", effects, session, self._wall.now_ms(), at, by, len(effects))
        self._state.prepared.decide(entry, lsid, txn_number, at, writes)
        return entry.index

    def advance_to_next_second(self) -> None:
        """Advance the clock to the second after that of the last log entry.

        Another member, or this one before a restart, may have used timestamps later than that
        entry's.
        """
        self.clock.restore(Timestamp(self._state.last_time.time + 1, 0))

    def append_noop(self) -> int:
        """Append a no-op entry, to start a term or to advance the cluster time."""
        self._check_disk()
        return self._append("noop", [], None, self._wall.now_ms()).index

    def append_membership(self, membership: Document) -> int:
        """Append a replica set configuration."""
        self._check_disk()
        change: Document = {"membership": membership}
        wall_ms = self._wall.now_ms()
        state = self._state
        entry = self._append("config", [_membership_effect(change)], None, wall_ms)
        entry.on_commit = lambda: state.catalog.apply("", bytes(16), change, wall_ms)
        state.catalog_index = entry.index
        state.memberships.append((entry.index, membership))
        return entry.index

    def membership_after(self, last: bytes, term: int, membership: Document) -> bytes:
        """Return the line of a configuration that follows an unapplied entry, for `receive`."""
        before = LogEntry.parse(last)
        self.clock.advance(timestamp_to_int(before.time) + len(before.effects))
        fields = entry_fields(
            before.index + 1, term, self.clock.next(), self._wall.now_ms(), entry_commit(last),
            "config", _membership_effect({"membership": membership}), None, "",
            format_after(entry_format(last)),
        )  # fmt: skip
        if before.undecided:
            fields.append(_undecided_field(before.undecided))
        return seal_parts([*fields, LINK % line_hash(last).encode()])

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
        batch: int = 0,
    ) -> TailEntry:
        """Append an entry.

        Args:
            at: Its first timestamp, if the effects already have one.
            batch: How many effects share a timestamp, or 0 if the oplog does not show them.
        """
        assert not self.is_closed, "append to a closed engine"
        if self.before_append is not None:
            self.before_append()
        journal, state = self._journal, self._state
        before = journal.end
        index = before.index + 1
        at, span = at or self.clock.next(), b""
        if len(effects) > 1 and batch:
            at, span = at + (len(effects) - 1) // batch, span_fields(len(effects), batch)
        self.clock.advance(at)
        # Raft assigns the position of a set's first configuration, which therefore cannot wait.
        is_deferred = journal.unsealed or (
            sum(map(len, effects)) > LONG_LINE_BYTES and kind != "config"
        )
        fields = entry_fields(
            index,
            self.term,
            at,
            wall_ms,
            state.versions.commit_index,
            kind,
            b"" if is_deferred else b",".join(effects),
            session,
            by,
            self.entry_format,
            span,
        )
        undecided = state.prepared.oldest_undecided() if state.prepared.known else 0
        if undecided:
            fields.append(_undecided_field(undecided))
        command = CURRENT_COMMAND.get()
        if command is not None and effects:
            command.has_entries = True
            command.has_documents |= kind == "write"
            fields.append(command.field(at))
        if is_deferred:
            entry = self._append_unsealed(fields, effects, wall_ms, at)
        else:
            entry = TailEntry(index, before, journal.append(self.term, fields), wall_ms, at)
        state.last_at, state.last_wall = at, wall_ms
        state.applier.applied = journal.end
        state.versions.push(entry)
        if not is_deferred:
            self._report(index, len(entry.line))
        return entry

    def _append_unsealed(
        self, fields: list[bytes], effects: list[bytes], wall_ms: int, at: int
    ) -> TailEntry:
        """Append an entry whose `fields` lack the effects. Until it is sealed, so does its line."""
        before = self._journal.end
        entry = TailEntry(before.index + 1, before, seal_parts(fields), wall_ms, at)
        self._state.versions.tail_bytes += (size := sum(map(len, effects)))
        entry.held_bytes = size
        parts = [b","] * (2 * len(effects) - 1)
        parts[::2] = effects
        self._journal.append_unsealed(
            self.term, [fields[0], *parts, *fields[2:]], partial(self._sealed, entry, size)
        )
        return entry

    def _sealed(self, entry: TailEntry, unsealed_bytes: int, line: bytes) -> None:
        entry.held_bytes -= unsealed_bytes
        self._state.versions.tail_bytes += len(line) - len(entry.line) - unsealed_bytes
        entry.line = line
        self._report(entry.index, len(line))

    def _report(self, index: int, size_bytes: int) -> None:
        """Report a new line to Raft and to the checkpoint schedule."""
        if self.on_append is not None:
            self.on_append(index, size_bytes)
        self._schedule.note_entry(size_bytes)

    def fail(self, error: MongoError) -> None:
        """Reject all further writes and fail all commit waiters.

        Only a `DiskFullError` is temporary, and any other error takes its place.
        """
        if self.failure is not None and (
            isinstance(error, DiskFullError) or not isinstance(self.failure, DiskFullError)
        ):
            return
        self.failure = self.refusal = error
        if not isinstance(error, StorageDamagedError):  # which has been logged
            self._log.error(7100003, "Disk write failed; rejecting writes", error=error.message)
        if not isinstance(error, DiskFullError):  # otherwise a checkpoint may free space
            self._schedule.stop()
        for entry in self._state.versions.tail:
            if entry.on_undo is not None:
                entry.on_undo()
        # A replica set member first fails the waiters with a different error, because another
        # member may still commit their entries.
        self.on_failed()
        self._state.waiters.interrupt(-1, error)
        if isinstance(error, DiskFullError):
            self.on_disk_full(error)


def _membership_effect(change: Document) -> bytes:
    line = document_line(encode(change), change)
    return b'{"op":"c","ns":"local.system.replset","ui":"%b","o":%b}' % (b"00" * 16, line)


def _undecided_field(time: int) -> bytes:
    return b',"undecided":{"$timestamp":{"t":%d,"i":%d}}' % divmod(time, 1 << 32)
