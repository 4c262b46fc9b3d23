"""Broad index scans, which select so much of a collection that a column scan costs less.

MongoDB always prefers an index, and clients see that in the order of unsorted results. A column
scan therefore replaces the index plans only of a query whose answer is the same in any order, such
as the input of a `$group` that sums. An index counts the entries in a range from the sizes of its
blocks, so the decision needs no statistics and is repeated for each execution.
"""

from __future__ import annotations

from itertools import starmap
from typing import Final

from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query import columnar
from psdb_query.filters import tree
from psdb_query.filters.conditions import can_fail
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.cardinality import has_sort
from psdb_shardsvr.planning.group_scan import GroupScan
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages.column_scan import may_scan_columns
from psdb_store.indexes.index import IdIndex
from psdb_store.records.states import sees_latest

_ENTRIES_MIN: Final = 2048
"""A shorter index scan takes so little time that it keeps MongoDB's plan."""
_EXTRACTED_PER_ENTRY: Final = 4
_CACHED_PER_ENTRY: Final = 24
"""The rows that a column scan reads for the cost of one fetch, with absent or cached columns."""
_COUNTED_RANGES_MAX: Final = 16
_PROBED_ENTRIES: Final = 16
_SEEK_FETCHES: Final = 4
"""Finding the next distinct value costs about as much as this many fetches."""


@pausable
def without_broad(query: Query, plans: list[nodes.Node]) -> list[nodes.Node]:
    """Return the plans, except those that a column scan may replace at a lower cost."""
    if not query.any_order or query.collection.count < _ENTRIES_MIN or not _may_scan(query):
        return plans
    if query.sort is not None and not all(map(has_sort, plans)):
        return plans  # only a trial shows how soon a plan in sort order stops
    narrow = [plan for plan in plans if not _is_broad(query, plan)]
    # The bounds of an index may protect a condition that can fail.
    if len(narrow) == len(plans) or can_fail(query.filter.tree, query.env) or not has_numpy():
        return plans
    return narrow if columnar.filters.ColumnFilter(query.filter).rest is None else plans


@pausable
def _is_broad(query: Query, plan: nodes.Node) -> bool:
    """Apply the cheapest test first, because nearly all plans are narrow."""
    if query.count and _counts_keys(plan):
        return False
    if (most := entries_of(query, plan, probes=False)) < _ENTRIES_MIN:
        return False
    least = max(_ENTRIES_MIN, scan_cost(query))
    return most >= least and entries_of(query, plan, probes=True) >= least


def _counts_keys(node: nodes.Node) -> bool:
    """Return whether the plan of a count fetches nothing, except to recognize orphans."""
    if isinstance(node, nodes.Fetch):
        return isinstance(node.unanswered, tree.Guard)
    return all(map(_counts_keys, node.children))


def _may_scan(query: Query) -> bool:
    """Return whether the client leaves the choice open, and cached columns can serve it."""
    context = query.filter.context
    if query.hint is not None or query.allowed is not None or query.needs_meta:
        return False
    if query.filter.text or query.filter.near:
        return False
    if not context.table_scans or context.report_scan is not None:
        return False
    is_enabled = "broadScans" not in context.disabled
    return is_enabled and may_scan_columns(query) and sees_latest(query.state)


def scan_cost(query: Query) -> float:
    """Return the cost of the column scan, in fetches."""
    cached = _cached_rows(query)
    return cached / _CACHED_PER_ENTRY + _extraction_cost(query, cached)


def extraction_cost(query: Query) -> float:
    """Return the part of `scan_cost` that is for the columns that are not cached."""
    return _extraction_cost(query, _cached_rows(query))


def _extraction_cost(query: Query, cached_rows: int) -> float:
    return max(0, query.collection.count - cached_rows) / _EXTRACTED_PER_ENTRY


def _cached_rows(query: Query) -> int:
    if (cache := query.collection.column_cache) is None:
        return 0
    paths = query.filter.after_guard.paths | query.later_paths
    roots = {path.partition(".")[0] for path in paths}
    return cache.cached_rows(1, query.collection.next_rid, [(root,) for root in roots])


@pausable
def entries_of(query: Query, node: nodes.Node, *, probes: bool) -> float:
    """Estimate the entries that a plan fetches. Without `probes`, it may be far too high."""
    if isinstance(node, nodes.DistinctScan):
        return _SEEK_FETCHES * (_probed(query, node) if probes else query.collection.count)
    if isinstance(node, GroupScan):
        return _probed(query, node) if probes else entries_of(query, node.scan, probes=False)
    if not isinstance(node, nodes.IndexScan):
        return sum([entries_of(query, child, probes=probes) for child in paced(node.children, 20)])
    index, ranges = node.index, node.ranges.ranges
    if probes and (node.ranges.check or (isinstance(index, IdIndex) and not index.is_built)):
        return _probed(query, node)
    if len(ranges) <= _COUNTED_RANGES_MAX:
        return sum(starmap(index.count, ranges))
    counts = sorted(starmap(index.count, ranges[:: len(ranges) // _COUNTED_RANGES_MAX]))
    largest = counts.pop()  # one frequent value must not stand for many
    return largest + sum(counts) * (len(ranges) - 1) / len(counts)


@pausable
def _probed(query: Query, node: nodes.Node) -> float:
    """Extrapolate the keys that a scan examines, if it skips a part of its ranges.

    Only the second of two steps counts, because the lowest value is often a frequent default.
    """
    scan = node.open(query)
    scan.pull(_PROBED_ENTRIES)
    examined, start = scan.keys_examined, scan.progress()
    scan.pull(_PROBED_ENTRIES)
    if scan.done:
        return scan.keys_examined
    step = max(scan.progress() - start, 1 / query.collection.count)
    return (scan.keys_examined - examined) * (1 - start) / step
