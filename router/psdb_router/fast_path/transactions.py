"""Fast path for transactions on a shard in the router's own process."""

from __future__ import annotations

from psdb_router.catalog.routing_table import ShardTarget
from psdb_router.transactions.sessions import (
    Participant,
    RoutedTransaction,
    RoutedTransactions,
    with_recovery_token,
)
from psdb_server.declarations.table import WRITES
from psdb_server.dispatch.templates import Answer, FastPath, RequestTemplate
from psdb_server.peers.shards import LocalShard
from psdb_wire.connection import Connection


class TransactionFastPath:
    """Wraps a shard's fast path in the router's transaction bookkeeping."""

    def __init__(self, transactions: RoutedTransactions) -> None:
        self._transactions = transactions

    def _active_transaction(self, template: RequestTemplate) -> RoutedTransaction | None:
        transaction = (
            None if template.lsid is None else self._transactions.latest.get(template.lsid)
        )
        if (
            transaction is None
            or transaction.number != template.txn_number
            or transaction.abort_cause is not None
        ):
            return None
        return transaction

    def statement(
        self,
        target: ShardTarget,
        shard_path: FastPath,
        template: RequestTemplate,
        connection: Connection,
    ) -> Answer:
        """Run a statement that starts a transaction or goes to an existing participant."""
        lsid, number, latest = template.lsid, template.txn_number, self._transactions.latest
        if lsid is None or number is None:
            return None
        transaction = self._active_transaction(template)
        if template.generic.start_transaction:
            earlier = latest.get(lsid)
            if earlier is not None and (earlier.number >= number or not earlier.ended):
                return None
            transaction = self._transactions.create(lsid.document, number, template.read_concern)
            if transaction.chooses_time:  # the shard must be given the router's time
                return None
            transaction.participants[target.channel] = Participant(target.channel, target.shard)
        elif transaction is None or target.channel not in transaction.participants:
            return None
        reply = shard_path(template, connection)
        if reply is None:
            return None
        participant = transaction.participants[target.channel]
        participant.begun = True
        participant.writes = participant.writes or template.name in WRITES
        latest[lsid] = transaction
        return bytes(with_recovery_token(reply, transaction))

    def commit(self, template: RequestTemplate, connection: Connection) -> Answer:
        """Commit a transaction that has a single participant."""
        transaction = self._active_transaction(template)
        if transaction is None or len(transaction.participants) != 1:
            return None
        (channel,) = transaction.participants
        shard = channel.node if type(channel) is LocalShard else None
        shard_path = None if shard is None else shard.open_fast_path(template, None)
        transaction.ended = True
        return None if shard_path is None else shard_path(template, connection)
