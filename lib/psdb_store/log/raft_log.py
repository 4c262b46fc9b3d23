"""The storage side of Raft: replicated entries, terms, the commit index and truncation.

A standalone member (`StoreOptions.alone`) elects itself at startup and commits entries as soon as
they are durable. For any other member, the Raft driver calls these methods.
"""

from __future__ import annotations

from collections.abc import Callable

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_store.errors import StorageDamagedError
from psdb_store.log.journal import Journal
from psdb_store.log.log_writer import LogWriter
from psdb_store.log.segments import FORMAT, entry_format, entry_term
from psdb_store.state_machine import StateMachine


class RaftLog:
    """Applies Raft's decisions to the log and the state machine.

    Attributes:
        recovered_terms: As of startup or `restate_terms`, the (index, term) before the log and the
            (first index, term) of each term in it.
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
        *,
        alone: bool,
        saved_format: int,
        recovered_terms: tuple[tuple[int, int], list[tuple[int, int]]],
    ) -> None:
        """`saved_format` is the format of the last checkpointed entry."""
        self.recovered_terms = recovered_terms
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
            index = min(index, self._journal.end.index)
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

    def restate_terms(self, before: tuple[int, int], runs: list[tuple[int, int]]) -> None:
        """Update `recovered_terms`, given the terms of the applied entries."""
        applier = self._state.applier
        for index, line in enumerate(applier.queued, applier.applied.index + 1):
            if not runs or runs[-1][1] != entry_term(line):
                runs.append((index, entry_term(line)))
        self.recovered_terms = before, runs

    # -- follower --------------------------------------------------------------------------------

    def receive(self, lines: list[bytes]) -> None:
        """Append replicated entries verbatim. They are applied once they are committed.

        Raises OperationFailed (96) if a line is corrupt or does not continue this log.
        """
        for line in lines:
            self._journal.receive(line)
            self._state.enqueue(line)

    async def truncate_to(self, index: int) -> None:
        """Roll back and remove the entries after `index`, which conflict with the leader's log."""
        state = self._state
        assert index >= state.versions.commit_index, "truncation of a committed entry"
        position = state.drop_above(index)
        error = MongoError(Code.PRIMARY_STEPPED_DOWN, "the write was rolled back after a step-down")
        state.waiters.interrupt(index, error)
        if position != self._journal.end:
            await self._journal.truncate(position)

    # -- leader ----------------------------------------------------------------------------------

    def begin_term(self, term: int) -> int:
        """Apply the rest of the log and append the new term's no-op; return its index.

        The term must already be durable. The caller clears the writer's `refusal` once the no-op is
        committed.
        """
        self._writer.term = term
        self._state.apply_to(self._journal.end.index)
        # The members may have agreed on the format already in the log, so never downgrade.
        self._writer.entry_format = FORMAT if self._alone else self.log_format()
        self._writer.advance_to_next_second()
        return self._writer.append_noop()

    def bootstrap(self, term: int, membership: Document, entries: int) -> int:
        """Append the first configuration of a new replica set; return its index.

        `entries` is the entry format that all members support. The term must already be durable.
        """
        self._writer.term = term
        self._state.apply_to(self._journal.end.index)
        self._writer.entry_format = entries
        return self._writer.append_membership(membership)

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
