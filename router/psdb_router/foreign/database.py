"""The channel to a database that lives on another engine, guarded by a lease.

That engine does not check database versions, so the router holds a lease on the database's catalog
entry (see `psdb_configsvr.foreign.leases`). A write both starts and is acknowledged under a lease.
A read is answered only if the entry is known to have been unchanged when the read finished.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from psdb_base import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_router.foreign import plain
from psdb_router.servers.messages import decoded
from psdb_router.servers.selection import only_reads
from psdb_router.servers.shards import Shard, StandaloneServer
from psdb_server.dispatch import replies
from psdb_server.dispatch.error_labels import labeled
from psdb_wire.channel import LocalConnection
from psdb_wire.connection import Connection
from psdb_wire.frames import OP_MSG, Message, build_op_msg, parse
from psdb_wire.pool import ConnectionPool
from psdb_world.ports import World

_RENEW_SECONDS: Final = 0.2
_HELD_SECONDS: Final = 0.05
_SESSIONS_MAX: Final = 100_000


class ForeignDatabase(StandaloneServer):
    """A `Shard` for one database on another engine, valid while its catalog entry is unchanged.

    Args:
        row: The database's document in `config.databases`.
        engine: The description of the engine's capabilities.
        channel: The channel to the engine.
        reply_times: Returns the encoded `$clusterTime` and `operationTime` of a reply.
        last_writes: The last `txnNumber` that each session has sent to an engine without retryable
            writes. All foreign databases of a router share it.
    """

    def __init__(
        self,
        row: Document,
        engine: Document,
        channel: Shard,
        *,
        world: World,
        config: Shard,
        reply_times: Callable[[], bytes],
        last_writes: dict[bytes, int],
    ) -> None:
        self._config = config
        self._reply_times = reply_times
        self._last_writes = last_writes
        self._row = row
        self._engine = engine
        self._channel = channel
        self._mask = world.random.below(2**62)
        self._now = world.clock.monotonic
        self._begin_until = self._end_until = float("-inf")

    async def forward(self, connection: Connection, message: Message) -> bytes:
        body = message.decoded or bson_codec.decode(message.body)
        try:
            elements = await self._run(connection, body, message.sequences)
        except MongoError as error:
            failure = labeled(error, body) if self._engine["replicaSet"] else error
            elements = replies.document_elements(replies.error_document(failure))
        raw = replies.close_body(elements + self._reply_times())
        return build_op_msg(message.request_id, message.request_id, raw)

    async def command(self, db: str, command: Document) -> Document:
        elements = await self._run(LocalConnection(0), {**command, "$db": db}, [])
        return decoded(replies.close_body(elements))

    def pools(self) -> list[ConnectionPool]:
        """Return no pools: the connections belong to the engine's channel."""
        return []

    async def close(self) -> None:
        """Do nothing: the connections belong to the engine's channel."""

    async def _run(
        self, connection: Connection, body: Document, sequences: list[tuple[str, list[bytes]]]
    ) -> bytes:
        if "autocommit" in body or "fromRouter" in body:
            await self._lease(begun=False)  # raises if the database has moved back
            feature = "transactions" if "autocommit" in body else "pipelines over several databases"
            raise MongoError(
                Code.COMMAND_NOT_SUPPORTED,
                f"database {self._row['_id']} is on shard {self._row['primary']}, which is another "
                f"engine: {feature} cannot use it",
            )
        command = plain.command_for(body, self._engine, self._mask)
        raw = bson_codec.encode(command)
        frame = build_op_msg(1, 0, raw, sequences=sequences)
        message = Message(frame, 1, 0, OP_MSG, 0, raw, sequences, decoded=command)
        if only_reads(body):
            reply = await self._channel.forward(connection, message)
            if self._now() >= self._end_until and "killCursors" not in body:
                await self._confirm(body)
        else:
            while self._now() >= self._begin_until:
                if await self._lease(begun=False):
                    break
                await asyncio.sleep(_HELD_SECONDS)
            self._refuse_retry(body)
            reply = await self._write(connection, message)
        assert reply is not None, "the command expects a reply"
        return plain.reply_elements(parse(reply).body, self._mask)

    async def _confirm(self, body: Document) -> None:
        try:
            await self._lease(begun=False)
        except MongoError as error:
            if "getMore" in body and error.code == Code.STALE_DB_VERSION:
                message = f"database {self._row['_id']} was moved or dropped"
                raise MongoError(Code.QUERY_PLAN_KILLED, message) from None
            raise

    def _refuse_retry(self, body: Document) -> None:
        """Raise IncompleteTransactionHistory (217) for a retry that the engine would repeat."""
        if "txnNumber" not in body or "stmtIds" in body or self._engine["replicaSet"]:
            return
        sent, session = self._last_writes, bytes(body["lsid"]["id"])
        if sent.get(session, -1) >= body["txnNumber"]:
            raise MongoError(
                Code.INCOMPLETE_TRANSACTION_HISTORY,
                f"shard {self._row['primary']} has no retryable writes: the first attempt at this "
                "write may have taken effect",
            )
        sent.pop(session, None)
        sent[session] = body["txnNumber"]
        if len(sent) > _SESSIONS_MAX:
            del sent[next(iter(sent))]

    async def _write(self, connection: Connection, message: Message) -> bytes | None:
        renewing = asyncio.get_running_loop().create_task(self._renew())
        try:
            reply = await self._channel.forward(connection, message)
        finally:
            renewing.cancel()
        with suppress(MongoError):
            if self._now() < self._end_until or await self._lease(begun=True):
                return reply
        raise MongoError(
            Code.CONFLICTING_OPERATION_IN_PROGRESS,
            f"database {self._row['_id']} may have moved during this write: the outcome is unknown",
        )

    async def _renew(self) -> None:
        """Renew the lease while a write runs, which delays any move of the database."""
        while True:
            await asyncio.sleep(_RENEW_SECONDS)
            with suppress(MongoError):
                await self._lease(begun=True)

    async def _lease(self, *, begun: bool) -> bool:
        """Request a lease for new writes, or for running ones if `begun`; return if granted.

        Raises StaleDbVersion (249) if the database has moved.
        """
        requested_at = self._now()
        reply = await self._config.command(
            "admin",
            {"_configsvrLease": self._row["_id"], "version": self._row["version"], "begun": begun},
        )
        if reply["seconds"]:
            self._end_until = max(self._end_until, requested_at + reply["seconds"])
            if not begun:  # leave the last write time to renew the lease
                self._begin_until = requested_at + reply["seconds"] / 2
        return bool(reply["seconds"])
