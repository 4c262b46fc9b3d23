"""The storage side of Raft: replicated entries, terms, the commit index and truncation.

A standalone member (`StoreOptions.alone`) elects itself at startup and commits entries as soon as
they are durable. For any other member, the Raft driver calls these methods.

Only the oldest unapplied entries are queued in memory. The others are the *backlog*, which `load`
reads back from the journal, so a member that lags or is delayed needs no memory for it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_store.errors import StorageDamagedError, disk_failure
from psdb_store.files.damage import Damage
from psdb_store.log.history import position_at
from psdb_store.log.journal import Journal
from psdb_store.log.log_writer import LogWriter
from psdb_store.log.segments import FORMAT, entry_format, entry_term, format_after
from psdb_store.state_machine import StateMachine

_LOAD_ENTRIES: Final = 4096


class RaftLog:
    """Applies Raft's decisions to the log and the state machine.

    Attributes:
        on_durable: Called when more of the log becomes durable, except on a standalone member.
        on_inline_flush: Called after `commit_inline` has flushed, to advance the commit index.
        terms_to: Returns the (first index, term) of each term up to an index, oldest first. The
            manifest stores them for the next startup.
    """

    def __init__(
        self,
        journal: Journal,
        state: StateMachine,
        writer: LogWriter,
        damage: Damage,
        *,
        alone: bool,
        saved_format: int,
        recovered_terms: tuple[tuple[int, int], list[tuple[int, int]]],
    ) -> None:
        """`saved_format` is the format of the last checkpointed entry. See also `terms`."""
        self._before, self._runs = recovered_terms
        self._damage = damage
        self._reading = asyncio.Lock()  # a truncation would make a read look like damage
        self.on_durable: Callable[[], None] = lambda: None
        self.on_inline_flush: Callable[[], None] = lambda: None
        self.terms_to: Callable[[int], list[tuple[int, int]]] = lambda _: []
        self._journal = journal
        self._state = state
        self._writer = writer
        self._alone = alone
        self._saved_format = saved_format
        journal.on_durable = self._on_durable

    # -- all roles -------------------------------------------------------------------------------

    def _on_durable(self) -> None:
        if self._alone:
            self.advance_commit(self._journal.durable.index)
        else:
            self.on_durable()

    def commit_inline(self) -> None:
        """Flush and commit the log within this call, if decision 0008 permits that."""
        if self._journal.is_sole_copy and self._writer.failure is None:
            self._journal.flush_inline()
            self.on_inline_flush()

    def advance_commit(self, index: int) -> None:
        """Advance the commit index, apply the newly committed entries and wake their waiters."""
        state = self._state
        lags = index > state.applier.applied.index  # never true on a leader
        if lags:
            index = min(index, state.applier.end)
        if index > state.versions.commit_index:
            try:
                if lags:
                    state.apply_to(index)
                state.commit_to(index)
            except StorageDamagedError as error:
                self._writer.fail(error.copy())  # a member then copies another's files
            except Exception as error:
                # A committed entry could not be applied, so memory no longer matches the log.
                self._writer.fail(
                    MongoError(Code.INTERNAL_ERROR, f"cannot apply a committed entry: {error!r}")
                )
                raise

    def log_format(self) -> int:
        """Return the format of the last applied entry."""
        versions = self._state.versions
        line = versions.tail[-1].line if versions.tail else versions.committed_line
        return entry_format(line) if line else self._saved_format

    def committed_term(self) -> int:
        """Return the term of the last committed entry, or of the last applied one if none yet."""
        line = self._state.versions.committed_line
        return entry_term(line) if line else self._state.applier.applied.term

    def terms(self) -> tuple[tuple[int, int], list[tuple[int, int]]]:
        """Return the (index, term) before the log, and the (first index, term) of each term."""
        first = self._journal.segments[0].before
        before, end = max(self._before, (first.index, first.term)), self._journal.end.index
        runs = {max(index, before[0] + 1): term for index, term in self._runs}
        return before, [(index, term) for index, term in runs.items() if index <= end]

    def _note_term(self) -> None:
        """Record the term of the last entry, in place of those of removed entries."""
        runs, end = self._runs, self._journal.end
        while runs and runs[-1][0] >= end.index:
            runs.pop()
        if not runs or runs[-1][1] != end.term:
            runs.append((end.index, end.term))

    # -- follower --------------------------------------------------------------------------------

    def receive(self, lines: list[bytes]) -> None:
        """Append replicated entries verbatim. They are applied once they are committed.

        Raises OperationFailed (96) if a line is corrupt or does not continue this log.
        """
        journal, applier = self._journal, self._state.applier
        is_queued = not self.has_backlog
        for line in lines:
            journal.receive(line)
            self._note_term()
            self._state.note_membership(line)
            is_queued = is_queued and applier.queued_bytes < journal.options.queue_bytes
            if is_queued:
                applier.add(line)

    @property
    def has_backlog(self) -> bool:
        """Whether the journal has entries that are neither applied nor queued."""
        return self._state.applier.end < self._journal.end.index

    async def load(self) -> None:
        """Queue the next part of the backlog."""
        applier = self._state.applier
        async with self._reading:
            after = applier.end
            lines = await self._read(after, _LOAD_ENTRIES) if self.has_backlog else []
            for line in lines if applier.end == after else ():
                applier.add(line)

    async def last_unapplied(self) -> bytes | None:
        """Return the line of the last entry, unless that has been applied."""
        end = self._journal.end.index
        if self._state.applier.applied.index >= end:
            return None
        return next(iter(await self._read(end - 1, 1)), None)

    async def _read(self, after: int, count: int) -> list[bytes]:
        """Return some unapplied entries. If that is impossible, fail the engine and return none."""
        journal = self._journal
        if journal.durable.index <= after:
            await journal.settle()
        try:
            lines = await journal.read(
                after, count, journal.durable.index, journal.options.queue_bytes / 4
            )
            if not lines and journal.failure is None:
                raise StorageDamagedError(journal.directory, 0, f"entry {after + 1} is missing")
        except StorageDamagedError as error:
            self._damage.report(error.path, error)
            self._writer.fail(error.copy())
        except OSError as error:
            self._writer.fail(disk_failure(error, "the journal"))
        else:
            return lines
        return []

    async def truncate_to(self, index: int) -> None:
        """Roll back and remove the entries after `index`, which conflict with the leader's log."""
        state = self._state
        assert index >= state.versions.commit_index, "truncation of a committed entry"
        async with self._reading:
            last = await self._read(index - 1, 1) if index > state.applier.end else None
            if last == []:
                return
            position = state.drop_above(index)
            position = position_at(last[0]) if last else position
            reason = "the write was rolled back after a step-down"
            state.waiters.interrupt(index, MongoError(Code.PRIMARY_STEPPED_DOWN, reason))
            if position != self._journal.end:
                await self._journal.truncate(position)

    # -- leader ----------------------------------------------------------------------------------

    def begin_term(self, term: int) -> int:
        """Apply the rest of the log and append the new term's no-op; return its index.

        The term must already be durable. The caller clears the writer's `refusal` once the no-op is
        committed.
        """
        self._enter(term)
        # The members may have agreed on the format already in the log, so never downgrade.
        self._writer.entry_format = FORMAT if self._alone else format_after(self.log_format())
        if self._journal.end.index > 1:  # before that, no leader has served a client
            self._writer.advance_to_next_second()
        index = self._writer.append_noop()
        self._note_term()
        return index

    def bootstrap(self, term: int, membership: Document, entries: int) -> int:
        """Append the first configuration of a new replica set; return its index.

        `entries` is the entry format that all members support. The term must already be durable.
        """
        self._enter(term)
        self._writer.entry_format = format_after(entries)
        index = self._writer.append_membership(membership)
        self._note_term()
        return index

    def _enter(self, term: int) -> None:
        assert not self.has_backlog, "an entry was appended before all others were loaded"
        self._writer.term = term
        self._state.apply_to(self._journal.end.index)

    def step_down(self, refusal: MongoError, interruption: MongoError) -> None:
        """Undo the uncommitted entries in memory. Sealed ones stay in the log and may commit.

        Args:
            refusal: The error for new writes.
            interruption: The error for tasks that are waiting for a commit.
        """
        if self._writer.failure is None:
            self._writer.refusal = refusal
        state, versions = self._state, self._state.versions
        if self._journal.unsealed:
            state.drop_above(self._journal.sealed.index)
            self._journal.discard_unsealed()
        state.undo_to(versions.commit_index)
        state.last_at, state.last_wall = versions.committed_at, versions.committed_wall
        state.waiters.interrupt(versions.commit_index, interruption)
