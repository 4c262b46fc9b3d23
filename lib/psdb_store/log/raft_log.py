"""The log as Raft works on it: entries of another leader, terms, the commit index, truncation.

A member that is its group's only voter is `alone`: it elects itself at a start, and what is durable
is committed. For any other, the driver of Raft calls what is here.
"""

from __future__ import annotations

from collections.abc import Callable

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_store.files.checkpoint_schedule import CheckpointSchedule
from psdb_store.log.journal import Journal
from psdb_store.log.log_writer import LogWriter
from psdb_store.log.segments import FORMAT, entry_format, entry_term
from psdb_store.state_machine import StateMachine


class RaftLog:
    """Takes the log, and the state that it makes, through Raft's terms.

    Attributes:
        recovered_terms: Index and term before the log, and the runs of terms in it, as the store
            was opened.
        on_durable: Called after more of the log became durable, unless the member is alone.
        terms_to: Tells `(first index, term)` of each run of entries of one term, oldest first, up
            to an index. The manifest keeps them, so that a start knows them again.

    """

    def __init__(
        self,
        journal: Journal,
        state: StateMachine,
        writer: LogWriter,
        schedule: CheckpointSchedule,
        *,
        alone: bool,
        saved_format: int,
        recovered_terms: tuple[tuple[int, int], list[tuple[int, int]]],
    ) -> None:
        """`saved_format` is that of the last entry in the data files."""
        self.recovered_terms = recovered_terms
        self.on_durable: Callable[[], None] = lambda: None
        self.terms_to: Callable[[int], list[tuple[int, int]]] = lambda _: []
        self._journal = journal
        self._state = state
        self._writer = writer
        self._schedule = schedule
        self._alone = alone
        self._saved_format = saved_format
        journal.on_durable = self._on_durable

    # -- every member ----------------------------------------------------------------------------

    def _on_durable(self) -> None:
        if self._alone:
            self.advance_commit(self._journal.durable.index)
        else:
            self.on_durable()

    def advance_commit(self, index: int) -> None:
        """Everything up to `index` is committed: it takes effect, and who waits is told."""
        state = self._state
        lags = index > state.applier.applied.index  # a leader has applied what it appends
        if lags:
            index = min(index, self._journal.end.index)
        if index > state.versions.commit_index:
            try:
                if lags:
                    state.apply_to(index)
                state.commit_to(index)
            except Exception as error:
                # A committed change without effect: memory is no longer what the log says.
                self._writer.fail(
                    MongoError(Code.INTERNAL_ERROR, f"a committed entry failed: {error!r}")
                )
                raise

    def log_format(self) -> int:
        """Return the format of the last entry that is applied."""
        versions = self._state.versions
        line = versions.tail[-1].line if versions.tail else versions.committed_line
        return entry_format(line) if line else self._saved_format

    def committed_term(self) -> int:
        """Term of the last committed entry; that of the last applied one until one is committed."""
        line = self._state.versions.committed_line
        return entry_term(line) if line else self._state.applier.applied.term

    # -- a follower ------------------------------------------------------------------------------

    def receive(self, lines: list[bytes]) -> None:
        """Append entries that another member made, as they are; they are applied when committed.

        Raises MongoError 96 for a line that is damaged or does not continue this log.
        """
        schedule = self._schedule
        for line in lines:
            self._journal.receive(line)
            self._state.take_in(line)
            schedule.log_bytes += len(line)
        if schedule.log_bytes >= schedule.log_bytes_max:
            schedule.start()

    async def truncate_to(self, index: int) -> None:
        """Undo and cut what is above `index`: another leader's log holds something else there."""
        state = self._state
        assert index >= state.versions.commit_index, "what is committed is never undone"
        position = state.drop_above(index)
        error = MongoError(Code.PRIMARY_STEPPED_DOWN, "the write was undone: office was lost")
        state.waiters.interrupt(index, error)
        if position != self._journal.end:
            await self._journal.cut(position)

    # -- a leader --------------------------------------------------------------------------------

    def begin_term(self, term: int) -> int:
        """Apply the log's rest and append a no-op of a term that was won; return its index.

        The term is durable already. The caller ends the writer's `refusal` when the no-op is
        committed.
        """
        self._writer.term = term
        self._state.apply_to(self._journal.end.index)
        # What is in the log may have been agreed on by others, and is never gone back on.
        self._writer.entry_format = FORMAT if self._alone else self.log_format()
        self._writer.begin_second()
        return self._writer.append_noop()

    def bootstrap(self, term: int, membership: Document, entries: int) -> int:
        """Append a new group's first configuration behind all that the log has; return its index.

        `entries` is the format that all its members read. The term is durable already.
        """
        self._writer.term = term
        self._state.apply_to(self._journal.end.index)
        self._writer.entry_format = entries
        return self._writer.append_membership(membership)

    def step_down(self, refusal: MongoError, interruption: MongoError) -> None:
        """Undo what is not committed: it stays in the log, and another leader may commit it.

        Args:
            refusal: What writes are answered from now on.
            interruption: What those are told who wait for a commit.

        """
        if self._writer.failure is None:
            self._writer.refusal = refusal
        state, versions = self._state, self._state.versions
        state.undo_to(versions.commit_index)
        state.last_at, state.last_wall = versions.committed_at, versions.committed_wall
        state.waiters.interrupt(versions.commit_index, interruption)
