"""Writers, which apply a statement's effects as a plain, retryable or transactional write.

A statement never opens a write unit itself. It uses the writer chosen at the start of its command:

- `Writer`: each unit immediately becomes a log entry.
- `RetryableWriter`: the entry also holds the statements' results. If a client resends the same
  `lsid`, `txnNumber` and statement, the result comes from the session's record and nothing is
  executed (the drivers' "Retryable Writes" specification).
- `TransactionWriter`: effects are staged, and nothing is logged until the transaction commits.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import pausable
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.transactions.sessions import Transactions
from psdb_store.engine import Engine, WriteUnit
from psdb_store.log.retry_images import RetryImages
from psdb_store.records.change_set import ChangeSet
from psdb_store.records.collection import Collection, Record
from psdb_store.records.rows import Rows
from psdb_store.transactions.transaction import Claim, Transaction

type Unit = WriteUnit | Transaction
"""The destination of a statement's effects."""
type Computed = ChangeSet | Claim
"""A large write that is computed before its unit opens."""


class Writer:
    """Logs each write unit immediately.

    Args:
        op: The operation that writes.
        by: The name of the operation, as recorded in the log; see `Engine.unit`.

    Attributes:
        retryable: Each statement takes effect once, however often it is sent.
        all_or_nothing: An error stops the remaining statements.
        discarded: The consecutive batches that were outdated before `store` could write them.
    """

    __slots__ = ("_by", "_engine", "discarded", "op")
    retryable = False
    all_or_nothing = False

    def __init__(self, engine: Engine, op: Operation, by: str) -> None:
        self.op = op
        self._engine = engine
        self._by = by
        self.discarded = 0

    def latest_records(self, c: Collection) -> Callable[[int], Record | None]:
        """Return the function that gives the version of a record that a write would replace."""
        return c.records.get

    def unit(self) -> Unit:
        """Open a write unit. Do not await before `commit`."""
        self.op.check_complete()
        return self._engine.unit(self._by)

    @pausable
    def compute(self, rows: Rows) -> Computed:
        """Do the work of a large write for `Unit.apply`, with pauses. Raises like `Unit.write`."""
        return ChangeSet(self._engine.writer, self._by, is_large=True).compute([rows])

    def result(self, index: int) -> Document | None:  # noqa: ARG002 -- see `RetryableWriter`
        """Return the stored result of the statement at `index`, if it was already executed."""
        return None

    def retried(self) -> Document:
        """Return the reply field that lists the statements answered from the session's record."""
        return {}

    def record(
        self,
        unit: Unit,
        indexes: Sequence[int],
        result: Document,
        images: RetryImages | None = None,
    ) -> None:
        """Store the result of statements with their effects, if the write is retryable."""

    def is_first_attempt(self, end: int) -> bool:  # noqa: ARG002
        """Return whether `result` is certainly None for the statements before `end`."""
        return True

    def commit(self, unit: Unit) -> None:
        assert type(unit) is WriteUnit, "made by `unit`"
        self._commit(unit)

    def _commit(
        self, unit: WriteUnit, lsid: SessionId | None = None, txn_number: int | None = None
    ) -> None:
        end = self._engine.log_end
        if unit.commit(lsid, txn_number) > end:
            self.op.write_time = self._engine.state.last_at

    def failed(self, error: MongoError) -> bool:  # noqa: ARG002 -- see `TransactionWriter`
        """Handle a statement's error, and return whether to skip the remaining statements."""
        self.op.write_time = None  # the error can stem from a later write of another client
        return self.all_or_nothing


class RetryableWriter(Writer):
    """The writer for a retryable write, which logs statement results with their effects."""

    __slots__ = (
        "_fresh",
        "_history",
        "_numbers",
        "_request",
        "_retried",
        "_session",
        "_txn_number",
    )
    retryable = True

    def __init__(
        self, engine: Engine, transactions: Transactions, request: Request, txn_number: int
    ) -> None:
        super().__init__(engine, request.op, request.command.name)
        session = request.generic.lsid
        assert session is not None, "a transaction number without a session was refused"
        self._session = session
        self._txn_number = txn_number
        self._numbers = request.generic.stmt_ids
        self._request = request
        self._fresh = False
        self._retried: dict[int, None] = {}
        self._history: dict[int, Document] = {}
        transactions.enter_write(session, txn_number)
        known = engine.sessions.get(session)
        if known is not None and txn_number == known.txn_number:
            numbers = self._numbers or (0, inf)
            self._history = known.results_in_range(min(numbers), max(numbers))

    def _number(self, index: int) -> int:
        """Return the statement id of the statement at `index`."""
        if self._numbers is None:
            return index
        if index >= len(self._numbers):
            raise MongoError(
                Code.INVALID_OPTIONS,
                "Number of statement ids must match the number of batch entries",
            )
        return self._numbers[index]

    def result(self, index: int) -> Document | None:
        number = self._number(index)
        earlier = self._history.get(number)
        # MongoDB stores no result of an update that changed nothing, and so sees no retry of it.
        has_written = earlier is not None and (earlier.get("nModified", 1) or "upserted" in earlier)
        if has_written and number not in self._retried:
            counters = self._request.node.operations.counters
            counters.retried_commands += not self._retried
            counters.retried_statements += 1
            self._retried[number] = None
        return earlier

    def retried(self) -> Document:
        return {"retriedStmtIds": list(self._retried)} if self._retried else {}

    def record(
        self,
        unit: Unit,
        indexes: Sequence[int],
        result: Document,
        images: RetryImages | None = None,
    ) -> None:
        assert type(unit) is WriteUnit, "made by `unit`"
        if self._request.args.get("new"):  # the oplog shows which image a findAndModify returned
            result = {**result, "new": True}
        numbers = self._numbers
        if numbers is not None and indexes:
            self._number(indexes[-1])  # raises if there are too few
        unit.statements(indexes if numbers is None else map(numbers.__getitem__, indexes), result)
        unit.images = images
        self._fresh = self._fresh or bool(indexes)

    def is_first_attempt(self, end: int) -> bool:
        return not self._history and (self._numbers is None or len(self._numbers) >= end)

    def commit(self, unit: Unit) -> None:
        """Log the unit together with the session id and transaction number."""
        points = self._request.node.fail_points
        if points.active and self._fresh:
            shown = f"{self._session.id.hex()}:{self._txn_number}"
            points.on_transactional_write(self._request.connection, shown)
        assert type(unit) is WriteUnit, "made by `unit`"
        self._commit(unit, self._session, self._txn_number)


class TransactionWriter(Writer):
    """Stages the effects of a command in its transaction."""

    __slots__ = ("_transaction",)
    all_or_nothing = True

    def __init__(self, op: Operation, transaction: Transaction) -> None:
        self.op = op
        self._transaction = transaction
        self.discarded = 0

    def unit(self) -> Unit:
        """Return the transaction, which has the interface of a write unit."""
        self.op.check_complete()
        return self._transaction

    def latest_records(self, c: Collection) -> Callable[[int], Record | None]:
        return self._transaction.state(c).get

    @pausable
    def compute(self, rows: Rows) -> Computed:
        return self._transaction.claim(rows)

    def commit(self, unit: Unit) -> None:
        """Do nothing: the transaction's commit applies the staged effects."""

    def failed(self, error: MongoError) -> bool:
        """Abort the transaction, as any error does.

        A stale-version error fails the whole command. Otherwise the router would retry only the
        remaining statements, although the earlier ones have been rolled back.
        """
        self._transaction.end()
        if error.code in (Code.STALE_CONFIG, Code.STALE_DB_VERSION):
            raise error
        return self.all_or_nothing


class RefusingWriter(Writer):
    """Fails each statement of a retryable write to a collection that is not replicated."""

    __slots__ = ("_ns",)
    retryable = True

    def __init__(self, engine: Engine, request: Request) -> None:
        super().__init__(engine, request.op, request.command.name)
        self._ns = request.op.ns

    def result(self, index: int) -> Document | None:  # noqa: ARG002 -- no statement may run
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            f"retryable writes is not supported for unreplicated ns: {self._ns}",
        )

    def is_first_attempt(self, end: int) -> bool:  # noqa: ARG002
        return False


class WriterFactory:
    """Chooses the kind of `Writer` that a command needs."""

    def __init__(self, storage: Storage, transactions: Transactions) -> None:
        self._storage = storage
        self._transactions = transactions

    def for_request(self, request: Request) -> Writer:
        """Return a command's writer. Raises TransactionTooOld (225) for a stale `txnNumber`."""
        if request.op.snapshot is not None:
            return TransactionWriter(request.op, request.op.snapshot)
        txn_number = request.generic.txn_number
        if txn_number is None or request.generic.lsid is None:
            return Writer(self._storage.engine, request.op, request.command.name)
        if self._storage.is_unreplicated:
            return RefusingWriter(self._storage.engine, request)
        return RetryableWriter(self._storage.engine, self._transactions, request, txn_number)
