"""Accounting of finished requests, shared by the general path and the fast path."""

from __future__ import annotations

from typing import TYPE_CHECKING

from psdb_server.diagnostics.counters import Counters
from psdb_shardsvr.maintenance.usage import Usage
from psdb_store.records.collection import Collection

if TYPE_CHECKING:
    from psdb_shardsvr.planning.lookup_plans import LookupPlan
    from psdb_shardsvr.planning.nodes import Node


def account(
    counters: Counters,
    collection: Collection | None,
    name: str,
    micros: int,
    keys: int,
    docs: int,
    returned: int | None,
) -> None:
    """Add a finished command to the counters of `serverStatus` and `top`.

    Args:
        keys, docs: The number of index keys and documents that it examined.
        returned: The number of documents in its reply.

    """
    if returned:
        counters.documents["returned"] += returned
    counters.keys += keys
    counters.docs += docs
    if collection is not None:
        if collection.usage is None:
            collection.usage = Usage()
        collection.usage.add(name, micros)


def account_lookup(counters: Counters, plan: LookupPlan) -> None:
    """Like `account_plan`, for a prepared lookup."""
    counters.sorts += plan.sorter is not None
    counters.collection_scans += plan.index is None


def account_plan(counters: Counters, plan: Node) -> None:
    """Count the stages that monitoring tools watch for missing indexes."""
    stages = plan.stages()
    counters.sorts += "SORT" in stages
    counters.collection_scans += "COLLSCAN" in stages
