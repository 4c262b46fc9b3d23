"""Transactions on a foreign shard, which its engine runs by itself.

Such a transaction can use several databases of that shard, but no other shard. Its statements need
no lease, because they have no effect until the commit. The commit is a write to all of its
databases, and runs under the lease of each.
"""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_router.foreign.database import (
    ForeignChannel,
    ForeignDatabase,
    outcome_unknown,
    write_under_leases,
)
from psdb_server.dispatch.replies import close_body
from psdb_wire.channel import LocalConnection
from psdb_wire.connection import Connection


class ForeignTransaction(ForeignChannel):
    """The channel to the only participant of such a transaction.

    Args:
        session: The fields `lsid`, `txnNumber` and `autocommit`.
        ignores_read_time: Whether `atClusterTime` was chosen by the router, on PSDB's clock.
    """

    def __init__(
        self, first: ForeignDatabase, session: Document, *, ignores_read_time: bool = False
    ) -> None:
        super().__init__(first.reply_times, has_error_labels=True)
        self.shard = first.shard
        self.databases = [first]
        self._session = session
        self._ignores_read_time = ignores_read_time
        self._has_begun = self._is_committed = False

    def add(self, database: ForeignDatabase) -> None:
        if all(database.version != known.version for known in self.databases):
            self.databases.append(database)

    async def check_not_moved(self) -> None:
        """Abort and raise NoSuchTransaction (251) if a database has moved; drivers then retry."""
        for database in self.databases:
            try:
                await database.request_lease(begun=False)
            except MongoError as error:
                if error.code != Code.STALE_DB_VERSION:
                    raise
                raise await self._abort_after_move(database.name) from None

    async def run(
        self, connection: Connection, body: Document, sequences: list[tuple[str, list[bytes]]]
    ) -> bytes:
        first = self.databases[0]
        if "abortTransaction" in body or self._is_committed:
            return await first.send(connection, body, sequences)
        try:
            if "commitTransaction" in body:
                return await self._commit(connection, body)
            if self._ignores_read_time and "readConcern" in body:
                body = {**body, "readConcern": {"level": "snapshot"}}
            for database in self.databases:
                await database.confirm_placement()
            await first.check_write_block(body)
            self._has_begun = True
            reply = await first.send(connection, body, sequences)
            for database in self.databases:
                await database.confirm_placement()
        except MongoError as error:
            if error.code != Code.STALE_DB_VERSION or (
                "startTransaction" in body and not self._has_begun
            ):
                raise
            raise await self._abort_after_move(error.extra.get("db", first.name)) from None
        return reply

    async def _commit(self, connection: Connection, body: Document) -> bytes:
        first = self.databases[0]
        reply = await write_under_leases(self.databases, lambda: first.send(connection, body, []))
        # A commit that succeeded under the leases is part of any later move.
        result = bson_codec.decode(close_body(reply))
        self._is_committed = result["ok"] == 1 and "writeConcernError" not in result
        return reply

    async def _abort_after_move(self, db: str) -> MongoError:
        """Abort the transaction on the engine, and return the error for the client."""
        command = {"abortTransaction": 1, **self._session, "$db": "admin"}
        reply = await self.databases[0].send(LocalConnection(0), command, [])
        if bson_codec.decode(close_body(reply)).get("code") not in (None, Code.NO_SUCH_TRANSACTION):
            return outcome_unknown(db)  # an earlier attempt to commit may have succeeded
        return moved_during_transaction(db)

    async def recover(self) -> Document:
        """Determine the outcome of a transaction that another router served.

        Returns if it is committed. Otherwise it is aborted, and NoSuchTransaction (251) is raised.
        """
        try:
            await self.command("admin", {"abortTransaction": 1, **self._session})
        except MongoError as error:
            if error.code not in (Code.NO_SUCH_TRANSACTION, Code.TRANSACTION_COMMITTED):
                raise
        durably = {"writeConcern": {"w": "majority"}}
        return await self.command("admin", {"commitTransaction": 1, **self._session, **durably})


def moved_during_transaction(db: str) -> MongoError:
    return MongoError(
        Code.NO_SUCH_TRANSACTION, f"the transaction was aborted because database {db} has moved"
    )
