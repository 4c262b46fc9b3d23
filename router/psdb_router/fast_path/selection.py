"""Chooses the fast path for a request template from the placement of its collection."""

from __future__ import annotations

from functools import partial

from psdb_router.catalog.routing_table import RoutingTable, ShardTarget
from psdb_router.fast_path.transactions import TransactionFastPath
from psdb_router.targeting_metrics import TargetingMetrics
from psdb_server.dispatch.templates import Answer, FastPath, RequestTemplate
from psdb_server.peers.shards import LocalShard
from psdb_wire.connection import Connection


class FastPathSelector:
    def __init__(
        self, routing: RoutingTable, transactions: TransactionFastPath, targeting: TargetingMetrics
    ) -> None:
        self._targeting = targeting
        self._routing = routing
        self._transactions = transactions

    def select(self, template: RequestTemplate) -> FastPath | None:
        """Return the fast path for a template's requests, or None if there is none.

        Only a shard in this process has one. Requests for any other shard are forwarded.
        """
        if template.name == "commitTransaction":
            return self._transactions.commit
        target = self._routing.known(template.db, template.target)
        if type(target) is not ShardTarget or type(target.channel) is not LocalShard:
            return None
        shard = target.channel.node
        shard_path = None if shard is None else shard.open_fast_path(template, target.routed)
        if shard_path is None:
            return None
        if template.generic.autocommit is not None:
            shard_path = partial(self._transactions.statement, target, shard_path)
        return partial(self._counted, target, shard_path)

    def _counted(
        self, target: ShardTarget, path: FastPath, template: RequestTemplate, connection: Connection
    ) -> Answer:
        answer = path(template, connection)
        if answer is not None:
            self._targeting.count(template.name, target, 1)
        return answer
