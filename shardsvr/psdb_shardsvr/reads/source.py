"""The `ReadSource` of a read: the documents that it may see, and the only way to the planner."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from psdb_base.scheduling.large_requests import is_large_operand
from psdb_base.scheduling.pausing import pausable
from psdb_query.context import Collation
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.planning import Plan, Query
from psdb_shardsvr.planning.index_lookup_plans import Order, has_lookups
from psdb_shardsvr.planning.index_lookups import IndexLookup, bind_lookup
from psdb_shardsvr.planning.planner import plan_query
from psdb_shardsvr.planning.query import QuerySettingsHint
from psdb_shardsvr.planning.statement_cache import compiler_for
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.sharding.scope import ShardScope
from psdb_shardsvr.sharding.shard_filter import ShardFilter
from psdb_store.records.record import Record
from psdb_store.records.states import State


class ReadSource(Struct):
    """A collection as one operation sees it.

    Attributes:
        scope: Decides which documents the shard owns. With None, the source hides no orphans.
        is_nested: A stage reads it, so its plans are not those that the profiler shows.
    """

    op: Operation
    state: State
    scope: ShardScope | None = None
    is_nested: bool = False

    def count(self) -> int | None:
        """Return the number of documents, if it is known without reading any."""
        guard = self._guard()
        return self.state.count if guard is None else guard.count(self.state)

    def by_id(self, key: bytes) -> list[Record]:
        """Return the record with an `_id` key, if there is one."""
        if (record := self.state.by_id(key)) is None:
            return []
        guard = self._guard()
        return [record] if guard is None else guard.visible(self.state, [record])

    def look_up(
        self, spec: Any, order: Order, hint: Any, collation: Collation | None
    ) -> IndexLookup | None:
        """Return the lookup for a filter, or None if it must be planned, as an invalid one must."""
        if type(hint) is QuerySettingsHint:
            return None
        if is_large_operand(spec) or not has_lookups(self.state.collection):
            return None
        if (lookup := bind_lookup(self.op, self.state, spec, order, hint, collation)) is not None:
            lookup.guard = self._guard()
        return lookup

    def _guard(self) -> ShardFilter | None:
        return None if self.scope is None else self.scope.orphan_filter()

    @pausable
    def plan(self, read: Read, **parts: Any) -> Plan:
        """Plan the filter of a read, together with other `parts` of a `Query`."""
        if read.filter is None:
            compiler = compiler_for(self.op.optimizations, self.state.collection, read.context)
            read.filter = compiler.filter(read.spec)
        chosen = read.filter if self.scope is None else self.scope.guarded(read.filter)
        collation = read.context.collation
        query = Query(self.state, chosen, read.env, hint=read.hint, collation=collation, **parts)
        if read.accepts_any_order:
            query.any_order, query.later_paths = True, read.needed or frozenset()
        return plan_query(query)
