"""A router's books of transactions that take the express lane of a shard in its process."""

from __future__ import annotations

from psdb_router.catalog.routing_table import Target
from psdb_router.servers.shards import LocalShard
from psdb_router.transactions.sessions import (
    Participant,
    RoutedTransaction,
    RoutedTransactions,
    with_token,
)
from psdb_server.dispatch.templates import Answer, FastPath, RequestTemplate
from psdb_wire.connection import Connection


class TransactionFastPath:
    """Wraps a shard's fast path in the router's transaction bookkeeping."""

    def __init__(self, transactions: RoutedTransactions) -> None:
        self._transactions = transactions

    def _going_on(self, known: RequestTemplate) -> RoutedTransaction | None:
        found = None if known.lsid is None else self._transactions.latest.get(known.lsid)
        if found is None or found.number != known.txn_number or found.refused is not None:
            return None
        return found

    def write(
        self, target: Target, lane: FastPath, known: RequestTemplate, connection: Connection
    ) -> Answer:
        """Pass on a write that begins a transaction, or goes to a shard that has it."""
        lsid, number, latest = known.lsid, known.txn_number, self._transactions.latest
        if lsid is None or number is None:
            return None
        transaction = self._going_on(known)
        if known.generic.start_transaction:
            earlier = latest.get(lsid)
            if earlier is not None and (earlier.number >= number or not earlier.ended):
                return None
            transaction = self._transactions.create(lsid.document, number, known.read_concern)
            transaction.parts[target.channel] = Participant(target.channel, target.shard)
        elif transaction is None or target.channel not in transaction.parts:
            return None
        reply = lane(known, connection)
        if reply is None:
            return None
        part = transaction.parts[target.channel]
        part.begun = part.writes = True
        latest[lsid] = transaction
        return bytes(with_token(reply, transaction))

    def commit(self, known: RequestTemplate, connection: Connection) -> Answer:
        """Pass on the commit of a transaction of one shard."""
        transaction = self._going_on(known)
        if transaction is None or len(transaction.parts) != 1:
            return None
        (channel,) = transaction.parts
        shard = channel.node if type(channel) is LocalShard else None
        lane = None if shard is None else shard.lane(known, None)
        transaction.ended = True
        return None if lane is None else lane(known, connection)
