"""The transactions of the sessions that a router serves.

Every shard that a transaction reaches has a part of it. The first command there begins the part,
whoever makes it: the client's own messages go on as they came, and what the router asks besides is
made a part as well. With read concern `snapshot` all parts read at one time, which the router
chooses.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from bson.int64 import Int64
from msgspec.structs import replace

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_router.catalog.routing_table import STALE_CODES, RoutingTable
from psdb_router.servers.messages import is_error, observe_cluster_time
from psdb_router.servers.shards import Shard
from psdb_server.dispatch.command import RawReply, Request
from psdb_wire.connection import Connection
from psdb_wire.frames import BODY_AT, Message, append_fields, build_op_msg
from psdb_world.hybrid_clock import HybridClock

_TRANSACTION_FIELDS: Final = frozenset(
    {"autocommit", "lsid", "readConcern", "startTransaction", "txnNumber", "writeConcern"}
)


class Participant:
    """A transaction's part on one shard.

    Attributes:
        channel: The way to the shard.
        shard: Its name.
        begun: The shard knows the transaction.
        writes: A command that writes has been sent there.

    """

    __slots__ = ("begun", "channel", "shard", "writes")

    def __init__(self, channel: Shard, shard: str) -> None:
        self.channel = channel
        self.shard = shard
        self.begun = self.writes = False


class RoutedTransaction:
    """One transaction of one session.

    Args:
        routing: Names the shards.
        clock: The cluster time.
        session: Whose, as commands name it.
        number: Its `txnNumber`.
        read_concern: That of its first command.

    Attributes:
        lsid, number: Whose, and its `txnNumber`.
        parts: By the ways to their shards, in the order in which they were reached.
        ended: Its commit or abort has come by.
        are_reads_confirmed: What it has read where it has not written will not be undone.
        refused: Why it was ended here; None where it was not.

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
        self._chooses_time = (
            self._read_concern.get("level") == "snapshot"
            and "atClusterTime" not in self._read_concern
        )
        self.participants: dict[Shard, Participant] = {}
        self.ended = self.reads_confirmed = False
        self.abort_cause: MongoError | None = None
        if self._chooses_time:
            self._choose_time()

    # -- what goes to the shards -----------------------------------------------------------------

    async def forward(
        self, connection: Connection, channel: Shard, message: Message
    ) -> bytes | None:
        """Send a message to a shard as a part of the transaction; return the reply."""
        participant = self.participants.get(channel)
        if participant is None:
            participant = Participant(channel, self._routing.name_of(channel))
            self.participants[channel] = participant
        body = message.decoded
        assert body is not None, "the router has decoded it"
        participant.writes = participant.writes or next(iter(body)) in _WRITING
        reply = await channel.forward(connection, self._message(message, body, participant))
        if reply is not None:
            observe_cluster_time(self._clock, reply)
        if not participant.begun:
            participant.begun = code_of(reply) not in _NOT_BEGUN
        return reply

    def _choose_time(self) -> None:
        """Choose the time at which all parts read: the latest that is known here.

        No client has seen a later one by this router, so `afterClusterTime` is met.
        """
        clock = self._clock
        time = clock.now if clock.now.time else clock.tick()
        self._read_concern = {"level": "snapshot", "atClusterTime": time}

    async def restart(self) -> bool:
        """Choose another time, for the first statement to be run once more; False: not again.

        A shard that has kept no old versions yet does so from the first time it is asked for them.
        """
        if not self._chooses_time:
            return False
        self._chooses_time = False
        if not await abort_participants(self):
            return False  # a shard may still have what it did
        self.participants = {}
        self._choose_time()
        return True

    def _message(self, message: Message, body: Document, participant: Participant) -> Message:
        """Return a message as the shard has to see it: the first one there begins the part."""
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
        """Return what makes a command a part of it; for a shard that knows it, or one that does."""
        fields: Document = {
            "lsid": self._session,
            "txnNumber": Int64(self.number),
            "autocommit": False,
        }
        if participant is not None and not participant.begun:
            fields["startTransaction"] = True
            if self._read_concern:
                fields["readConcern"] = self._read_concern
        # The shard may not have heard yet of the time at which the transaction reads, or has
        # written elsewhere: what it writes now comes after that in change streams.
        fields["$clusterTime"] = {"clusterTime": self._clock.now}
        return fields

    def commit_participants(self) -> list[Document]:
        """Return the `participants` argument of `coordinateCommitTransaction`."""
        host_of = self._routing.host_of
        return [
            {"shard": participant.shard, "host": host_of(participant.shard)}
            for participant in self.writers
        ]

    @property
    def writers(self) -> list[Participant]:
        """The parts that have written; the first one's shard knows how the transaction ends."""
        return [
            participant
            for participant in self.participants.values()
            if participant.writes and participant.begun
        ]


_WRITING: Final = frozenset(
    {"bulkWrite", "create", "createIndexes", "delete", "findAndModify", "insert", "update"}
)
_NOT_BEGUN: Final = STALE_CODES | {int(Code.SNAPSHOT_TOO_OLD)}
"""With these errors a shard refuses a command before it makes it a part of the transaction."""


def code_of(reply: Any) -> int:
    """Return the code of a shard's reply that is an error, else 0."""
    if type(reply) is not bytes or not is_error(reply[BODY_AT:]):
        return 0
    code: int = bson_codec.decode(reply[BODY_AT:]).get("code", 0)
    return code


def with_body(message: Message, body: Document) -> Message:
    """Return a message with another body."""
    raw_body = bson_codec.encode(body)
    raw = build_op_msg(message.request_id, 0, raw_body, sequences=message.sequences)
    return replace(
        message, raw=raw, body=raw_body, flags=0, decoded=body, generic=None, compressor=None
    )


class RoutedTransactions:
    """The latest transaction of each session, as far as this router has served it."""

    def __init__(self, routing: RoutingTable, clock: HybridClock) -> None:
        self._routing = routing
        self._clock = clock
        self.latest: dict[SessionId, RoutedTransaction] = {}
        self._aborting: list[asyncio.Task[bool]] = []

    def create(self, session: Document, number: int, read_concern: Document) -> RoutedTransaction:
        """Create a transaction without registering it as the session's latest."""
        return RoutedTransaction(self._routing, self._clock, session, number, read_concern)

    async def enter(self, request: Request) -> RoutedTransaction:
        """Return the transaction that a command is part of, begun by it or before.

        Raises:
            MongoError: 225 for a number that the session has left, 251 for one that this router
                has not seen begin, or has ended.

        """
        current, generic = self.find(request), request.generic
        if generic.start_transaction:
            assert generic.txn_number is not None, "checked with the generic arguments"
            if current is not None:
                raise MongoError(
                    Code.CONFLICTING_OPERATION_IN_PROGRESS,
                    f"txnNumber {current.number} for session {current.lsid.id.hex()} already started",
                )
            begun = self.create(request.body["lsid"], generic.txn_number, generic.read_concern)
            earlier = self.latest.get(begun.lsid)
            self.latest[begun.lsid] = begun
            if earlier is not None:
                await self.abort(earlier)
            return begun
        if current is None:
            raise unknown(request)
        if current.abort_cause is not None:
            raise aborted(current)
        return current

    def find(self, request: Request) -> RoutedTransaction | None:
        """Return the transaction that a command names, None where this router has not seen it."""
        generic = request.generic
        assert generic.lsid is not None, "checked with the generic arguments"
        assert generic.txn_number is not None, "checked with the generic arguments"
        current = self.latest.get(generic.lsid)
        if current is not None and generic.txn_number < current.number:
            raise MongoError(
                Code.TRANSACTION_TOO_OLD,
                f"txnNumber {generic.txn_number} is less than last txnNumber {current.number} seen "
                f"in session {current.lsid.id.hex()}",
            )
        return current if current is not None and current.number == generic.txn_number else None

    async def abort(self, transaction: RoutedTransaction) -> None:
        """End a transaction on its shards, which would else end it when its time is over."""
        if transaction.ended:
            return
        transaction.ended = True
        await abort_participants(transaction)

    def abort_soon(self, transaction: RoutedTransaction) -> None:
        """End a transaction for which nobody waits any more, as others may wait for its end."""
        task = asyncio.get_running_loop().create_task(abort_participants(transaction))
        self._aborting.append(task)
        task.add_done_callback(self._aborting.remove)

    def forget(self, lsid: SessionId) -> None:
        """Forget a session that has ended; its shards are told as well."""
        self.latest.pop(lsid, None)


def unknown(request: Request) -> MongoError:
    """Return the error for a transaction that this router has not seen begin."""
    return MongoError(
        Code.NO_SUCH_TRANSACTION,
        f"cannot continue txnId {request.generic.txn_number} for session "
        f"{request.generic.lsid.id.hex() if request.generic.lsid else ''} with txnRetryCounter 0",
    )


def aborted(transaction: RoutedTransaction) -> MongoError:
    """Return the error for a transaction that was ended here."""
    return MongoError(
        Code.NO_SUCH_TRANSACTION, f"Transaction {transaction.number} has been aborted."
    )


async def abort_participants(transaction: RoutedTransaction) -> bool:
    """End all parts of a transaction; False when a shard has not said so, and time does it."""

    async def end(participant: Participant) -> bool:
        try:
            await participant.channel.command(
                "admin", {"abortTransaction": 1, **transaction.fields()}
            )
        except MongoError as error:
            return error.code == Code.NO_SUCH_TRANSACTION
        return True

    return all(
        await asyncio.gather(
            *(
                end(participant)
                for participant in transaction.participants.values()
                if participant.begun
            )
        )
    )


def with_recovery_token(reply: Any, transaction: RoutedTransaction) -> Any:
    """Return a reply with what lets another router ask how the transaction has ended.

    The shard that it names is the first one written to: who has only read may begin anew.
    """
    writers = transaction.writers
    token: Document = {"recoveryToken": ({"recoveryShardId": writers[0].shard} if writers else {})}
    if type(reply) is dict:
        return reply | token
    elements = bson_codec.encode(token)[4:-1]
    if type(reply) is RawReply:
        return RawReply(reply.elements + elements)
    return append_fields(reply, elements) if type(reply) is bytes else reply
