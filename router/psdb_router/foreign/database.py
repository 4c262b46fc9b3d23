"""The router's channel to a database on a foreign shard, such as a MongoDB server.

A PSDB shard rejects requests for a database that has moved, but a foreign shard does not check
database versions. The router instead holds a lease from the config server, and the database cannot
move until the lease expires (see `psdb_configsvr.foreign.leases`). A write needs a lease both when
it starts and when it is acknowledged. A read's result is returned only if the database's catalog
entry is known to have been unchanged when the read finished.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_router.config_servers import ConfigServers
from psdb_router.foreign import translation
from psdb_router.foreign.change_streams import truncate_batch
from psdb_router.write_block import check_writable
from psdb_server.auth.grants import AUDIT_FIELD, read_audit_field
from psdb_server.declarations.model import Kind
from psdb_server.declarations.table import declaration_of
from psdb_server.dispatch import replies
from psdb_server.dispatch.error_labels import labeled
from psdb_server.peers.messages import decoded
from psdb_server.peers.selection import only_reads
from psdb_server.peers.shards import Shard, StandaloneServer
from psdb_wire.channel import LocalConnection
from psdb_wire.connection import Connection
from psdb_wire.frames import OP_MSG, Message, build_op_msg, parse
from psdb_wire.pool import ConnectionPool
from psdb_world.ports import World

_RENEW_SECONDS: Final = 0.2
_BLOCKED_POLL_SECONDS: Final = 0.05
_SESSION_SECONDS: Final = 30 * 60


class ForeignChannel(StandaloneServer, ABC):
    """A `Shard` that translates commands for another engine.

    Args:
        reply_times: Returns the encoded `$clusterTime` and `operationTime` of a reply.
        has_error_labels: Whether errors may invite a retry, which requires retryable writes.
    """

    def __init__(self, reply_times: Callable[[], bytes], *, has_error_labels: bool) -> None:
        self.reply_times = reply_times
        self._has_error_labels = has_error_labels

    @abstractmethod
    async def run(
        self, connection: Connection, body: Document, sequences: list[tuple[str, list[bytes]]]
    ) -> bytes:
        """Run a command, and return the elements of its reply."""

    async def forward(self, connection: Connection, message: Message) -> bytes:
        body = message.decoded or bson_codec.decode(message.body)
        if message.grants is not None:  # they may bypass a write block
            body = body | message.grants.audit_field()
        try:
            elements = await self.run(connection, body, message.sequences)
        except MongoError as error:
            failure = labeled(error, body) if self._has_error_labels else error
            elements = replies.document_elements(replies.error_document(failure))
        raw = replies.close_body(elements + self.reply_times())
        return build_op_msg(message.request_id, message.request_id, raw)

    async def command(self, db: str, command: Document) -> Document:
        elements = await self.run(LocalConnection(0), {**command, "$db": db}, [])
        return decoded(replies.close_body(elements))

    def pools(self) -> list[ConnectionPool]:
        """Return no pools: the connections belong to the engine's channel."""
        return []

    async def close(self) -> None:
        """Do nothing: the connections belong to the engine's channel."""


class ForeignDatabase(ForeignChannel):
    """The channel to one database on another engine, valid while its catalog entry is unchanged.

    Args:
        row: The database's document in `config.databases`.
        engine: The description of the engine's capabilities.
        channel: The channel to the engine.
    """

    def __init__(
        self,
        row: Document,
        engine: Document,
        channel: Shard,
        *,
        world: World,
        config: ConfigServers,
        reply_times: Callable[[], bytes],
    ) -> None:
        super().__init__(reply_times, has_error_labels=engine["replicaSet"])
        self.name: str = row["_id"]
        self.shard: str = row["primary"]
        self.version: Document = row["version"]
        self.has_transactions: bool = engine["replicaSet"]
        self._config = config
        self._random = world.random
        self._engine = engine
        self._channel = channel
        self._cursor_mask = world.random.below(2**62)
        self._now = world.clock.monotonic
        self._wall_ms = world.clock.now_ms
        self._begin_until = self._end_until = float("-inf")
        self._may_be_blocked = False
        self._ending_streams: set[int] = set()
        """The change stream cursors that have been read since the database moved away."""
        self._later_writes: dict[SessionId, int] = {}
        """For each session, a `txnNumber` above which no write can have preceded the move."""

    async def run(
        self, connection: Connection, body: Document, sequences: list[tuple[str, list[bytes]]]
    ) -> bytes:
        if "autocommit" in body or "fromRouter" in body:
            await self.request_lease(begun=False)  # raises if the database has moved back
            feature = (
                "it does not support transactions"
                if "autocommit" in body
                else "pipelines over several databases cannot use it"
            )
            raise MongoError(
                Code.COMMAND_NOT_SUPPORTED,
                f"database {self.name} is on another engine (shard {self.shard}): {feature}",
            )
        if not only_reads(body):

            async def write() -> bytes:
                await self.check_write_block(body)
                await self._reject_retry(body)
                return await self.send(connection, body, sequences)

            return await write_under_leases([self], write)
        reply = await self.send(connection, body, sequences)
        try:
            if "killCursors" not in body:
                await self.confirm_placement()
        except MongoError as error:
            if "getMore" not in body or error.code != Code.STALE_DB_VERSION:
                raise
            return await self._get_more_after_move(body["getMore"], replies.close_body(reply))
        return reply

    async def send(
        self, connection: Connection, body: Document, sequences: list[tuple[str, list[bytes]]]
    ) -> bytes:
        """Send a command to the engine without a lease, and return the elements of its reply."""
        command = translation.command_for(body, self._engine, self._cursor_mask)
        raw = bson_codec.encode(command)
        frame = build_op_msg(1, 0, raw, sequences=sequences)
        message = Message(frame, 1, 0, OP_MSG, 0, raw, sequences, decoded=command)
        reply = await self._channel.forward(connection, message)
        assert reply is not None, "the command expects a reply"
        return translation.reply_elements(parse(reply).body, self._cursor_mask)

    async def _get_more_after_move(self, cursor_id: int, reply_body: bytes) -> bytes:
        """Return a change stream's last events. Any other cursor gets QueryPlanKilled (175)."""
        cursor = bson_codec.decode(reply_body).get("cursor", {})
        if "postBatchResumeToken" in cursor or cursor_id in self._ending_streams:
            self._ending_streams.add(cursor_id)
            query = {"find": "engineSwitches", "filter": {"_id": self.name}}
            switches = await self._config.from_primary("config", query)
            for record in switches["cursor"]["firstBatch"]:
                for end in record["engineEnds"]:
                    if end["version"] == self.version:
                        events = truncate_batch(reply_body, cursor_id, self.name, end["token"])
                        return events + replies.OK_ELEMENT
        raise MongoError(Code.QUERY_PLAN_KILLED, f"database {self.name} was moved or dropped")

    async def check_write_block(self, body: Document) -> None:
        """Raise UserWritesBlocked (371) for a blocked command. The caller holds the lease."""
        command = declaration_of(body)
        writes = command.kind in (Kind.WRITE, Kind.DDL) or command.stores_result(body)
        if writes and self._may_be_blocked:  # the block may have been lifted since
            grants = read_audit_field(body[AUDIT_FIELD]) if AUDIT_FIELD in body else None
            await check_writable(self._config.from_primary, grants, [self.name])

    async def _reject_retry(self, body: Document) -> None:
        """Raise IncompleteTransactionHistory (217) for a retry that the engine would repeat.

        A driver may send its retry to another router, so the config servers must remember the
        attempt. Their session records do that: the router writes a random number there, as a
        retryable write with the client's identifiers. A retry returns the first attempt's number.

        A replica set detects its own retries, but not those of writes before the database's move.
        Their records are on the config servers too, and matter until their sessions expire.
        """
        if "txnNumber" not in body:
            return
        if self._has_just_moved():
            await self._reject_retry_across_move(body)
        else:
            self._later_writes.clear()
        if not self._engine["replicaSet"] and not await self._claim(body["lsid"], body):
            raise self._repeated("no retryable writes")

    async def _reject_retry_across_move(self, body: Document) -> None:
        session, number = SessionId.read(body["lsid"]), body["txnNumber"]
        if number > self._later_writes.get(session, number):
            return
        try:
            await self._claim(session.before_move.document, body)
        except MongoError as error:
            if error.code != Code.INCOMPLETE_TRANSACTION_HISTORY:  # the record is not a claim's
                raise
            raise self._repeated("no record of writes before the move") from None
        self._later_writes[session] = number

    async def _claim(self, lsid: Document, body: Document) -> bool:
        """Record an attempt at a write in a session, and return whether it is the first."""
        attempt = Int64(self._random.below(2**62))
        claim = {
            "findAndModify": "externalWrites",
            "query": {"_id": self.shard},
            "update": {"$set": {"attempt": attempt}},
            "upsert": True,
            "new": True,
            "lsid": lsid,
            "txnNumber": body["txnNumber"],
            "stmtId": (body.get("stmtIds") or [body.get("stmtId", 0)])[0],
            "writeConcern": {"w": "majority"},
        }
        reply = await self._config.from_primary("config", claim)
        if error := reply.get("writeConcernError"):
            raise MongoError(error["code"], error["errmsg"])
        return bool(reply["value"]["attempt"] == attempt)

    def _repeated(self, lack: str) -> MongoError:
        return MongoError(
            Code.INCOMPLETE_TRANSACTION_HISTORY,
            f"shard {self.shard} has {lack}: the first attempt at this write may have taken effect",
        )

    def _has_just_moved(self) -> bool:
        age_seconds = self._wall_ms() // 1000 - self.version["timestamp"].time
        return bool(self.version["lastMod"] > 1 and age_seconds < _SESSION_SECONDS)

    # The lease

    @property
    def may_begin_write(self) -> bool:
        return self._now() < self._begin_until

    async def confirm_placement(self) -> None:
        """Raise StaleDbVersion (249) unless the database is known to be on this shard still."""
        if self._now() >= self._end_until:
            await self.request_lease(begun=False)

    async def may_acknowledge_write(self) -> bool:
        with suppress(MongoError):
            return self._now() < self._end_until or await self.request_lease(begun=True)
        return False

    async def renew_lease(self) -> None:
        """Keep renewing the lease of a running write, which delays any move of the database."""
        while True:
            await asyncio.sleep(_RENEW_SECONDS)
            with suppress(MongoError):
                await self.request_lease(begun=True)

    async def request_lease(self, *, begun: bool) -> bool:
        """Request a lease for new writes, or for running ones if `begun`; return if granted.

        Raises StaleDbVersion (249) if the database has moved.
        """
        requested_at = self._now()
        reply = await self._config.from_primary(
            "admin", {"_configsvrLease": self.name, "version": self.version, "begun": begun}
        )
        if reply["seconds"]:
            self._may_be_blocked = reply.get("writesBlocked", False)
            self._end_until = max(self._end_until, requested_at + reply["seconds"])
            if not begun:  # leave the last write time to renew the lease
                self._begin_until = requested_at + reply["seconds"] / 2
        return bool(reply["seconds"])


async def write_under_leases(
    databases: list[ForeignDatabase], write: Callable[[], Awaitable[bytes]]
) -> bytes:
    """Start and acknowledge a write under the lease of each database.

    Raises StaleDbVersion (249) if a database has moved and the write was not started.
    """
    is_granted = False
    while not is_granted:
        is_granted = all(
            [db.may_begin_write or await db.request_lease(begun=False) for db in databases]
        )
        if not is_granted:
            await asyncio.sleep(_BLOCKED_POLL_SECONDS)
    loop = asyncio.get_running_loop()
    renewals = [loop.create_task(database.renew_lease()) for database in databases]
    try:
        reply = await write()
    finally:
        for renewal in renewals:
            renewal.cancel()
    for database in databases:
        if not await database.may_acknowledge_write():
            raise outcome_unknown(database.name)
    return reply


def outcome_unknown(db: str) -> MongoError:
    return MongoError(
        Code.CONFLICTING_OPERATION_IN_PROGRESS,
        f"database {db} may have moved during this write: the outcome is unknown",
    )
