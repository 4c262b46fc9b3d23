"""The registry of open transactions, and their coordination with catalog changes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_store.log.entry import SessionPart
from psdb_store.log.log_writer import LogWriter
from psdb_store.records.collection import Collection
from psdb_store.state_machine import StateMachine
from psdb_store.transactions.created_collections import CollectionCreator
from psdb_store.transactions.prepared import COMMITTED, PreparedTransaction, Writes
from psdb_store.transactions.transaction import Transaction
from psdb_world.hybrid_clock import timestamp_to_int


class OpenTransactions:
    """The open transactions of an engine, oldest first.

    Attributes:
        waiting: The tasks whose catalog changes wait for a transaction or a busy collection. They
            have changed nothing yet.
    """

    def __init__(self, writer: LogWriter, state: StateMachine, creator: CollectionCreator) -> None:
        self._writer, self._state, self._creator = writer, state, creator
        self._open: dict[Transaction, None] = {}
        self._blocked: dict[str, int] = {}
        self.waiting: dict[asyncio.Task[Any] | None, None] = {}

    def __len__(self) -> int:
        return len(self._open)

    def begin(self, time: Timestamp | None = None) -> Transaction:
        """Begin a transaction that reads the latest state, or the committed state at `time`.

        The latest state may include uncommitted writes. That is safe: they are undone only by a
        step-down, which also aborts the transaction, and its commit waits for everything it has
        read.
        """
        state = self._state
        view = state.versions.open_view(
            self._latest_time() if time is None else timestamp_to_int(time)
        )
        transaction = Transaction(
            self._writer, state, self._creator, view, self.check_use, self.forget
        )
        view.on_expired = transaction.end
        transaction.reads_at_time = time is not None
        self._open[transaction] = None
        return transaction

    def _latest_time(self) -> int:
        """Return a time that also includes the commits which only other shards have logged."""
        state = self._state
        return max(state.last_at, self._writer.clock.number if len(state.prepared) else 0)

    def renew(self, transaction: Transaction) -> bool:
        """Move an unused snapshot to the latest time, and return whether that was possible."""
        if not transaction.is_open or transaction.reads_at_time or transaction.touched:
            return False
        transaction.view.close()
        self._writer.clock.tick()  # so that the commits of `overtaken` usually precede it
        transaction.view = self._state.versions.open_view(self._latest_time())
        transaction.view.on_expired = transaction.end
        return True

    def with_writes(self) -> list[Transaction]:
        return [one for one in self._open if one.steps or one.made]

    def forget(self, transaction: Transaction) -> None:
        """Unregister a transaction that has ended."""
        self._open.pop(transaction, None)

    def commit_prepared(self, prepared: PreparedTransaction, time: Timestamp, by: str) -> int:
        """Commit a prepared transaction at `time`; return the log index of the decision.

        An earlier decision is never replaced.
        """
        if prepared.decided == 0:
            session = SessionPart(prepared.lsid, prepared.number, COMMITTED, time)
            self._writer.append_decision(session, prepared.writes, by)
        return prepared.index

    def abort_prepared(self, prepared: PreparedTransaction, by: str) -> int:
        """Abort a prepared transaction unless it is decided; return the decision's log index."""
        if prepared.decided == 0:
            session = SessionPart(prepared.lsid, prepared.number, [])
            self._writer.append_decision(session, Writes([]), by)
        return prepared.index

    def abort_users_of(self, selects: Callable[[str], bool]) -> None:
        """Abort the transactions that have used or created one of the selected namespaces."""
        for transaction in list(self._open):
            if any(selects(c.ns) for c in transaction.touched):
                transaction.end()

    # -- catalog changes -------------------------------------------------------------------------

    def using(self, names: Sequence[str]) -> Transaction | PreparedTransaction | None:
        """Return an unfinished transaction that uses any of these collections or databases."""
        for transaction in self._open:
            if _uses(transaction, names):
                return transaction
        prepared = self._state.prepared
        return next(filter(None, map(prepared.undecided, names)), None)

    async def wait_until_unused(self, names: Sequence[str]) -> None:
        """Wait until no transaction uses any of these collections or databases."""
        with self.cancelable_wait():
            while (transaction := self.using(names)) is not None:
                await transaction.ended.wait()

    @contextmanager
    def cancelable_wait(self) -> Iterator[None]:
        """List the current task in `waiting`."""
        task = asyncio.current_task()
        self.waiting[task] = None
        try:
            yield
        finally:
            del self.waiting[task]

    @contextmanager
    def block_new_use(self, names: Sequence[str]) -> Iterator[None]:
        """Prevent transactions from starting to use these collections or databases."""
        for name in names:
            self._blocked[name] = self._blocked.get(name, 0) + 1
        try:
            yield
        finally:
            for name in names:
                self._blocked[name] -= 1
                if not self._blocked[name]:
                    del self._blocked[name]

    def check_use(self, c: Collection) -> None:
        """Raise LockTimeout (24) if a catalog change is waiting for this collection."""
        if self._blocked and (c.ns in self._blocked or c.db in self._blocked):
            raise MongoError(
                Code.LOCK_TIMEOUT,
                f"Unable to acquire IX lock on '{{Collection : {c.ns}}}': a catalog change is "
                "waiting for other transactions",
            )


def _uses(transaction: Transaction, names: Sequence[str]) -> bool:
    """Return whether a transaction uses any of `names`, ignoring its private collections."""
    return any(
        c.ns in names or c.db in names for c in transaction.touched if c.ns not in transaction.made
    )
