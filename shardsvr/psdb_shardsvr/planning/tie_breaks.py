"""The choice between plans whose trials did the same work, as MongoDB 8.3 is observed to make it.

Trials tie on most small collections. The choice then decides the order of an unsorted result, and
on a larger collection it predicts which plan stays cheap after the first batch.
"""

from __future__ import annotations

import enum
from itertools import accumulate, takewhile

from psdb_query.bounds.intervals import FieldBounds
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.cardinality import has_sort
from psdb_shardsvr.planning.nodes import Node


class _Tightness(enum.IntEnum):
    """How much the bounds of one field narrow a scan."""

    OPEN = 1
    CLOSED = 2
    POINTS = 3
    POINT = 4


def preferred(plans: list[Node], tied: list[int]) -> int:
    """Return the best of some positions in `plans`, or the first if none is better."""
    tied = [number for number in tied if not has_sort(plans[number])] or tied
    scans = {number: scan for number in tied if (scan := _sole_scan(plans[number])) is not None}
    if len(tied) == 1 or len(scans) < len(tied):
        return tied[0]
    return max(tied, key=lambda number: _rank(scans[number]))


def _sole_scan(node: Node) -> nodes.IndexScan | None:
    while len(node.children) == 1:
        node = node.children[0]
    return node if isinstance(node, nodes.IndexScan) else None


def _rank(scan: nodes.IndexScan) -> tuple[list[_Tightness], int]:
    """Rank a scan by its leading fields that have bounds, and then by the shortness of its keys."""
    prefix = takewhile(lambda bounds: not bounds.is_full, scan.fields)
    # A field counts as no tighter than those before it: after a range, a point only filters keys.
    return list(accumulate(map(_tightness, prefix), min)), -len(scan.fields)


def _tightness(bounds: FieldBounds) -> _Tightness:
    if bounds.is_points:
        return _Tightness.POINT if len(bounds.intervals) == 1 else _Tightness.POINTS
    return _Tightness.OPEN if bounds.is_open else _Tightness.CLOSED
