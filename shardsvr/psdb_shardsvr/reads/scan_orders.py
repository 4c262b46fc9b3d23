"""The `ScanOrder` of a plan, from which a join takes the order of its matches."""

from __future__ import annotations

from msgspec.structs import replace

from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.stages.scan_order import NATURAL_ORDER, ScanOrder, order_of_scan, order_of_union
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.group_scan import GroupScan
from psdb_shardsvr.planning.selected import Selected
from psdb_shardsvr.reads.read import Read
from psdb_shardsvr.reads.read_plan import ReadPlan


def only_planned(read: Read) -> Read:
    """Return a read without the rules that fetch its documents. Those never change its order."""
    disabled = (*read.context.disabled, "cachedLookup", "seriesEnds", "seriesScan", "zoneMap")
    return replace(read, context=replace(read.context, disabled=disabled))


@pausable
def order_of_plan(plan: ReadPlan) -> ScanOrder | None:
    if plan.access is not None:
        return _order_of_node(plan.access.winner)
    if plan.scans is None:
        return None
    scans = {(index, reverse) for index, _, reverse in plan.scans}
    orders = [order_of_scan(i.key_pattern, i.collation, reverse=reverse) for i, reverse in scans]
    return order_of_union(orders or [NATURAL_ORDER])


@pausable
def _order_of_node(node: nodes.Node) -> ScanOrder | None:
    if node.children:
        return order_of_union([_order_of_node(child) for child in paced(node.children, 20)])
    if isinstance(node, Selected | GroupScan):
        return _order_of_node(node.replaced if isinstance(node, Selected) else node.scan)
    reverse = getattr(node, "reverse", False)
    if isinstance(node, nodes.IndexScan):
        return order_of_scan(node.pattern, node.index.collation, reverse=reverse)
    if isinstance(node, nodes.IdLookup) or node.stage == "CLUSTERED_IXSCAN":
        return order_of_scan({"_id": 1}, None, reverse=reverse)
    return ScanOrder(is_backward=reverse) if node.stage == "COLLSCAN" else None
