"""Shard key updates that move a document to another shard.

Inside a transaction, the old owner deletes the document and returns it in its reply, and the router
inserts it on the new owner in the same transaction. A retryable write is rejected by the shard
without effect, and the router reruns it as a transaction with the same session and `txnNumber`. As
in MongoDB, a later retry of that write fails with IncompleteTransactionHistory (217).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from bson.binary import UUID_SUBTYPE, Binary

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import RoutingTable
from psdb_router.catalog.stale_retry import retry_on_stale
from psdb_router.passthrough import Passthrough
from psdb_router.transactions.commit import commit_internal
from psdb_router.transactions.sessions import (
    RoutedTransaction,
    RoutedTransactions,
    abort_participants,
)
from psdb_server.dispatch.error_labels import RETRYABLE_CODES, STALE_CODES, is_transient
from psdb_server.peers.messages import decoded
from psdb_server.sessions.transactions import converted_write_retried
from psdb_wire.channel import error_of
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import Random

MOVED_FIELD: Final = "leaving"
"""In a shard's reply, the documents that it deleted; in an error, marks a rejected move."""
MOVED_FIELD_BYTES: Final = b"leaving\x00"
"""A raw reply that does not contain these bytes cannot have the field."""
ATTEMPTS_MAX: Final = 12
_PAUSE_SECONDS: Final = 0.002
_BATCH_SIZE: Final = (
    "Document shard key value updates that cause the doc to move shards must be sent with write "
    "batch of size 1"
)
_CONVERTED: Final = (
    "Update operation was converted into a distributed transaction because the document being "
    "updated would move shards and that transaction failed."
)


def needs_transaction(error: MongoError) -> bool:
    """Return whether a shard rejected a retryable write because it must run as a transaction."""
    return error.code == Code.WOULD_CHANGE_OWNING_SHARD and MOVED_FIELD in error.extra


class MoveInBatchError(MongoError):
    """InvalidOptions (72): a batch of several statements would move a document."""

    def __init__(self) -> None:
        super().__init__(Code.INVALID_OPTIONS, _BATCH_SIZE)


class DocumentMover:
    """Moves documents to the shard that owns their new shard key."""

    def __init__(
        self,
        routing: RoutingTable,
        clock: HybridClock,
        random: Random,
        transactions: RoutedTransactions,
    ) -> None:
        self._random = random
        self._routing = routing
        self._clock = clock
        self._transactions = transactions

    async def insert_moved(
        self, passthrough: Passthrough, db: str, name: str, reply: Document
    ) -> Document:
        """Insert the documents that a shard's reply hands over; return the reply without them.

        Never raises a stale-routing error: the update has run and must not be retried.
        """
        for document in reply.pop(MOVED_FIELD, ()):
            try:
                await self._insert(passthrough, db, name, document)
            except MongoError as error:
                if error.code in STALE_CODES:
                    raise MongoError(Code.WRITE_CONFLICT, error.message) from error
                if error.code != Code.DUPLICATE_KEY:
                    raise
                raise error.with_context(
                    "During insert stage of updating a shard key"
                ).with_context(
                    "Failed to update document's shard key field. There is either an orphan for "
                    "this document or _id for this collection is not globally unique."
                ) from error
        return reply

    async def _insert(
        self, passthrough: Passthrough, db: str, name: str, document: Document
    ) -> None:
        raw = bson_codec.encode(document)

        async def attempt() -> None:
            placement = await self._routing.find(db, name, create=False)
            if isinstance(placement, ChunkMap):
                shard = placement.shard_of(placement.insert_key(document))
                channel = await self._routing.shard(shard)
                routed: RoutingMetadata | None = placement.routed(shard)
            else:
                channel, routed = placement.channel, placement.routed
            command = {
                "insert": name,
                "bypassDocumentValidation": True,
                "bypassEmptyTsReplacement": True,
                **passthrough.for_write(),
            }
            body = decoded(
                await passthrough.send(channel, db, command, routed, [("documents", [raw])])
            )
            for row in body.get("writeErrors", ()):
                error = error_of({**row, "ok": 0.0})
                error.extra.pop("index", None)
                raise error

        await retry_on_stale(self._routing, f"{db}.{name}", attempt)

    async def as_transaction[T](
        self, passthrough: Passthrough, work: Callable[[], Awaitable[T]]
    ) -> tuple[T, Document]:
        """Run a retryable write as a transaction, retrying after transient errors.

        Returns the result of `work` and the reply to the commit.
        """
        client, op = passthrough.body, passthrough.op
        concern = {name: client[name] for name in ("writeConcern",) if name in client}
        execution = Binary(self._random.uuid(), UUID_SUBTYPE)
        for attempt in range(1, ATTEMPTS_MAX + 1):
            transaction = self._transactions.create(client["lsid"], int(client["txnNumber"]), {})
            op.transaction, transaction.execution = transaction, execution
            try:
                return await work(), await commit_internal(transaction, concern)
            except MongoError as error:
                if not await _abort_for_retry(transaction, error) or attempt == ATTEMPTS_MAX:
                    raise _without_labels(error) from error
            except asyncio.CancelledError:
                self._transactions.abort_soon(transaction)
                raise
            finally:
                op.transaction, op.write_time = None, self._clock.number
            await asyncio.sleep(_PAUSE_SECONDS * attempt**2)
        raise AssertionError("the last attempt returns or raises")


async def _abort_for_retry(transaction: RoutedTransaction, error: MongoError) -> bool:
    """Abort a transaction; return whether it may be restarted with the same `txnNumber`.

    It may not if a shard has not answered, because a request may still be in flight, or if the
    commit has started, because the coordinator keeps delivering its decision.
    """
    if transaction.ended:
        return False
    aborted = await abort_participants(transaction)
    return aborted and is_transient(error.code) and error.code not in RETRYABLE_CODES


def _without_labels(error: MongoError) -> MongoError:
    """Return an error without transaction labels, since the client started no transaction."""
    if error.code == Code.PREPARED_TRANSACTION_IN_PROGRESS:
        # An earlier attempt is prepared on the new owner, and the old one has forgotten it.
        return converted_write_retried()
    # A migration aborts the open transactions of its collection, which is a conflict to the client.
    code = Code.WRITE_CONFLICT if error.code == Code.NO_SUCH_TRANSACTION else error.code
    plain = MongoError(code, error.message, extra=dict(error.extra))
    return plain if error.code == Code.DUPLICATE_KEY else plain.with_context(_CONVERTED)
