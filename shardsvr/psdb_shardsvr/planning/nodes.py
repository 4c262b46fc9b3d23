"""Query plan nodes. Each node describes itself for `explain` and opens its execution stage."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.bounds.formatting import bounds_text
from psdb_query.bounds.index import IndexBounds
from psdb_query.bounds.intervals import FieldBounds
from psdb_query.bounds.ranges import KeyRanges
from psdb_query.filters import Filter, tree
from psdb_query.filters.canonical import filter_document
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.scan_report import note_scan
from psdb_shardsvr.planning.stages import combining, count_distinct, scanning
from psdb_shardsvr.planning.stages.column_scan import (
    ColumnScan,
    fetch_selector,
    may_scan_columns,
    may_vectorize,
)
from psdb_shardsvr.planning.stages.column_sort import ColumnSort
from psdb_shardsvr.planning.stages.scanning import Selector, Stage
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import is_descending


class Node:
    """The base class of plan nodes.

    Attributes:
        stage: MongoDB's name for the stage.
        children: The nodes that supply this node's input rows.
        shares_stage: Whether it has no execution stage of its own, and opens that of its child.
    """

    stage = ""
    shares_stage = False
    children: tuple[Node, ...] = ()

    def describe(self) -> Document:
        """Return this node's own `explain` fields."""
        return {}

    def subtree(self) -> list[Node]:
        """Return this node and its descendants."""
        nodes: list[Node] = [self]
        for node in nodes:
            nodes += node.children
        return nodes

    def stages(self) -> set[str]:
        """Return the names of the stages of this node and its descendants."""
        return {node.stage for node in self.subtree()}

    def indexes_read(self) -> set[Index]:
        return {node.index for node in self.subtree() if hasattr(node, "index")}

    def check_indexes(self, query: Query) -> None:
        """Raise QueryPlanKilled (175) if an index was dropped, even one whose scan has ended."""
        for index in self.indexes_read():
            scanning.check_index(query.state, index)

    def open(self, query: Query) -> Stage:
        """Create the execution stages for this node and its descendants."""
        raise NotImplementedError

    @pausable
    def explain(self) -> Document:
        """Describe this node and its descendants in the format of `winningPlan`."""
        document = {"stage": self.stage, **self.describe()}
        inputs = [child.explain() for child in paced(self.children, 20)]
        if len(inputs) == 1 and not isinstance(self, Or):
            document["inputStage"] = inputs[0]
        elif inputs:
            document["inputStages"] = inputs
        return document


@pausable
def _selector_of(part: tree.Node, query: Query) -> Selector:
    whole, parts = query.filter, part.children if isinstance(part, tree.And) else (part,)
    own = tuple(each for each in paced(parts) if not isinstance(each, tree.Guard))
    if whole.guard is None or len(own) == len(parts):
        return fetch_selector(query, Filter(whole.spec, part, whole.context))
    return fetch_selector(
        query, Filter(whole.spec, tree.And(own), whole.context).guarded(whole.guard)
    )


@pausable
def filter_field(residual: tree.Node | None) -> Document:
    """Return the `filter` field of `explain` for a residual filter, if there is one."""
    shown = {} if residual is None else filter_document(residual)
    return {"filter": shown} if shown else {}


class Eof(Node, Struct, frozen=True):
    """An empty result, for a filter that cannot match."""

    stage = "EOF"

    def open(self, query: Query) -> Stage:  # noqa: ARG002
        return scanning.Empty()


class CollectionScan(Node, Struct, frozen=True):
    """A scan of a whole collection, or forward through the record ids in `spans`."""

    filter: tree.Node | None
    reverse: bool = False
    spans: tuple[range, ...] | None = None
    stage = "COLLSCAN"

    @pausable
    def describe(self) -> Document:
        direction = "backward" if self.reverse else "forward"
        return {**filter_field(self.filter), "direction": direction}

    def open(self, query: Query) -> Stage:
        note_scan(query)
        selector = None if query.filter.is_trivial else Selector(query, query.filter)
        if not self.reverse and may_scan_columns(query):
            return ColumnScan(query, selector, self.spans)
        return scanning.CollectionScan(query.state, selector, self.spans, reverse=self.reverse)


class IdLookup(Node, Struct, frozen=True):
    """A point lookup by `_id`."""

    key: bytes
    stage: str = "IDHACK"

    def describe(self) -> Document:
        if self.stage == "IDHACK":
            return {}
        return {"keyPattern": "{ _id: 1 }", "indexName": "_id_"}

    def open(self, query: Query) -> Stage:
        is_id_only = isinstance(query.filter.tree, tree.Compare)
        selector = None if is_id_only or query.filter.is_trivial else Selector(query, query.filter)
        return scanning.IdLookup(query.state, self.key, selector)


class IndexScan(Node, Struct, frozen=True):
    """A scan of the index entries within bounds."""

    index: Index
    fields: tuple[FieldBounds, ...]
    ranges: KeyRanges
    pattern: dict[str, Any]
    reverse: bool = False
    stage = "IXSCAN"

    @pausable
    def describe(self) -> Document:
        document = index_fields(self.index, self.pattern)
        document["direction"] = "backward" if self.reverse else "forward"
        document["indexBounds"] = bounds_document(self.pattern, self.fields, reverse=self.reverse)
        return document

    def open(self, query: Query) -> scanning.IndexScan:
        return scanning.IndexScan(query.state, self.index, self.ranges, reverse=self.reverse)


def index_fields(index: Index, pattern: dict[str, Any]) -> Document:
    """Return the `explain` fields that describe an index."""
    spec = index.spec
    document: Document = {"keyPattern": dict(pattern), "indexName": index.name}
    if "collation" in spec:
        document["collation"] = spec["collation"]
    multikey_paths = index.multikey_paths
    document |= {
        "isMultiKey": index.multikey,
        "multiKeyPaths": {name: multikey_paths.get(name, []) for name in pattern},
        "isUnique": index.unique,
        "isSparse": index.sparse,
        "isPartial": index.partial is not None,
        "indexVersion": spec.get("v", 2),
    }
    return document


@pausable
def bounds_document(
    pattern: dict[str, Any], fields: tuple[FieldBounds, ...], *, reverse: bool
) -> Document:
    """Return `indexBounds`: each field's intervals in scan order."""
    return {
        name: bounds_text(part, descending=is_descending(direction) != reverse)
        for (name, direction), part in zip(pattern.items(), fields, strict=True)
    }


class GeoNear(Node, Struct, frozen=True):
    """A nearest-neighbor search, which returns documents by increasing distance."""

    index: Index
    filter: tree.Node | None
    start: Callable[[Query], Stage]
    stage: str = "GEO_NEAR_2DSPHERE"

    def describe(self) -> Document:
        return {
            **filter_field(self.filter),
            "keyPattern": dict(self.index.key_pattern),
            "indexName": self.index.name,
            "indexVersion": self.index.spec.get("v", 2),
        }

    def open(self, query: Query) -> Stage:
        return self.start(query)


class Fetch(Node, Struct, frozen=True):
    """Fetches the record of each index entry and applies the filter.

    `checked` is False if the bounds alone guarantee a match. The filter is then skipped, unless one
    of the indexes gets an array on a new path during execution. On the same condition, only
    `unanswered` is checked if there is one: the part of the filter that the bounds do not enforce.
    `array_state` is that of a single index that was already multikey during planning.
    """

    child: Node
    filter: tree.Node | None
    indexes: tuple[Index, ...]
    checked: bool = True
    unanswered: tree.Node | None = None
    array_state: tuple[int, ...] | None = None
    stage = "FETCH"

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return (self.child,)

    @pausable
    def describe(self) -> Document:
        return filter_field(self.filter)

    def open(self, query: Query) -> Stage:
        child = self.child.open(query)
        selector = None if query.filter.is_trivial else fetch_selector(query, query.filter)
        if self.unanswered is None:
            trusted = () if self.checked else self.indexes
            return scanning.Fetch(child, query.state, selector, trusted, None, self.array_state)
        compiled = partial(_selector_of, self.unanswered, query)
        is_guard = isinstance(self.unanswered, tree.Guard)
        residual = compiled() if is_guard or self.indexes[0].kind == "2dsphere" else compiled
        stage = scanning.CountOwned if is_guard and query.count else scanning.Fetch
        return stage(child, query.state, selector, self.indexes, residual, self.array_state)


class Covered(Node, Struct, frozen=True):
    """A covered projection.

    The stage still reads the records, because index keys do not distinguish an int from a double,
    but it does not count them as examined documents.
    """

    child: Node
    spec: Document
    stage = "PROJECTION_COVERED"

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return (self.child,)

    def describe(self) -> Document:
        return {"transformBy": self.spec}

    def open(self, query: Query) -> Stage:
        return scanning.Covered(self.child.open(query), query.state)


class Or(Node, Struct, frozen=True):
    """The deduplicated union of several nodes."""

    parts: tuple[Node, ...]
    stage = "OR"

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return self.parts

    def open(self, query: Query) -> Stage:
        return combining.Union(*(part.open(query) for part in self.parts))


class Subplan(Node, Struct, frozen=True):
    """A top-level `$or` whose branches were planned separately. It has no stage of its own."""

    child: Node
    stage = "SUBPLAN"
    shares_stage = True

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return (self.child,)

    def open(self, query: Query) -> Stage:
        return self.child.open(query)


class SortMerge(Node, Struct, frozen=True):
    """A merge of index scans that are each in sort order.

    Attributes:
        sorts_union: Whether even ties have the order of a stable sort of the `$or`'s branches.
    """

    scans: tuple[IndexScan, ...]
    keys: tuple[combining.MergeOrder, ...]
    sort: Document
    sorts_union: bool = False
    stage = "SORT_MERGE"

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return self.scans

    def describe(self) -> Document:
        return {"sortPattern": self.sort}

    def open(self, query: Query) -> Stage:
        scans = [scan.open(query) for scan in self.scans]
        return combining.MergeSorted(scans, self.keys, query.needed or 1)


class Sort(Node, Struct, frozen=True):
    """A blocking sort."""

    child: Node
    pattern: Document
    limit: int | None
    memory_bytes: int
    stage = "SORT"

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return (self.child,)

    def describe(self) -> Document:
        document: Document = {"sortPattern": self.pattern, "memLimit": self.memory_bytes}
        if self.limit is not None:
            document["limitAmount"] = self.limit
        return document | {"type": "simple"}

    def open(self, query: Query) -> Stage:
        assert query.sort is not None
        is_columnar = not query.sort.needs_meta and may_vectorize(query)
        return (partial(ColumnSort, query) if is_columnar else combining.Sort)(
            self.child.open(query),
            query.state,
            query.sort,
            query.env,
            self.limit,
            self.memory_bytes,
            query.spill_bytes,
            query.filter.context.uses,
            bounded=query.bounds_memory,
        )


class Skip(Node, Struct, frozen=True):
    """Discards the first `count` rows."""

    child: Node
    count: int
    stage = "SKIP"

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return (self.child,)

    def describe(self) -> Document:
        return {"skipAmount": self.count}

    def open(self, query: Query) -> Stage:
        return combining.Skip(self.child.open(query), self.count, query.needed or 0)


class Limit(Node, Struct, frozen=True):
    """Returns only the first `count` rows."""

    child: Node
    count: int
    stage = "LIMIT"

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return (self.child,)

    def describe(self) -> Document:
        return {"limitAmount": self.count}

    def open(self, query: Query) -> Stage:
        needed = query.needed or self.count
        return combining.Limit(self.child.open(query), self.count, needed)


class Project(Node, Struct, frozen=True):
    """A projection. The caller applies it, so this node has no stage of its own."""

    child: Node
    spec: Document
    stage: str = "PROJECTION_DEFAULT"
    shares_stage = True

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return (self.child,)

    def describe(self) -> Document:
        return {"transformBy": self.spec}

    def open(self, query: Query) -> Stage:
        return self.child.open(query)


class Count(Node, Struct, frozen=True):
    """A count of the child's rows, which the caller performs."""

    child: Node
    stage = "COUNT"
    shares_stage = True

    @property
    def children(self) -> tuple[Node, ...]:  # type: ignore[override]
        return (self.child,)

    def open(self, query: Query) -> Stage:
        return self.child.open(query)


class FastCount(Node, Struct, frozen=True):
    """A count of a whole collection, taken from its metadata."""

    number: int
    stage = "RECORD_STORE_FAST_COUNT"

    def open(self, query: Query) -> Stage:  # noqa: ARG002
        return scanning.Empty()


class CountScan(Node, Struct, frozen=True):
    """An index scan whose entries are only counted."""

    index: Index
    bounds: IndexBounds
    ranges: KeyRanges
    stage = "COUNT_SCAN"

    @pausable
    def describe(self) -> Document:
        document = index_fields(self.index, self.index.key_pattern)
        fields = self.bounds.fields
        shown = bounds_document(self.index.key_pattern, fields, reverse=False)
        if self.ranges.check is None and all(len(part.intervals) == 1 for part in fields):
            shown = self._end_of_range(shown, is_start=True) | self._end_of_range(
                shown, is_start=False
            )
        return document | {"indexBounds": shown}

    def _end_of_range(self, texts: Document, *, is_start: bool) -> Document:
        """Return one end of a single range. Past an exclusive bound, it lies beyond all values."""
        key, is_inclusive = {}, True
        for (name, direction), part in zip(
            self.index.key_pattern.items(), self.bounds.fields, strict=True
        ):
            (interval,), (text,) = part.intervals, texts[name]
            is_low = (is_start == is_inclusive) != is_descending(direction)
            key[name] = interval.low_value if is_low else interval.high_value
            is_inclusive &= text.startswith("[") if is_start else text.endswith("]")
        name = "startKey" if is_start else "endKey"
        return {name: key, f"{name}Inclusive": is_inclusive}

    def open(self, query: Query) -> Stage:
        return count_distinct.CountKeys(query.state, self.index, self.ranges)


class DistinctScan(Node, Struct, frozen=True):
    """An index scan that returns one entry for each distinct value of a field.

    `fetched` names that field if MongoDB takes its values from the documents and not from the keys.
    It does so if the index lacks a field of the shard key.
    """

    index: Index
    bounds: IndexBounds
    ranges: KeyRanges
    descending: tuple[bool, ...]
    fetched: str | None = None
    stage = "DISTINCT_SCAN"

    @pausable
    def describe(self) -> Document:
        document = index_fields(self.index, self.index.key_pattern)
        document["direction"] = "forward"
        document["indexBounds"] = bounds_document(
            self.index.key_pattern, self.bounds.fields, reverse=False
        )
        return document

    def open(self, query: Query) -> Stage:
        return count_distinct.DistinctKeys(
            query.state, self.index, self.ranges, self.descending, query.filter.guard, self.fetched
        )


def reads_index_keys(node: Node) -> bool:
    """Return whether a plan contains a distinct scan whose values are those of the index keys."""
    if isinstance(node, DistinctScan):
        return node.fetched is None
    return any(map(reads_index_keys, node.children))
