"""Accounting of finished requests, shared by the general path and the fast path."""

from __future__ import annotations

from typing import Final

from psdb_server.declarations.table import declared
from psdb_server.diagnostics.counters import Counters
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.maintenance.usage import Usage
from psdb_store.records.collection import Collection

_ABSENT_MAX: Final = 1000
"""Clients can query any number of names, so only the latest ones keep their statistics."""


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
        (collection.usage or usage_of(counters, collection)).add(op.name, micros)
    elif declared(op.name).is_query and "." in op.ns and "$" not in op.ns:
        absent = counters.absent
        usage = absent[op.ns] = absent.pop(op.ns, None) or Usage()
        usage.add(op.name, micros)
        if len(absent) > _ABSENT_MAX:
            del absent[next(iter(absent))]


def usage_of(counters: Counters, collection: Collection) -> Usage:
    """Return a collection's statistics, which include the queries before its creation."""
    usage: Usage = collection.usage or counters.absent.pop(collection.ns, None) or Usage()
    collection.usage = usage
    return usage
