"""The `ScanOrder` of a query on the shards, from which a join takes the order of its matches.

The reply of a cursor does not name its index. A shard of any version or engine shows it in
`explain`, which takes the plan from the cache that the query has filled.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_query.collation.spec import Collation
from psdb_query.stages.scan_order import ScanOrder, order_of_scan, order_of_union
from psdb_router.passthrough import Passthrough
from psdb_router.pipelines.shard_batches import explain_command
from psdb_server.peers.shards import Shard

_TO_SCANS: Final = ("$cursor", "queryPlanner", "winningPlan", "queryPlan", "inputStage")


async def explained_orders(
    passthrough: Passthrough,
    db: str,
    command: Document,
    targets: list[tuple[Shard, RoutingMetadata | None]],
) -> Counter[ScanOrder]:
    """Count the orders in which some shards would read the documents of a command."""
    explain = explain_command(command, "queryPlanner")
    if passthrough.op.transaction is None:
        # `explain` reads no documents, and rejects some read concerns.
        generic = {k: v for k, v in passthrough.for_read().items() if k != "readConcern"}
        replies = await passthrough.run_on_each(targets, db, explain | generic)
    else:  # a transaction permits no `explain`
        replies = [await channel.command(db, explain) for channel, _ in targets]
    return Counter(filter(None, map(_order_of, replies)))


def _order_of(node: Any) -> ScanOrder | None:
    if inner := node.get("stages", [None])[0] or next(filter(None, map(node.get, _TO_SCANS)), None):
        return _order_of(inner)
    if "inputStages" in node:
        return order_of_union(map(_order_of, node["inputStages"]))
    stage, reverse = node.get("stage", ""), node.get("direction") == "backward"
    if stage in ("DISTINCT_SCAN", "IXSCAN"):
        collation = Collation.parse(node.get("collation", {}))
        return order_of_scan(node["keyPattern"], collation, reverse=reverse)
    if stage in ("CLUSTERED_IXSCAN", "EXPRESS_IXSCAN", "IDHACK"):
        return order_of_scan({"_id": 1}, None, reverse=reverse)
    return ScanOrder(is_backward=reverse) if stage in ("COLLSCAN", "SERIES_SCAN") else None
