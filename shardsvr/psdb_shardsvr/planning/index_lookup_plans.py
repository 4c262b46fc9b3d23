"""Plans of index lookups, which serve all filters of a shape, whatever their constants are.

When the planner chooses scans of indexes for a query, it caches a `IndexLookupPlan` for its shape.
The planner contributes only the choice of the index, so the result cannot depend on the constants
of the query that happened to be planned. For simple conditions, the lookup plan works out once
which of them and which order that index provides. For others, and for an `$or` over several
indexes, it computes the bounds for each execution. `index_lookups` executes these plans.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.paths import array_index
from psdb_base.documents.values import Document
from psdb_query.bounds.index import Predicates
from psdb_query.bounds.intervals import BoundsScope, all_of, field_bounds
from psdb_query.bounds.ranges import PREFIX_END, FieldEncoding, Range, is_point, key_ranges
from psdb_query.context import Collation
from psdb_query.filters import Filter, tree
from psdb_query.filters.shapes import EQUALITY, IN, RANGE, SIMPLE_KINDS, FilterShape, parameterize
from psdb_query.sorting import Sorter
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.access_paths.enumeration import from_access, or_candidates
from psdb_shardsvr.planning.cheap_filters import cheap_filter
from psdb_shardsvr.planning.indexes import access_of, layout_of, masks_of, same_collation
from psdb_shardsvr.planning.multi_planner import FIRST_ROUND
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.statement_cache import Entry, StatementCache
from psdb_shardsvr.planning.summary import plan_summary
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.states import State

KEYS_MAX: Final = 256
"""A lookup gives up after this many keys."""
_INDEX_KINDS: Final = ("btree", "hashed")
_PASS_THROUGH: Final = (
    nodes.Count, nodes.Covered, nodes.Fetch, nodes.Limit, nodes.Project, nodes.Skip,
    nodes.Subplan,
)  # fmt: skip

type Order = tuple[tuple[str, int], ...] | None
"""The paths and directions of a sort; empty for any order, and `COUNT` if only a count matters."""
COUNT: Final[Order] = None
type _Bounded = tuple[str, str, FieldEncoding]
type Scan = tuple[Index, Sequence[Range], bool]
"""An index, some of its ranges in ascending order, and whether they are read backward."""


class IndexChoice(Struct):
    """The indexes that the planner chose for a shape whose bounds depend on more than constants.

    Attributes:
        sort: The order of the query.
        is_union: Each branch of an `$or` has a scan. Otherwise there is only one index.
        is_sorted: The scan, or a merge of the scans, provides the order.
    """

    indexes: dict[str, Index]
    sort: Sorter | None
    is_union: bool
    is_sorted: bool

    def scans(self, state: State, chosen: Filter) -> tuple[list[Scan], bool] | None:
        """Return a filter's scans and whether they find only matches, or None if there are none."""
        query = Query(state, chosen, {}, self.sort, collation=chosen.context.collation)
        predicates, candidates = Predicates(chosen.tree, {}), []
        if self.is_union:
            query.allowed = frozenset(self.indexes)
            candidates = or_candidates(query, predicates)
        elif access := access_of(query, next(iter(self.indexes.values())), predicates):
            candidates = list(islice(from_access(query, access, predicates), 1))
        candidate = next((each for each in candidates if each.sorted == self.is_sorted), None)
        if candidate is None:
            return None
        fetch: Any = candidate.node.children[0] if candidate.node.shares_stage else candidate.node
        scans = _index_scans(fetch.child)
        if not scans or any(scan.ranges.check is not None for scan in scans):
            return None
        return [(scan.index, scan.ranges.ranges, scan.reverse) for scan in scans], not fetch.checked


def _is_union(node: nodes.Node) -> bool:
    """Return whether a node equals the concatenation of its scans, apart from a stable sort."""
    return isinstance(node, nodes.Or) or (isinstance(node, nodes.SortMerge) and node.sorts_union)


def _index_scans(node: nodes.Node) -> list[Any]:
    """Return the scans of a scan or a union, if all are of ordinary or hashed indexes."""
    scans = node.children if _is_union(node) else (node,)
    are_plain = all(
        isinstance(scan, (nodes.IndexScan, nodes.CountScan)) and scan.index.kind in _INDEX_KINDS
        for scan in scans
    )
    return list(scans) if are_plain else []


class IndexLookupPlan(Struct):
    """How a scan answers the filters of one shape.

    Attributes:
        index: The index, or None for a scan of the collection.
        bounded: The path, kind of condition and encoding of the leading index fields that the
            filter constrains. Only the last can have a range.
        simple, others: The remaining conditions, which are checked on the documents.
        sorter: Sorts the matches, if the index does not provide the wanted order.
        branch: For an `$or` of filters that the index answers exactly, their common shape.
        sorts_ranges: The branches are read in the order of the index, and not in their own.
        choice: Replaces `bounded`. All conditions are then `others`.
        summary: The `planSummary` for the slow-query log.
        skips: The number of queries for which the plan is still suspended.
        aggregation_skips: The same for prepared reads whose stages need all matches.
    """

    index: Index | None
    bounded: tuple[_Bounded, ...]
    simple: tuple[tuple[str, str], ...]
    others: tuple[str, ...]
    collation: Collation | None
    reverse: bool = False
    keys_max: int = 1
    sorter: Sorter | None = None
    branch: FilterShape | None = None
    sorts_ranges: bool = False
    choice: IndexChoice | None = None
    summary: str = ""
    skips: int = 0
    aggregation_skips: int = 0

    def covers(self, paths: frozenset[str]) -> bool:
        """Return whether the keys of an exact scan also have the values at `paths`."""
        index = self.index
        if index is None or self.sorter is not None or (self.choice and self.choice.is_union):
            return False
        return not paths or (
            index.key_pattern.keys() >= paths and not index.multikey and index.collation is None
        )

    def ranges(self, spec: Document) -> list[Range] | None:
        """Return a filter's key ranges for a forward scan, or None if it needs the planner."""
        if self.branch is None:
            return self._ranges(spec)
        ranges: list[Range] = []
        for branch in spec["$or"][: KEYS_MAX + 1]:
            found = parameterize(branch) if type(branch) is dict else None
            if found is None or found[0] != self.branch or (own := self._ranges(found[1])) is None:
                return None
            ranges += own
            if len(ranges) > KEYS_MAX:
                return None
        if len(spec["$or"]) > KEYS_MAX:
            return None
        return sorted(set(ranges)) if self.sorts_ranges else ranges

    def _ranges(self, spec: Document) -> list[Range] | None:
        prefixes, collation = [b""], self.collation
        for path, kind, column in self.bounded:
            if kind is RANGE:
                return self._with_range(prefixes, path, spec[path], column)
            if kind is IN:
                if len(prefixes) * len(values := spec[path]["$in"]) > KEYS_MAX:
                    return None
                keys = order.keys(values, collation)
                points = sorted(set(map(order.descending, keys) if column.descending else keys))
                if self.reverse and len(points) == 1:
                    return None  # the planner sees an equality, and may reverse the order of ties
                prefixes = [prefix + point for prefix in prefixes for point in points]
                continue
            if column.point_key is not None:
                key = column.point_key(spec[path])
            else:
                key = order.key(spec[path], collation)
                if column.descending:
                    key = order.descending(key)
            if len(prefixes) == 1:
                prefixes[0] += key
            else:
                prefixes = [prefix + key for prefix in prefixes]
        if len(prefixes) == 1:
            return [(prefixes[0], prefixes[0] + PREFIX_END)]
        return [(prefix, prefix + PREFIX_END) for prefix in prefixes]

    def _with_range(
        self, prefixes: list[bytes], path: str, condition: Document, column: FieldEncoding
    ) -> list[Range] | None:
        scope = BoundsScope(self.collation)
        parts = [
            field_bounds(tree.Compare(path, operator, value), scope)  # type: ignore[arg-type]
            for operator, value in condition.items()
        ]
        bounds = parts[0] if len(parts) == 1 else all_of(parts)
        ranges = key_ranges([bounds], [column]).ranges
        if not bounds.exact or (self.reverse and len(ranges) == 1 and is_point(*ranges[0])):
            return None
        return [(prefix + low, prefix + high) for prefix in prefixes for low, high in ranges]


def hint_key(hint: Any) -> str | None:
    """Return None if there is no hint. An empty document is none, but an empty name is invalid."""
    return None if hint is None or hint == {} else repr(hint)


def lookup_key(
    shape: FilterShape, wanted: Order, hint: Any, collation: Collation | None
) -> tuple[Any, ...]:
    return "lookup", shape, wanted, hint_key(hint), collation


def sort_order(sorter: Sorter | None) -> Order:
    if sorter is None:
        return ()
    return tuple([(part.path, 1 if part.ascending else -1) for part in sorter.parts])


def has_lookups(collection: Collection) -> bool:
    """Return whether a namespace stores its documents as they are read and written."""
    return not (collection.is_view or collection.is_timeseries or collection.virtual)


def remember_lookup(
    cache: StatementCache, query: Query, winner: nodes.Node, entry: Entry | None = None
) -> None:
    """Cache a lookup plan for a query's shape, if its plan is a single scan and perhaps a sort.

    `entry` is the cached winner, if the plan had competitors. The lookup then does no more work
    than that may, apart from one key for each range.
    """
    found = parameterize(query.filter.spec) if _has_no_options(query) else None
    if found is None:
        return
    shape, wanted = found[0], COUNT if query.count else sort_order(query.sort)
    scan, sorter = winner, None
    while isinstance(scan, (*_PASS_THROUGH, nodes.Sort)):
        sorter = query.sort if isinstance(scan, nodes.Sort) else sorter
        scan = scan.children[0]
    is_sorted = query.sort is not None and sorter is None
    scans, is_union = _index_scans(scan), _is_union(scan)
    if is_union and is_sorted:
        sorter = query.sort  # for few records, a sort is cheaper than the planner's merge
    index = scans[0].index if scans else None
    keys_max = KEYS_MAX if entry is None else min(KEYS_MAX, max(entry.allowance, FIRST_ROUND) // 2)
    key = lookup_key(shape, wanted, query.hint, query.collation)
    known: IndexLookupPlan | None = cache.get(key)
    if known is not None and known.index is index and known.keys_max == keys_max:
        if known.choice is None or all(each.index.name in known.choice.indexes for each in scans):
            return
    plan = None
    if index is not None:
        if [name for name, _ in shape] == ["$or"]:
            if sorter is not None or not wanted:
                plan = _union(index, found[1], query.collation, in_order=not is_union)
        elif not is_union:
            plan = derive(index, shape, wanted if sorter is None else (), query.collation)
        if plan is None or (plan.others and _has_further_bounds(scans[0], plan)):
            indexes = {each.index.name: each.index for each in scans}
            choice = IndexChoice(indexes, query.sort, is_union, is_sorted)
            plan = _of_choice(choice, query, *found) or plan
    elif isinstance(scan, nodes.CollectionScan) and _must_scan(query, shape):
        plan = _with_residual(None, [], shape, query.collation)
    if plan is not None:
        plan.keys_max, plan.sorter, plan.summary = keys_max, sorter, plan_summary(winner)
        cache.put(key, plan, sum([len(name) for name, _ in shape]))


def _has_further_bounds(scan: Any, plan: IndexLookupPlan) -> bool:
    """Return whether a scan is also bounded by conditions that are not simple, such as an `$or`."""
    fields = scan.fields if isinstance(scan, nodes.IndexScan) else scan.bounds.fields
    return not all(field.is_full for field in fields[len(plan.bounded) :])


def _of_choice(
    choice: IndexChoice, query: Query, shape: FilterShape, spec: Document
) -> IndexLookupPlan | None:
    """Return the plan for a choice of indexes, if it serves the query for which it was made."""
    chosen = cheap_filter(spec, query.collation, query.filter.context.version)
    if chosen is None or choice.scans(query.state, chosen) is None:
        return None
    index, others = next(iter(choice.indexes.values())), tuple([name for name, _ in shape])
    return (
        IndexLookupPlan(index, (), (), others, query.collation, choice=choice) if others else None
    )


def _has_no_options(query: Query) -> bool:
    """Return whether only what `lookup_key` includes has determined the plan."""
    chosen = query.filter
    options = (query.min, query.max, query.allowed, query.settings, chosen.text)
    return (
        options.count(None) == len(options)
        and not (chosen.near or chosen.is_costly)
        and not (query.sort is not None and query.sort.needs_meta)
        and has_lookups(query.collection)
    )


def _must_scan(query: Query, shape: FilterShape) -> bool:
    """Return whether no constants could make an index eligible, and scans are not reported."""
    paths = {name for name, _ in shape}.union(query.sort.paths if query.sort else ())
    if query.hint or query.filter.context.report_scan or any(path[:1] == "$" for path in paths):
        return False
    fields = {path.partition(".")[0] for path in paths}
    return not query.collection.is_clustered and all(
        index.key_fields is not None and fields.isdisjoint(index.key_fields)
        for index in query.collection.indexes.values()
    )


def derive(
    index: Index, shape: FilterShape, wanted: Order, collation: Collation | None
) -> IndexLookupPlan | None:
    """Return an index's lookup plan for a shape, or None if the index needs the planner."""
    if index.kind not in _INDEX_KINDS or index.partial is not None:
        return None
    if not same_collation(index.collation, collation):
        return None
    kinds, arrays = dict(shape), _array_fields(index)
    fields = list(zip(index.key_pattern, layout_of(index).columns, strict=True))
    bounded: list[_Bounded] = []
    for path, column in fields:
        kind: Any = kinds.get(path)
        if kind not in SIMPLE_KINDS or (column.point_key is not None and kind is not EQUALITY):
            break
        if path in arrays and (kind is RANGE or not _is_independent(path, bounded)):
            break
        bounded.append((path, kind, column))
        if kind is RANGE:
            break
    if not arrays.issubset([path for path, _, _ in bounded]):
        return None  # a range could hold any number of entries for each record
    has_operators = any(name[:1] == "$" for name in kinds)
    if not bounded and (index.sparse or has_operators or fields[0][0] in kinds):
        return None
    fixed = {path for path, kind, _ in bounded if kind is EQUALITY}
    sort = [(path, direction) for path, direction in wanted or () if path not in fixed]
    varying = [(path, column) for path, column in fields if path not in fixed][: len(sort)]
    forward = [(path, -1 if column.descending else 1) for path, column in varying]
    if sort not in (forward, [(path, -direction) for path, direction in forward]):
        return None
    if wanted and (index.kind == "hashed" or not arrays.isdisjoint(dict(wanted))):
        return None
    plan = _with_residual(index, bounded, shape, collation)
    plan.reverse = sort != forward
    return plan


def _union(
    index: Index, spec: Document, collation: Collation | None, *, in_order: bool
) -> IndexLookupPlan | None:
    """Return the plan for an `$or` whose branches all have one shape, or else None."""
    found = parameterize(spec["$or"][0])
    plan = None if found is None else derive(index, found[0], (), collation)
    if found is None or plan is None or plan.simple or plan.others or not plan.bounded:
        return None
    if in_order and plan.bounded[-1][1] is RANGE:  # the ranges could overlap
        return None
    plan.branch, plan.sorts_ranges = found[0], in_order
    return None if plan.ranges(spec) is None else plan


def _with_residual(
    index: Index | None, bounded: list[_Bounded], shape: FilterShape, collation: Collation | None
) -> IndexLookupPlan:
    answered = {path for path, _, column in bounded if column.point_key is None}
    rest = [(name, kind) for name, kind in shape if name not in answered]
    simple = tuple((name, kind) for name, kind in rest if kind in SIMPLE_KINDS)
    others = tuple(name for name, kind in rest if kind not in SIMPLE_KINDS)
    return IndexLookupPlan(index, tuple(bounded), simple, others, collation)


def _array_fields(index: Index) -> frozenset[str]:
    """Return the indexed paths that lead through an array in some document."""
    masks = zip(index.key_pattern, masks_of(index), strict=True)
    return frozenset(path for path, mask in masks if mask)


def _is_independent(path: str, bounded: list[_Bounded]) -> bool:
    """Return whether a key of an array field proves its condition, whatever the earlier ones do."""
    first, *parts = path.split(".")
    return all(array_index(part) is None for part in (first, *parts)) and all(
        other.partition(".")[0] != first for other, _, _ in bounded
    )
