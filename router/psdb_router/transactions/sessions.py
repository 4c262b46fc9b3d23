"""Tracks the transaction of each session and the shards that participate in it.

The first command that reaches a shard starts the transaction there, whether it is the client's
message or a subrequest of the router. Messages are forwarded unchanged where their transaction
fields are already right for the shard. With read concern `snapshot`, the router chooses one cluster
time at which all participants read.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from bson.int64 import Int64
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.sharding.shard_versions import CONFIG_SHARD
from psdb_router.catalog.routing_table import RoutingTable
from psdb_router.foreign.database import ForeignDatabase
from psdb_router.foreign.transactions import ForeignTransaction, moved_during_transaction
from psdb_router.housekeeping import Housekeeping
from psdb_router.transactions.history import ShardHistory
from psdb_router.transactions.metrics import UNCOUNTED, Progress, TransactionMetrics
from psdb_server.declarations.model import Kind
from psdb_server.declarations.table import declaration_of
from psdb_server.dispatch.command import RawReply, Request
from psdb_server.dispatch.error_labels import STALE_CODES
from psdb_server.peers.messages import is_error
from psdb_server.peers.shards import Shard
from psdb_wire.connection import Connection
from psdb_wire.frames import BODY_AT, Message, append_fields, build_op_msg
from psdb_world.background import BackgroundTasks
from psdb_world.hybrid_clock import HybridClock

_TRANSACTION_FIELDS: Final = frozenset(
    {"autocommit", "lsid", "readConcern", "startTransaction", "txnNumber", "writeConcern"}
)


class Participant:
    """A shard that takes part in a transaction.

    Attributes:
        shard: The shard's name.
        begun: Whether the shard has started the transaction.
        starting: Set once the latest command that may start the transaction there has ended.
        writes: Whether a write command has been sent to the shard.
    """

    __slots__ = ("begun", "channel", "shard", "starting", "writes")

    def __init__(self, channel: Shard, shard: str) -> None:
        self.channel = channel
        self.shard = shard
        self.begun = self.writes = False
        self.starting: asyncio.Event | None = None


class RoutedTransaction:
    """The router's state of one transaction.

    Args:
        session: The `lsid` document of the session.
        number: The `txnNumber`.
        read_concern: The read concern of the first statement.

    Attributes:
        chooses_time: Whether the router may choose the time of its snapshot, or choose it again.
        participants: The participants by channel, in the order in which they were contacted.
        foreign: The channel to the only participant, if that is a shard of another engine.
        ended: Whether a commit or abort has been started.
        committed: Whether a commit through this router has succeeded.
        reads_confirmed: Whether the read-only participants have confirmed that their reads cannot
            be rolled back.
        abort_cause: The error for which the router aborted the transaction, if it did.
        execution: For a converted retryable write, identifies this execution of it. A retry may
            run at the same time with the same `txnNumber`, and must not join this transaction.
    """

    def __init__(
        self,
        routing: RoutingTable,
        clock: HybridClock,
        session: Document,
        number: int,
        read_concern: Document,
    ) -> None:
        self._routing = routing
        self._clock = clock
        self.lsid = SessionId.read(session)
        self.number = number
        self._session = session
        self._read_concern = read_concern
        self.chooses_time = (
            self._read_concern.get("level") == "snapshot"
            and "atClusterTime" not in self._read_concern
        )
        self.participants: dict[Shard, Participant] = {}
        self.foreign: ForeignTransaction | None = None
        self._native_databases: set[str] = set()
        self._confirmed_databases: set[str] = set()
        self.ended = self.committed = self.reads_confirmed = False
        self.abort_cause: MongoError | None = None
        self.execution: bytes | None = None
        self.progress = UNCOUNTED
        if self.chooses_time:
            self.choose_time()

    async def forward(
        self, connection: Connection, channel: Shard, message: Message
    ) -> bytes | None:
        """Send a message to a shard as part of the transaction; return the raw reply."""
        body = message.decoded
        assert body is not None, "the router decodes every command"
        if channel is not self.foreign and (self.foreign or isinstance(channel, ForeignDatabase)):
            channel = await self._confine_to_engine(channel)
        if self.foreign is None:
            self._native_databases.add(body.get("$db", ""))
        participant = self.participants.get(channel)
        if participant is None:
            shard = self.foreign.shard if self.foreign else self._routing.name_of(channel)
            participant = self.participants[channel] = Participant(channel, shard)
            self.progress.contacted()
        participant.writes = participant.writes or declaration_of(body).kind in _WRITING
        message = self._message(message, body, participant)
        message.internal = message.internal or self.execution is not None  # no client may send it
        if participant.begun:
            reply = await channel.forward(connection, message)
        else:
            started = participant.starting = asyncio.Event()
            try:
                reply = await channel.forward(connection, message)
            finally:
                started.set()
        if not participant.begun:
            participant.begun = code_of(reply) not in _NOT_BEGUN
            if self.foreign and not participant.begun:  # the database has moved back
                self.foreign, self.participants = None, {}
        if message.routed is not None and not code_of(reply):
            self._confirmed_databases.add(body.get("$db", ""))
        return reply

    def check_not_dropped(self, missing_db: str) -> None:
        """Raise NoSuchTransaction (251) if the transaction has used a database that is now missing.

        The drop has aborted the transaction on the database's own shard. Any other shard would
        start it again, and answer as for an empty database.
        """
        if missing_db in self._confirmed_databases:
            raise MongoError(
                Code.NO_SUCH_TRANSACTION,
                f"the transaction was aborted because database {missing_db} was dropped",
            )

    async def _confine_to_engine(self, channel: Shard) -> Shard:
        """Return the channel for a statement if it or the transaction involves a foreign shard.

        Raises CommandNotSupported (115) if the transaction would span that shard and another one,
        or NoSuchTransaction (251) if that is so only because a database has moved since it began.
        """
        if isinstance(channel, ForeignDatabase):
            if not channel.has_transactions:
                return channel  # it rejects the statement
            if self.foreign is None and not any(p.begun for p in self.participants.values()):
                self.participants = {}
                self.foreign = ForeignTransaction(
                    channel, self.fields(), ignores_read_time=self.chooses_time
                )
            if self.foreign is not None and self.foreign.shard == channel.shard:
                self.foreign.add(channel)
                return self.foreign
            if channel.name in self._native_databases:
                raise moved_during_transaction(channel.name)
            try:
                await channel.confirm_placement()
            except MongoError as error:
                if error.code != Code.STALE_DB_VERSION:
                    raise
                self._routing.forget(channel.name)
                raise moved_during_transaction(channel.name) from None
        if self.foreign is not None:
            await self.foreign.check_not_moved()
        raise MongoError(
            Code.COMMAND_NOT_SUPPORTED,
            "a transaction that uses a shard of another engine cannot use any other shard",
        )

    def choose_time(self) -> None:
        """Choose the latest known cluster time as the snapshot time of all participants.

        No client has seen a later time through this router, so `afterClusterTime` is satisfied.
        """
        self._read_concern = {"level": "snapshot", "atClusterTime": self._clock.now}

    async def restart(self) -> bool:
        """Abort and choose a new snapshot time; return whether the first statement may be rerun.

        This is allowed once. A shard that has restarted keeps no old versions, so the first choice
        can be too early.
        """
        if not self.chooses_time:
            return False
        self.chooses_time = False
        if not await abort_participants(self):
            return False  # a shard may still hold the effects of the first attempt
        self.foreign, self.participants = None, {}
        self.choose_time()
        return True

    def _message(self, message: Message, body: Document, participant: Participant) -> Message:
        """Return the message to send: only the first one to a shard has `startTransaction`."""
        if "autocommit" in body and "startTransaction" in body and not participant.begun:
            if "atClusterTime" not in self._read_concern:
                return message
        elif "autocommit" in body and participant.begun and "startTransaction" not in body:
            return message
        return with_body(message, self._command(body, participant))

    def _command(self, command: Document, participant: Participant) -> Document:
        fields = {name: value for name, value in command.items() if name not in _TRANSACTION_FIELDS}
        return {**fields, **self.fields(participant)}

    def fields(self, participant: Participant | None = None) -> Document:
        """Return a command's transaction fields; they start it on a participant that is new."""
        fields: Document = {
            "lsid": self._session,
            "txnNumber": Int64(self.number),
            "autocommit": False,
        }
        if participant is not None and not participant.begun:
            fields["startTransaction"] = True
            if self.execution is not None:
                fields["$execution"] = self.execution
            if self._read_concern:
                fields["readConcern"] = self._read_concern
        return fields

    def commit_participants(self, *readers: Participant) -> list[Document]:
        """Return the `participants` argument of `coordinateCommitTransaction`."""
        host_of = self._routing.host_of
        return [
            {"shard": participant.shard, "host": host_of(participant.shard)}
            for participant in (*self.writers, *readers)
        ]

    @property
    def writers(self) -> list[Participant]:
        """The participants that have written. The first is the coordinator and recovery shard.

        The config servers come last, because they cannot coordinate other shards.
        """
        writers = [one for one in self.participants.values() if one.writes and one.begun]
        if len(writers) > 1:
            writers.sort(key=lambda one: one.shard == CONFIG_SHARD)
        return writers


_WRITING: Final = (Kind.WRITE, Kind.DDL)
_NOT_BEGUN: Final = STALE_CODES | {
    int(Code.INCOMPLETE_TRANSACTION_HISTORY),
    int(Code.SNAPSHOT_TOO_OLD),
}
"""Errors with which a shard rejects a command before it starts the transaction."""


def code_of(reply: Any) -> int:
    """Return the error code of a shard's raw reply, or 0 if it is not an error."""
    if type(reply) is not bytes or not is_error(reply[BODY_AT:]):
        return 0
    code: int = bson_codec.decode(reply[BODY_AT:]).get("code", 0)
    return code


def with_body(message: Message, body: Document) -> Message:
    raw_body = bson_codec.encode(body)
    raw = build_op_msg(message.request_id, 0, raw_body, sequences=message.sequences)
    return replace(
        message,
        raw=raw,
        body=raw_body,
        flags=0,
        decoded=body,
        generic=None,
        compressor=None,
        overrides=None,  # `body` has the session, which may be a child of the client's
    )


class RoutedTransactions:
    """The latest transaction of each session that has used this router."""

    def __init__(
        self,
        routing: RoutingTable,
        clock: HybridClock,
        history: ShardHistory,
        tasks: BackgroundTasks,
        housekeeping: Housekeeping,
    ) -> None:
        self._housekeeping = housekeeping
        self._history = history
        self._routing = routing
        self._clock = clock
        self.latest: dict[SessionId, RoutedTransaction] = {}
        self.metrics = TransactionMetrics()
        self._tasks = tasks

    def describe(self, busy: set[SessionId | None]) -> Document:
        """Return the section of `serverStatus`, given the sessions that are running a command."""
        sessions = {lsid for lsid, one in self.latest.items() if one.progress.is_open}
        return self.metrics.describe(len(sessions), len(sessions & busy))

    def create(self, session: Document, number: int, read_concern: Document) -> RoutedTransaction:
        """Create a transaction without registering it as the session's latest."""
        return RoutedTransaction(self._routing, self._clock, session, number, read_concern)

    async def enter(self, request: Request) -> RoutedTransaction:
        """Return the transaction that a statement starts or continues.

        Raises TransactionTooOld (225) if the session has moved on to a higher number, and
        NoSuchTransaction (251) if this router has not seen the transaction start.
        """
        current, generic = self.find(request), request.generic
        if generic.start_transaction:
            assert generic.txn_number is not None, "checked with the generic arguments"
            if current is not None:
                raise MongoError(
                    Code.CONFLICTING_OPERATION_IN_PROGRESS,
                    f"txnNumber {current.number} for session {current.lsid.id.hex()} "
                    "already started",
                )
            begun = self.create(request.body["lsid"], generic.txn_number, generic.read_concern)
            begun.progress = Progress(self.metrics)
            earlier = self.latest.get(begun.lsid)
            self.latest[begun.lsid] = begun
            if earlier is not None and not earlier.ended:
                await self._housekeeping.release(self.abort(earlier))
            if begun.chooses_time and await self._history.enable():
                begun.choose_time()
            return begun
        if current is None:
            raise unknown(request)
        if current.abort_cause is not None:
            # As in MongoDB, only the aborted participants reject a statement. A new one starts the
            # transaction, which can never commit and must therefore be aborted again.
            current.ended = False
        if current.committed:
            raise already_committed(current.number)
        return current

    def find(self, request: Request) -> RoutedTransaction | None:
        """Return the transaction that a command refers to, or None if it is unknown here."""
        generic = request.generic
        assert generic.lsid is not None, "checked with the generic arguments"
        assert generic.txn_number is not None, "checked with the generic arguments"
        current = self.latest.get(generic.lsid)
        if current is not None and generic.txn_number < current.number:
            raise MongoError(
                Code.TRANSACTION_TOO_OLD,
                f"txnNumber {generic.txn_number} is less than last txnNumber {current.number} "
                f"seen in session {current.lsid.id.hex()}",
            )
        return current if current is not None and current.number == generic.txn_number else None

    async def abort(self, transaction: RoutedTransaction) -> None:
        """Abort a transaction on its shards, which would otherwise wait for it to expire."""
        if transaction.ended:
            return
        transaction.ended = True
        transaction.progress.aborted(transaction.abort_cause)
        await abort_participants(transaction)

    def interrupt(self, transaction: RoutedTransaction, cause: MongoError) -> None:
        """Abort the transaction of an interrupted statement, without waiting for a slow shard."""
        if not transaction.ended:
            transaction.abort_cause, transaction.ended = cause, True
            transaction.progress.aborted(cause)
            self.abort_soon(transaction)

    def abort_soon(self, transaction: RoutedTransaction) -> None:
        """Abort an abandoned transaction in the background, since it may block other writes."""
        self._tasks.keep(abort_participants(transaction))

    def forget(self, lsid: SessionId) -> None:
        """Drop the state of an ended session; `endSessions` notifies the shards separately."""
        transaction = self.latest.pop(lsid, None)
        if transaction is not None and not transaction.ended:
            transaction.progress.aborted(None)


def unknown(request: Request) -> MongoError:
    """Return the error for a transaction that this router has not seen start."""
    return MongoError(
        Code.NO_SUCH_TRANSACTION,
        f"cannot continue txnId {request.generic.txn_number} for session "
        f"{request.generic.lsid.id.hex() if request.generic.lsid else ''} with txnRetryCounter 0",
    )


def aborted(transaction: RoutedTransaction) -> MongoError:
    """Return the error for a transaction that this router has aborted."""
    return MongoError(
        Code.NO_SUCH_TRANSACTION, f"Transaction {transaction.number} has been aborted."
    )


def already_committed(number: int | None) -> MongoError:
    """Return the error for a statement or an abort that follows a commit."""
    return MongoError(
        Code.TRANSACTION_COMMITTED,
        f"Transaction with {{ txnNumber: {number} }} has been committed.",
    )


async def abort_participants(transaction: RoutedTransaction) -> bool:
    """Abort on all participants; return False if one did not confirm and is left to time out."""
    return {0, Code.NO_SUCH_TRANSACTION}.issuperset(await abort_outcomes(transaction))


async def abort_outcomes(transaction: RoutedTransaction) -> list[int]:
    """Abort on all participants, and return the error code of each, or 0."""

    async def end(participant: Participant) -> int:
        try:
            await participant.channel.command(
                "admin", {"abortTransaction": 1, **transaction.fields()}
            )
        except MongoError as error:
            return error.code
        return 0

    participants = list(transaction.participants.values())
    for participant in participants:
        # One shard's error ends a statement early, and the abort must not overtake the others.
        if participant.starting is not None:
            await participant.starting.wait()
    begun = [participant for participant in participants if participant.begun]
    return await asyncio.gather(*map(end, begun))


def with_recovery_token(reply: Any, transaction: RoutedTransaction) -> Any:
    """Add the `recoveryToken`, with which another router can determine the outcome.

    It names the first shard that was written to. A read-only transaction names none, because the
    client can simply run it again.
    """
    writers = transaction.writers
    token: Document = {"recoveryToken": ({"recoveryShardId": writers[0].shard} if writers else {})}
    if writers and transaction.foreign:
        versions = {database.name: database.version for database in transaction.foreign.databases}
        token["recoveryToken"]["databases"] = versions
    if type(reply) is dict:
        return reply | token
    elements = bson_codec.encode(token)[4:-1]
    if type(reply) is RawReply:
        return RawReply(reply.elements + elements)
    return append_fields(reply, elements) if type(reply) is bytes else reply
