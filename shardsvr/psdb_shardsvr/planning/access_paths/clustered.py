"""Plans for clustered collections, whose natural order is `_id` order.

PSDB stores the records of every collection in insertion order, and the `_id` index provides `_id`
order. A plan for a clustered collection is therefore derived from an ordinary plan: both a
collection scan and a scan of the `_id_` index (`CLUSTERED_IXSCAN`) traverse the `_id` index.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_query.bounds.intervals import FieldBounds
from psdb_query.bounds.ranges import KeyRanges
from psdb_query.filters import tree
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.access_paths.enumeration import Candidate
from psdb_shardsvr.planning.nodes import Node
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.scan_report import note_scan
from psdb_shardsvr.planning.stages import scanning
from psdb_shardsvr.planning.stages.scanning import Selector, Stage
from psdb_store.indexes.index import IdIndex

_ALL: Final = KeyRanges(((b"\x00", b"\xff"),), None, 0)


class ClusteredScan(Node, Struct, frozen=True):
    """A scan in `_id` order, optionally within bounds."""

    index: IdIndex
    filter: tree.Node | None
    ranges: KeyRanges
    bounds: FieldBounds | None
    reverse: bool

    @property
    def stage(self) -> str:  # type: ignore[override]
        return "COLLSCAN" if self.bounds is None else "CLUSTERED_IXSCAN"

    def describe(self) -> Document:
        document = nodes.filter_field(self.filter)
        document["direction"] = "backward" if self.reverse else "forward"
        if self.bounds is not None and self.bounds.intervals:
            document["minRecord"] = self.bounds.intervals[0].low_value
            document["maxRecord"] = self.bounds.intervals[-1].high_value
        return document

    def open(self, query: Query) -> Stage:
        if self.bounds is None:
            note_scan(query)
        scan = scanning.IndexScan(query.state, self.index, self.ranges, reverse=self.reverse)
        selector = None if query.filter.is_trivial else Selector(query, query.filter)
        return scanning.Fetch(scan, query.state, selector)


def adapt(query: Query, candidate: Candidate) -> Candidate:
    """Rewrite a candidate's collection scan or `_id` index scan as a clustered scan."""
    index = query.collection.id_index
    node = candidate.node
    if index is None:
        return candidate
    if isinstance(node, nodes.CollectionScan):
        scan = ClusteredScan(index, node.filter, _ALL, None, node.reverse)
        return replace(candidate, node=scan)
    if isinstance(node, nodes.Fetch) and isinstance(node.child, nodes.IndexScan):
        inner = node.child
        if inner.index is index:
            scan = ClusteredScan(index, node.filter, inner.ranges, inner.fields[0], inner.reverse)
            return replace(candidate, node=scan, access=None)
    return candidate
