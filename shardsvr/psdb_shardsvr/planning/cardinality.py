"""Cardinality estimation from index ranges, used to overrule the multi-planner.

A trial ends after the first batch, which is a poor predictor of total cost. An index that provides
the sort order returns its first rows quickly but may then scan the whole collection, while a
selective index must sort all its matches before it returns any. When the query needs every row, the
number of entries in each plan's key ranges is a better estimate. An index computes that number from
the sizes of its blocks.
"""

from __future__ import annotations

from typing import Final

from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.nodes import Node
from psdb_shardsvr.planning.query import Query

COST_RATIO: Final = 3
"""The trial winner is replaced if it would examine over this many times as many documents."""
_RANGES_MAX: Final = 64
_PASS_THROUGH_NODES: Final = (
    nodes.Covered,
    nodes.Fetch,
    nodes.Limit,
    nodes.Project,
    nodes.Skip,
    nodes.Sort,
)


def cheaper_plan(
    query: Query, plans: list[Node], winner: int, examined: tuple[int, int]
) -> tuple[int, int] | None:
    """Return a plan that is cheaper overall than an unfinished trial winner, if there is one.

    Args:
        query: The query. Only sorted queries without a limit are considered.
        plans: The plans that took part in the trial.
        winner: The winner's position in `plans`.
        examined: The numbers of documents and keys that the winner has examined.

    Returns:
        An upper bound on the documents that the cheaper plan examines, and its position in `plans`.
        None if the winner should continue.
    """
    if query.sort is None or query.limit is not None or has_sort(plans[winner]):
        return None
    upper_bound = max_docs_examined(query, plans[winner])
    if upper_bound is None:
        return None
    docs, keys = examined
    # A scan that filters on index keys fetches only a fraction of the documents in its range.
    expected = upper_bound * docs / keys if keys else upper_bound
    average = query.collection.data_size_bytes / max(query.collection.count, 1)
    best: tuple[int, int] | None = None
    for number, node in enumerate(plans):
        if not has_sort(node):
            continue
        other = max_docs_examined(query, node)
        if other is None or other * COST_RATIO >= expected:
            continue
        if other * average <= query.sort_memory_bytes and (best is None or other < best[0]):
            best = other, number
    return best


def max_docs_examined(query: Query, node: Node) -> int | None:
    """Return an upper bound on the documents that a plan examines, or None if it is unknown."""
    while isinstance(node, _PASS_THROUGH_NODES):
        node = node.children[0]
    if isinstance(node, nodes.CollectionScan):
        return query.collection.count
    if not isinstance(node, nodes.IndexScan) or len(node.ranges.ranges) > _RANGES_MAX:
        return None
    return sum(node.index.count(low, high) for low, high in node.ranges.ranges)


def has_sort(node: Node) -> bool:
    """Return whether a plan has a blocking sort."""
    return nodes.Sort.stage in node.stages()
