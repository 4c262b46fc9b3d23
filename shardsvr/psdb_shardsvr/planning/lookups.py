"""Index lookups: cached plans for simple filters, which take new constants without planning.

When the planner chooses a single index scan for a filter, it also caches an `IndexLookup` for the
filter's shape. A later filter of that shape computes its key ranges directly from its constants,
and is neither compiled nor planned. A lookup reads the latest state without yielding, so it gives
up after a few hundred keys, and the caller then takes the general path. A filter with an equality
on `_id` has a lookup from the start, whatever its other conditions are.

The planner contributes only the choice of the index. The lookup works out by itself which
conditions and which order that index provides, so the result cannot depend on the constants of the
query that happened to be planned.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, islice, starmap
from typing import Any, Final, TypeAlias

from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.paths import array_index
from psdb_base.documents.values import SCALAR_TYPES, Document
from psdb_query.bounds.intervals import Scope, all_of, field_bounds
from psdb_query.bounds.ranges import PREFIX_END, FieldEncoding, Range, is_point, key_ranges
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.filters import Filter, compile_filter, tree
from psdb_query.sorting import Sorter
from psdb_server.optimizations import Optimizations
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.indexes import layout_of
from psdb_shardsvr.planning.plan_cache import Entry, cache_of
from psdb_shardsvr.planning.query import Query
from psdb_store.indexes.index import Index
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record, documents_of

KEYS_MAX: Final = 256
"""A lookup gives up after this many keys."""
SORTED_BYTES_MAX: Final = 64 * 1024
"""A lookup gives up if it would have to sort more than this."""
_SKIPPED_AFTER_GIVING_UP: Final = 16
"""A lookup that gave up is not tried for this many queries, which would likely waste work too."""
_EQUALITY: Final = "="
_IN: Final = "in"
_RANGE: Final = "range"
_RANGE_OPERATORS: Final = frozenset(("$gt", "$gte", "$lt", "$lte"))
_NO_COLLATION: Final = Scope()
_PASS_THROUGH: Final = (
    nodes.Count, nodes.Covered, nodes.Fetch, nodes.Limit, nodes.Project, nodes.Skip,
)  # fmt: skip

Order: TypeAlias = tuple[tuple[str, int], ...] | None
"""The paths and directions of a sort; empty for any order, and `COUNT` if only a count matters."""
COUNT: Final[Order] = None
_Shape: TypeAlias = tuple[tuple[str, Any], ...]


class IndexLookup(Struct):
    """How an index answers the filters of one shape.

    Attributes:
        equalities: The leading index fields that the filter fixes, and whether each is descending.
        last: The next index field, if the filter has a `$in` or a range on it.
        residual: The paths of the remaining conditions, which are checked on the documents.
        skips: The number of queries for which the lookup is still suspended.
        sorter: Sorts the matches, if the index does not provide the wanted order.
    """

    index_name: str
    equalities: tuple[tuple[str, bool], ...]
    last: tuple[str, FieldEncoding] | None
    residual: tuple[str, ...]
    reverse: bool
    keys_max: int
    skips: int = 0
    sorter: Sorter | None = None

    def ranges(self, spec: Document) -> list[Range] | None:
        """Return a filter's key ranges in ascending order, or None if they are not exact."""
        prefix = b""
        for path, descending in self.equalities:
            key = order.key(spec[path])
            prefix += order.descending(key) if descending else key
        if self.last is None:
            return [(prefix, prefix + PREFIX_END)]
        path, column = self.last
        condition = spec[path]
        if "$in" in condition:
            keys = order.keys(condition["$in"])
            points = sorted(set(map(order.descending, keys) if column.descending else keys))
            return [(prefix + key, prefix + key + PREFIX_END) for key in points]
        bounds = all_of(
            field_bounds(tree.Compare(path, operator, value), _NO_COLLATION)
            for operator, value in condition.items()
        )
        if not bounds.exact:
            return None
        ranges = key_ranges([bounds], [column]).ranges
        return [(prefix + low, prefix + high) for low, high in ranges]


class BoundLookup:
    """A lookup with the constants of one filter. It is valid until the collection changes.

    Attributes:
        keys_examined, docs_examined: The work done by `records` or `count`.
    """

    __slots__ = (
        "_collection", "_filter", "_index", "_lookup", "_ranges", "docs_examined", "keys_examined",
    )  # fmt: skip

    def __init__(
        self,
        collection: Collection,
        index: Index,
        lookup: IndexLookup,
        ranges: list[Range],
        residual: Filter | None,
    ) -> None:
        self._collection = collection
        self._index = index
        self._lookup = lookup
        self._ranges = ranges
        self._filter = residual
        self.keys_examined = self.docs_examined = 0

    def records(self, limit: int) -> list[Record] | None:
        """Return the first `limit` matches, or None if finding them takes too many keys."""
        sorter = self._lookup.sorter
        if sorter is None:
            return self._matches(limit)
        found = self._matches(KEYS_MAX + 1)
        if found is None or sum([len(record.raw) for record in found]) > SORTED_BYTES_MAX:
            self.give_up()
            return None
        return [found[at] for at in sorter.order(documents_of(found))[:limit]]

    @property
    def sorts(self) -> bool:
        return self._lookup.sorter is not None

    def _matches(self, limit: int) -> list[Record] | None:
        collection, keys_max = self._collection, self._lookup.keys_max
        records = map(collection.records.__getitem__, islice(self._rids(), keys_max + 1))
        if self._filter is None:
            found = list(islice(records, min(limit, keys_max + 1)))
            examined = len(found)
            collection.warm(found)
        else:
            found, examined, matches = [], 0, self._filter.matches
            for record in records:
                examined += 1
                if matches(record.document(), {}):
                    found.append(record)
                    if len(found) == limit:
                        break
        if examined > keys_max:
            self.give_up()
            return None
        self.keys_examined = self.docs_examined = examined
        return found

    def count(self) -> int | None:
        """Return the number of matches, from the index alone if it answers the whole filter."""
        index = self._index
        if self._filter is not None or index.multikey or index is self._collection.id_index:
            records = self.records(KEYS_MAX + 1)
            return None if records is None else len(records)
        self.keys_examined = sum([index.count(low, high) for low, high in self._ranges])
        return self.keys_examined

    def give_up(self) -> None:
        """Note that the query needs the general path, as the next ones of its shape likely do."""
        self._lookup.skips = _SKIPPED_AFTER_GIVING_UP

    def count_access(self) -> None:
        """Increment the index's `$indexStats` counter, once the result has been used."""
        self._index.accesses += 1

    def _rids(self) -> Iterator[int]:
        index, reverse = self._index, self._lookup.reverse
        ranges = self._ranges[::-1] if reverse else self._ranges
        if index is self._collection.id_index and all(starmap(is_point, ranges)):
            return filter(None, map(self._collection.ids.get, [low for low, _ in ranges]))
        rids = chain.from_iterable(index.rids(low, high, reverse=reverse) for low, high in ranges)
        return _distinct(rids) if index.multikey else rids


def _distinct(rids: Iterable[int]) -> Iterator[int]:
    seen = set()
    for rid in rids:
        if rid not in seen:
            seen.add(rid)
            yield rid


def is_by_id(spec: Any) -> bool:
    """Return whether a filter is just an equality on `_id`, which needs no plan at all."""
    return type(spec) is dict and len(spec) == 1 and type(spec.get("_id")) in SCALAR_TYPES


def bind_lookup(
    optimizations: Optimizations, collection: Collection, spec: Any, wanted: Order = ()
) -> BoundLookup | None:
    """Return the cached lookup for a filter with its constants, or None if there is none.

    The collection must be ordinary. Raises MongoError if a residual condition is invalid.
    """
    is_allowed = type(spec) is dict and optimizations.allows("indexLookups")
    lookup = _lookup_for(collection, spec, wanted) if is_allowed else None
    if lookup is None:
        return None
    if lookup.skips:
        lookup.skips -= 1
        return None
    index = collection.indexes[lookup.index_name]
    ranges = lookup.ranges(spec)
    if ranges is None or len(ranges) > KEYS_MAX:
        return None
    if lookup.reverse and lookup.last and len(ranges) == 1 and is_point(*ranges[0]):
        return None  # the planner sees an equality, and may return ties in the opposite order
    residual = None
    if lookup.residual:
        residual = compile_filter({path: spec[path] for path in lookup.residual}, DEFAULT_CONTEXT)
        if residual.is_costly or residual.has_expression or residual.near or residual.text:
            return None
    optimizations.count("indexLookups")
    return BoundLookup(collection, index, lookup, ranges, residual)


def _lookup_for(collection: Collection, spec: Document, wanted: Order) -> IndexLookup | None:
    if wanted == () and type(spec.get("_id")) in SCALAR_TYPES:
        others = tuple([path for path in spec if path != "_id"])
        return IndexLookup("_id_", (("_id", False),), None, others, reverse=False, keys_max=1)
    shape = filter_shape(spec)
    if shape is None:
        return None
    lookup: IndexLookup | None = cache_of(collection).lookups(collection).get((shape, wanted))
    return lookup


def remember_lookup(query: Query, winner: nodes.Node, entry: Entry | None = None) -> None:
    """Cache a lookup for a query's shape, if its plan is a single index scan and perhaps a sort.

    `entry` is the plan cache entry, if the plan had competitors. The lookup then does no more work
    than the cached plan may.
    """
    sorter = None
    while isinstance(winner, (*_PASS_THROUGH, nodes.Sort)):
        sorter = query.sort if isinstance(winner, nodes.Sort) else sorter
        winner = winner.children[0]
    if sorter is not None and sorter.needs_meta:
        return
    if not isinstance(winner, (nodes.IndexScan, nodes.CountScan)) or not _has_no_options(query):
        return
    shape, index = filter_shape(query.filter.spec), winner.index
    # Planning may have paused, and the index may have been dropped or hidden meanwhile.
    if shape is None or index.hidden or query.collection.indexes.get(index.name) is not index:
        return
    wanted = COUNT if query.count else ()
    if query.sort is not None:
        wanted = tuple((part.path, 1 if part.ascending else -1) for part in query.sort.parts)
    cache = cache_of(query.collection)
    if (shape, wanted) not in cache.lookups(query.collection):
        keys_max = KEYS_MAX if entry is None else min(KEYS_MAX, entry.allowance // 2)
        lookup = _derive(index, dict(shape), wanted if sorter is None else (), keys_max)
        if lookup is not None:
            lookup.sorter = sorter
        cache.add_lookup((shape, wanted), lookup)


def _has_no_options(query: Query) -> bool:
    """Return whether only the filter, the sort and the indexes have determined the plan."""
    options = (query.hint, query.collation, query.min, query.max, query.distinct, query.allowed)
    return (
        query.collection.is_ordinary
        and query.settings is None
        and options.count(None) == len(options)
    )


def filter_shape(spec: Document) -> _Shape | None:
    """Return the kind of condition on each path, or None if the filter has a top-level operator."""
    shape = []
    for path, value in spec.items():
        kind: Any = None
        if path[:1] == "$":
            return None
        if type(value) in SCALAR_TYPES:
            kind = _EQUALITY
        elif type(value) is dict:
            kind, listed = tuple(value), value.get("$in")
            if len(kind) == 1 and type(listed) is list and _are_scalars(listed):
                kind = _IN
            elif _RANGE_OPERATORS.issuperset(kind) and _are_scalars(value.values()):
                kind = _RANGE
        shape.append((path, kind))
    return tuple(shape)


def has_only_constants(shape: _Shape) -> bool:
    """Return whether all conditions of a shape are equalities, `$in` or ranges on scalars."""
    return all(kind in (_EQUALITY, _IN, _RANGE) for _, kind in shape)


def _are_scalars(values: Any) -> bool:
    return bool(values) and SCALAR_TYPES.issuperset(map(type, values))


def _derive(
    index: Index, kinds: dict[str, Any], wanted: Order, keys_max: int
) -> IndexLookup | None:
    """Return the lookup of an index for a shape, or None if the index needs the planner."""
    if index.kind != "btree" or index.partial is not None or index.collation is not None:
        return None
    fields = list(zip(index.key_pattern, layout_of(index).columns, strict=True))
    equalities = []
    while fields and kinds.get(fields[0][0]) == _EQUALITY:
        path, column = fields.pop(0)
        equalities.append((path, column.descending))
    last = fields[0] if fields and kinds.get(fields[0][0]) in (_IN, _RANGE) else None
    bounded = [path for path, _ in equalities] + ([] if last is None else [last[0]])
    if not bounded and (index.sparse or fields[0][0] in kinds):
        return None
    if index.multikey and (wanted or not _is_point_on_array(index, kinds)):
        return None
    sort = [(path, direction) for path, direction in wanted or () if path not in dict(equalities)]
    forward = [(path, -1 if column.descending else 1) for path, column in fields[: len(sort)]]
    if sort not in (forward, [(path, -direction) for path, direction in forward]):
        return None
    residual = tuple(path for path in kinds if path not in bounded)
    return IndexLookup(index.name, tuple(equalities), last, residual, sort != forward, keys_max)


def _is_point_on_array(index: Index, kinds: dict[str, Any]) -> bool:
    """Return whether a multikey index has one field, whose keys prove that its condition holds."""
    path, *others = index.key_pattern
    has_position = any(array_index(part) is not None for part in path.split("."))
    return not others and not has_position and kinds.get(path) in (_EQUALITY, _IN)
