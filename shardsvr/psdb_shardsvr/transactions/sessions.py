"""The transaction table: the latest transaction, open or ended, of each session on a member.

A commit is also written to the session's record in the log, so any later primary can answer a
retried commit. A transaction that was open at a failover is lost, and NoSuchTransaction (251) makes
the client run it again from the start.
"""

from __future__ import annotations

import asyncio
from base64 import b64encode
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from bson.binary import UUID_SUBTYPE, Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_server.dispatch.command import Request
from psdb_server.parameters import Parameters
from psdb_server.sessions.cursors import Cursors
from psdb_server.sessions.transactions import converted_write_retried
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.transactions import reporting
from psdb_shardsvr.transactions.metrics import TransactionMetrics
from psdb_shardsvr.transactions.session_transaction import SessionTransaction
from psdb_shardsvr.transactions.snapshot_reads import History
from psdb_store.transactions.prepared import OUTCOME, PreparedTransaction
from psdb_world.background import BackgroundTasks
from psdb_world.ports import World

if TYPE_CHECKING:
    from psdb_shardsvr.coordination.coordinator import Coordinator

INCOMPLETE_HISTORY: Final = -2
"""The statement id that marks a write which another engine has executed, with unknown results."""

LIFETIME: Final = "transactionLifetimeLimitSeconds"
_CACHE_BYTES_MIN: Final = 256 * 1024 * 1024
"""A smaller cache, which MongoDB does not allow, must not reject transactions that it accepts."""


class Transactions:
    """The latest transaction of each session.

    Attributes:
        latest: The transactions, by session id.
        committing: The two-phase commits that this shard is coordinating.
        metrics: The counters for `serverStatus`.
    """

    def __init__(
        self,
        world: World,
        parameters: Parameters,
        storage: Storage,
        history: History,
        cursors: Cursors,
        tasks: BackgroundTasks,
        slow_ms: Callable[[], int],
    ) -> None:
        self._world = world
        self._parameters = parameters
        self._storage = storage
        self._history = history
        self._cursors = cursors
        self._tasks = tasks
        self._slow_ms = slow_ms
        self._log = world.log.bind(component="TXN")
        self.latest: dict[SessionId, SessionTransaction] = {}
        self.begun_writes: dict[SessionId, int] = {}
        self.committing: dict[tuple[SessionId, int], Coordinator[Any]] = {}
        self.metrics = TransactionMetrics()

    # -- starting and continuing -----------------------------------------------------------------

    def enter(
        self,
        lsid: SessionId,
        number: int,
        start: Document | None,
        *,
        is_routed: bool,
        router: str,
        execution: Any = None,
    ) -> SessionTransaction:
        """Return a command's transaction, and start it if the command does.

        Args:
            start: The read concern, if the command has `startTransaction`.
            is_routed: A router has sent the command, and may repeat it after a stale version.
            router: The id of the sender's process, if known.
            execution: Its `$execution`, if the transaction stands for a retryable write.

        Raises:
            MongoError: TransactionTooOld (225) for a stale number, NoSuchTransaction (251) if it is
                unknown or aborted, TransactionCommitted (256), or ConflictingOperationInProgress
                (117) if it is started twice. Location50911 if another router has started it.
        """
        self._check_prepared(lsid, number)
        known = self._current(lsid, number)
        if start is not None:
            if execution is not None and known is not None and known.is_committed:
                raise converted_write_retried()
            is_repeated = is_routed and known is not None and not known.is_committed
            if self.active(lsid) == number and not is_repeated:
                if known is None and is_routed:
                    raise MongoError(
                        50911,
                        f"Cannot start a transaction at given transaction number {number}: a "
                        "retryable write or transaction with that number has been executed",
                    )
                raise MongoError(
                    Code.CONFLICTING_OPERATION_IN_PROGRESS,
                    "Only servers in a sharded cluster can start a new transaction at the active "
                    "transaction number",
                )
            if known is None or not known.is_open:
                known = self.begin(lsid, number, start)
                known.execution, known.router = execution, router
            elif execution != known.execution:
                # Two executions of one retryable write would commit each other's statements.
                raise converted_write_retried()
            elif router != known.router:
                raise MongoError(
                    50911,
                    f"Cannot start a transaction at given transaction number {number}: another "
                    "router has started it",
                )
            return known
        if known is None:
            raise self._unknown(lsid, number)
        if known.is_committed:
            raise committed(number)
        if not known.is_open:
            raise aborted(number)
        return known

    def ending(self, request: Request) -> SessionTransaction | None:
        """Return the open transaction that a command ends, or None if it already committed.

        Raises:
            MongoError: TransactionTooOld (225), NoSuchTransaction (251) or
                PreparedTransactionInProgress (267).
        """
        lsid, number = session_of(request)
        self._check_prepared(lsid, number)
        known = self._current(lsid, number)
        if known is None:
            if self.was_committed(lsid, number):
                return None
            raise self._unknown(lsid, number)
        if known.is_committed:
            return None
        if not known.is_open:
            raise aborted(number)
        return known

    def begin(self, lsid: SessionId, number: int, read_concern: Document) -> SessionTransaction:
        """Start a session's next transaction, aborting the previous one if it is open."""
        earlier = self.latest.get(lsid)
        if earlier is not None:
            earlier.work.end()
        now = self._world.clock.monotonic()
        time = read_concern.get("atClusterTime")
        if time is not None:
            self._history.note_read()
        work = self._storage.engine.transactions.begin(time)
        if (share := self._parameters["transactionTooLargeForCacheThreshold"]) < 1:
            work.quota = self._storage.engine.quota
            work.quota.bytes_max = share * max(self._storage.options.cache_bytes, _CACHE_BYTES_MIN)
        begun = SessionTransaction(work, (lsid, number), read_concern, now)
        begun.work.on_end = lambda: self._ended(begun)
        begun.lifetime_seconds = self._parameters[LIFETIME]
        begun.timer = asyncio.get_running_loop().call_later(
            begun.lifetime_seconds, self._expire, begun
        )
        self.latest[lsid] = begun
        self.metrics.started += 1
        return begun

    def undo_begin(self, lsid: SessionId, earlier: SessionTransaction | None) -> None:
        """Forget a transaction that was begun after `earlier`, but has not run its statement."""
        if (begun := self.latest.get(lsid)) is None or begun is earlier:
            return
        begun.work.on_end = lambda: None
        begun.work.end()
        assert begun.timer is not None
        begun.timer.cancel()
        self.metrics.started -= 1
        del self.latest[begun.lsid]
        if earlier is not None:
            self.latest[begun.lsid] = earlier

    def _current(self, lsid: SessionId, number: int) -> SessionTransaction | None:
        """Return the session's transaction with this number, if any, after `check_number`."""
        self.check_number(lsid, number)
        known = self.latest.get(lsid)
        return known if known is not None and known.number == number else None

    def check_number(self, lsid: SessionId, number: int) -> None:
        """Raise TransactionTooOld (225) if the session has already used a higher number."""
        active = max(self.active(lsid), self.begun_writes.get(lsid, -1))
        known = self.latest.get(lsid)
        if number < active:
            is_write = known is None or known.number < active
            raise MongoError(
                Code.TRANSACTION_TOO_OLD,
                f"Cannot start transaction with {{ txnNumber: {number} }} on session "
                f"{shown(lsid)} because a newer {'retryable write' if is_write else 'transaction'} "
                f"with txnNumberAndRetryCounter {{ txnNumber: {active}, txnRetryCounter: "
                f"{-1 if is_write else 0} }} has already started on this session.",
            )

    def _check_prepared(self, lsid: SessionId, number: int) -> None:
        if self._storage.engine.state.prepared.get(lsid, number) is not None:
            raise MongoError(
                Code.PREPARED_TRANSACTION_IN_PROGRESS,
                f"Transaction with {{ txnNumber: {number} }} is prepared: its coordinator decides "
                "what becomes of it",
            )

    def active(self, lsid: SessionId) -> int:
        """Return the highest transaction number that a session has used on this member."""
        known, record = self.latest.get(lsid), self._storage.engine.sessions.get(lsid)
        return max(
            -1 if known is None else known.number, -1 if record is None else record.txn_number
        )

    def was_committed(self, lsid: SessionId, number: int) -> bool:
        """Return whether the session's record shows that a transaction committed."""
        record = self._storage.engine.sessions.get(lsid)
        return (
            record is not None
            and record.txn_number == number
            and OUTCOME in record.results_in_range(OUTCOME, OUTCOME)
        )

    def _ran_on_another_engine(self, lsid: SessionId, number: int) -> bool:
        """Such a record has no user, because the engine knows only the cluster's own login."""
        record = self._storage.engine.sessions.get(SessionId(lsid.id))
        return (
            record is not None
            and record.txn_number == number
            and bool(record.results_in_range(INCOMPLETE_HISTORY, INCOMPLETE_HISTORY))
        )

    def _unknown(self, lsid: SessionId, number: int) -> MongoError:
        if self.was_committed(lsid, number):
            return committed(number)
        return MongoError(
            Code.NO_SUCH_TRANSACTION,
            f"Given transaction number {number} on session {shown(lsid)} using txnRetryCounter 0 "
            "does not match any in-progress transactions. The active transaction number is "
            f"{self.active(lsid)}",
        )

    def enter_write(self, lsid: SessionId, number: int) -> None:
        """Register a retryable write. A higher number aborts the session's open transaction.

        Raises:
            MongoError: IncompleteTransactionHistory (217) if the number is that of a transaction
                or of a write on another engine, or TransactionTooOld (225) if it is lower.
        """
        known = self.latest.get(lsid)
        if known is not None and number < known.number:
            raise MongoError(
                Code.TRANSACTION_TOO_OLD,
                f"Retryable write with txnNumber {number} is prohibited on session {shown(lsid)} "
                f"because a newer transaction with txnNumber {known.number} has already started "
                "on this session.",
            )
        if (
            (known is not None and number == known.number)
            or self.was_committed(lsid, number)
            # prepared under an earlier primary
            or self._storage.engine.state.prepared.get(lsid, number) is not None
        ):
            raise converted_write_retried()
        if self._ran_on_another_engine(lsid, number):
            raise MongoError(
                Code.INCOMPLETE_TRANSACTION_HISTORY,
                "the first attempt at this write was on an external shard, before a database moved "
                "from there, and may have taken effect",
            )
        record = self._storage.engine.sessions.get(lsid)
        newest = max(self.begun_writes.get(lsid, -1), -1 if record is None else record.txn_number)
        if number < newest:
            raise MongoError(
                Code.TRANSACTION_TOO_OLD,
                f"Retryable write with txnNumber {number} is prohibited on session {shown(lsid)} "
                f"because a newer retryable write with txnNumber {newest} has already started on "
                "this session.",
            )
        self.begun_writes[lsid] = number
        if known is not None:
            known.work.end()

    def begin_new_write(self, lsid: SessionId, number: int, ids: list[int] | None) -> bool:
        """Like `enter_write`, but return False if that would raise or abort, or for a retry.

        Args:
            ids: The statement ids, if a router sends the write in parts.
        """
        known, record = self.latest.get(lsid), self._storage.engine.sessions.get(lsid)
        if known is not None and (known.is_open or known.number >= number):
            return False
        # Without a user, such a write has this session's own record.
        may_have_run = not lsid.is_plain or (record is not None and record.txn_number == number)
        if may_have_run and self._ran_on_another_engine(lsid, number):
            return False
        if record is not None and record.txn_number >= number:
            if not ids or record.txn_number > number or self.was_committed(lsid, number):
                return False
            if record.results_in_range(min(ids), max(ids)):
                return False
        if self.begun_writes.get(lsid, -1) > number:
            return False
        self.begun_writes[lsid] = number
        return True

    # -- ending ----------------------------------------------------------------------------------

    def _ended(self, transaction: SessionTransaction) -> None:
        """Release the resources of a transaction that has committed, aborted or been prepared."""
        if transaction.work.prepared is None:
            self._count(transaction)
        else:
            self.metrics.prepared += 1
            self._tasks.keep(self._decided(transaction, transaction.work.prepared))
        if transaction.timer is not None:
            transaction.timer.cancel()
        transaction.timer = transaction.connection = None
        cursors = self._cursors
        for cursor in list(cursors.open.values()):
            if cursor.txn_number == transaction.number and cursor.lsid == transaction.lsid:
                self._tasks.keep(cursors.end_transaction(cursor, is_routed=transaction.is_routed))

    async def _decided(
        self, transaction: SessionTransaction, prepared: PreparedTransaction
    ) -> None:
        """Count a prepared transaction once its decision has taken effect."""
        await prepared.ended.wait()
        self._count(transaction)

    def _count(self, transaction: SessionTransaction) -> None:
        """Count a finished transaction, and log it if it was slow."""
        reporting.log_slow(self._log, self._world.clock, self._slow_ms(), transaction)
        self.metrics.ended(
            self._world.clock.monotonic() - transaction.began,
            committed=transaction.is_committed,
            prepared=transaction.work.prepared is not None,
        )

    def _expire(self, transaction: SessionTransaction) -> None:
        """Abort a transaction at its time limit. A running command fails at its next step."""
        self._log.info(
            20707,
            "Aborting transaction because it has been running for longer than "
            "'transactionLifetimeLimitSeconds'",
            sessionId=transaction.lsid.document,
            txnNumber=transaction.number,
        )
        transaction.work.end()

    def idle(self) -> list[SessionTransaction]:
        """Return the open transactions that have no running command."""
        return [txn for txn in self.latest.values() if txn.is_open and not txn.running]

    def end_part(self, lsid: SessionId, number: int) -> None:
        """Abort this shard's part of a transaction, if it is open and not prepared."""
        known = self.latest.get(lsid)
        if known is not None and known.number == number:
            known.work.end()

    def end_session(self, lsid: SessionId) -> None:
        """Abort a session's open transaction."""
        known = self.latest.get(lsid)
        if known is not None:
            known.work.end()

    def forget_session(self, lsid: SessionId) -> None:
        """Abort the transaction of an ended session and remove it from the table."""
        self.end_session(lsid)
        self.latest.pop(lsid, None)
        self.begun_writes.pop(lsid, None)

    def forget_all(self) -> None:
        """Abort all open transactions and clear the table, on step-down."""
        known, self.latest = self.latest, {}
        for transaction in known.values():
            transaction.work.end()


def session_of(request: Request) -> tuple[SessionId, int]:
    """Return the session id and transaction number of a command in a transaction."""
    lsid, number = request.generic.lsid, request.generic.txn_number
    assert lsid is not None, "checked with the generic arguments"
    assert number is not None, "checked with the generic arguments"
    return lsid, number


def shown(lsid: SessionId) -> str:
    """Format a session id as MongoDB does in error messages."""
    uuid = Binary(lsid.id, UUID_SUBTYPE).as_uuid()
    return f"{uuid} - {b64encode(lsid.uid).decode()} -  - "


def aborted(number: int) -> MongoError:
    """Return the error for a command of a transaction that was aborted."""
    return MongoError(
        Code.NO_SUCH_TRANSACTION, f"Transaction with {{ txnNumber: {number} }} has been aborted."
    )


def committed(number: int) -> MongoError:
    """Return the error for a command of a transaction that was committed."""
    return MongoError(
        Code.TRANSACTION_COMMITTED,
        f"Transaction with {{ txnNumber: {number} }} has been committed.",
    )
