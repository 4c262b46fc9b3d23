"""The transactions of the sessions that a member serves.

Of each session the latest one is known here, open or ended. A commit is noted in the session's
record as well, which is part of the log: so one that is sent again gets its first answer from any
later primary. One that was open when leadership was lost is known to nobody, and 251 has the client
run it again as a whole.
"""

from __future__ import annotations

import asyncio
from base64 import b64encode
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from bson.binary import UUID_SUBTYPE, Binary

from psdb_base.errors import Code, MongoError
from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_server.dispatch.command import Request
from psdb_server.parameters import Parameters
from psdb_server.sessions.cursors import Cursors
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.core.tasks import BackgroundTasks
from psdb_shardsvr.transactions import describing
from psdb_shardsvr.transactions.metrics import TransactionMetrics
from psdb_shardsvr.transactions.session_transaction import SessionTransaction
from psdb_shardsvr.transactions.snapshot_reads import History
from psdb_store.transactions.prepared import OUTCOME, Prepared
from psdb_world.ports import World

if TYPE_CHECKING:
    from psdb_shardsvr.coordination.coordinator import Coordinator

LIFETIME: Final = "transactionLifetimeLimitSeconds"


class Transactions:
    """The latest transaction of each session.

    Attributes:
        latest: That of each session.
        committing: Commits over several shards that this one sees to.
        metrics: What `serverStatus` tells of them.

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
        self.committing: dict[tuple[SessionId, int], Coordinator[Any]] = {}
        self.metrics = TransactionMetrics()

    # -- beginning and going on ------------------------------------------------------------------

    def enter(self, request: Request) -> SessionTransaction:
        """Return the transaction that a command is part of, begun by it or before.

        Raises:
            MongoError: 225 when the session has gone on, 251 and 256 for one that has ended or
                that nobody has begun, 117 for one that is begun twice.

        """
        lsid, number = session_of(request)
        self._check_prepared(lsid, number)
        known = self._current(lsid, number)
        if request.generic.start_transaction:
            if self.active(lsid) == number and not _may_repeat_start(request, known):
                raise MongoError(
                    Code.CONFLICTING_OPERATION_IN_PROGRESS,
                    "Only servers in a sharded cluster can start a new transaction at the active "
                    "transaction number",
                )
            if known is not None and known.is_open:
                return known
            return self.begin(lsid, number, request.generic.read_concern)
        if known is None:
            raise self._unknown(lsid, number)
        if known.is_committed:
            raise committed(number)
        if not known.is_open:
            raise aborted(number)
        return known

    def ending(self, request: Request) -> SessionTransaction | None:
        """Return the open transaction that a command is to end, None when it was committed.

        Raises:
            MongoError: 225 and 251, as `enter`; 267 for one that is prepared.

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
        """Begin a session's next transaction."""
        earlier = self.latest.get(lsid)
        if earlier is not None:
            earlier.work.end()
        now = self._world.clock.monotonic()
        time = read_concern.get("atClusterTime")
        if time is not None:
            self._history.note_read()
        work = self._storage.engine.transactions.begin(time)
        begun = SessionTransaction(work, (lsid, number), read_concern, now)
        begun.work.on_end = lambda: self._ended(begun)
        begun.lifetime_seconds = self._parameters[LIFETIME]
        begun.timer = asyncio.get_running_loop().call_later(
            begun.lifetime_seconds, self._expire, begun
        )
        self.latest[lsid] = begun
        self.metrics.started += 1
        return begun

    def rollback(self, begun: SessionTransaction, earlier: SessionTransaction | None) -> None:
        """Undo `begin`, for its command to be run once more."""
        begun.work.on_end = lambda: None
        begun.work.end()
        assert begun.timer is not None
        begun.timer.cancel()
        self.metrics.started -= 1
        del self.latest[begun.lsid]
        if earlier is not None:
            self.latest[begun.lsid] = earlier

    def _current(self, lsid: SessionId, number: int) -> SessionTransaction | None:
        """Return the session's transaction of a number; raise 225 for a number that it has left."""
        self.check_number(lsid, number)
        known = self.latest.get(lsid)
        return known if known is not None and known.number == number else None

    def check_number(self, lsid: SessionId, number: int) -> None:
        """Raise 225 for a number that a session has left."""
        active, known = self.active(lsid), self.latest.get(lsid)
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
        """Return the highest number that a session has used here."""
        known, record = self.latest.get(lsid), self._storage.engine.sessions.get(lsid)
        return max(
            -1 if known is None else known.number, -1 if record is None else record.txn_number
        )

    def was_committed(self, lsid: SessionId, number: int) -> bool:
        """Tell whether the session's record says that a transaction was committed."""
        record = self._storage.engine.sessions.get(lsid)
        return (
            record is not None
            and record.txn_number == number
            and OUTCOME in record.results_about(OUTCOME, OUTCOME)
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
        """Note a retryable write: one with a higher number ends the session's open transaction.

        Raises:
            MongoError: 217 for the number of a transaction, 225 for a lower one.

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
            or self._storage.engine.state.prepared.get(lsid, number) is not None  # a predecessor's
        ):
            raise MongoError(
                Code.INCOMPLETE_TRANSACTION_HISTORY,
                "Cannot retry a retryable write that has been converted into a transaction",
            )
        if known is not None:
            known.work.end()

    # -- ending ----------------------------------------------------------------------------------

    def _ended(self, transaction: SessionTransaction) -> None:
        """Take note that one has ended, by itself or by others, or that it was prepared."""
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
                self._tasks.keep(cursors.kill(cursor.id))

    async def _decided(self, transaction: SessionTransaction, prepared: Prepared) -> None:
        """Count one that was prepared when its decision has taken effect."""
        await prepared.ended
        self._count(transaction)

    def _count(self, transaction: SessionTransaction) -> None:
        """Count one that has ended; log it when it took long."""
        describing.log_slow(self._log, self._world.clock, self._slow_ms(), transaction)
        self.metrics.ended(
            committed=transaction.is_committed, prepared=transaction.work.prepared is not None
        )

    def _expire(self, transaction: SessionTransaction) -> None:
        """End a transaction that has lasted for too long; its command fails at the next step."""
        self._log.info(
            20707,
            "Aborting transaction because it has been running for longer than "
            "'transactionLifetimeLimitSeconds'",
            sessionId=transaction.lsid.document,
            txnNumber=transaction.number,
        )
        transaction.work.end()

    def idle(self) -> list[SessionTransaction]:
        """Return the open transactions of which no command is running."""
        return [one for one in self.latest.values() if one.is_open and not one.running]

    def end_part(self, lsid: SessionId, number: int) -> None:
        """End a transaction's part, if it is open and not prepared."""
        known = self.latest.get(lsid)
        if known is not None and known.number == number:
            known.work.end()

    def end_session(self, lsid: SessionId) -> None:
        """End a session's open transaction."""
        known = self.latest.get(lsid)
        if known is not None:
            known.work.end()

    def forget_session(self, lsid: SessionId) -> None:
        """Forget a session that has ended itself."""
        self.end_session(lsid)
        self.latest.pop(lsid, None)

    def forget_all(self) -> None:
        """End all, and know none any more: this member has stepped down."""
        known, self.latest = self.latest, {}
        for transaction in known.values():
            transaction.work.end()


def session_of(request: Request) -> tuple[SessionId, int]:
    """Return the session and number of a command that is part of a transaction."""
    lsid, number = request.generic.lsid, request.generic.txn_number
    assert lsid is not None, "checked with the generic arguments"
    assert number is not None, "checked with the generic arguments"
    return lsid, number


def _may_repeat_start(request: Request, known: SessionTransaction | None) -> bool:
    """Tell whether a router may have sent the first command of a transaction again."""
    routed = request.message.routed or request.generic.routed
    return routed is not None and known is not None and not known.is_committed


def shown(lsid: SessionId) -> str:
    """Return a session's id as it stands in messages."""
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
