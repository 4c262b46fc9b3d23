"""Accounting of finished requests, shared by the general path and the fast path."""

from __future__ import annotations

from psdb_server.diagnostics.counters import Counters
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.maintenance.usage import Usage
from psdb_store.records.collection import Collection


def account(counters: Counters, collection: Collection | None, op: Operation, micros: int) -> None:
    """Add a finished command to the counters of `serverStatus` and `top`."""
    if op.returned:
        counters.documents["returned"] += op.returned
    keys, docs = op.examined()
    counters.keys += keys
    counters.docs += docs
    # Monitoring tools watch sorts and scans for missing indexes.
    if op.execution is not None and op.origin is None and op.name != "explain":
        stages = op.execution.node.stages()
        counters.sorts += "SORT" in stages
        counters.collection_scans += "COLLSCAN" in stages
    elif op.lookup is not None:
        counters.sorts += op.lookup.sorter is not None
        counters.collection_scans += op.lookup.index is None
    if collection is not None:
        (collection.usage or usage_of(collection)).add(op.name, micros)


def usage_of(collection: Collection) -> Usage:
    """Return a collection's statistics, which its first use creates."""
    usage: Usage = collection.usage or Usage()
    collection.usage = usage
    return usage
