"""Index bounds for wildcard indexes.

A wildcard key consists of the path (without array positions) followed by the value, so a predicate
on a covered path is planned as if the index were `{$_path: 1, <path>: 1}`. An object is indexed
under the paths of its fields. If an object may match, or the path contains an array position, the
scan therefore covers all keys at and below the path. Missing fields have no keys, so the index
cannot find them. The fields that precede the wildcard in a compound index can also be used on their
own.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from bson.max_key import MaxKey
from bson.min_key import MinKey

from psdb_base.documents import order
from psdb_base.documents.paths import array_index
from psdb_query.bounds import intervals as bounds
from psdb_query.bounds.expr import ExprComparison
from psdb_query.bounds.index import IndexBounds, IndexField, Predicates
from psdb_query.bounds.intervals import FieldBounds, Interval
from psdb_query.bounds.ranges import FieldEncoding, key_ranges
from psdb_query.bounds.wildcard import covers
from psdb_query.filters import tree
from psdb_shardsvr.planning.eligibility import is_eligible
from psdb_shardsvr.planning.indexes import (
    Access,
    bounds_on,
    same_collation,
    satisfies_partial_filter,
)
from psdb_shardsvr.planning.query import Query
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import is_descending

PATH: Final = "$_path"
"""The name that `explain` gives to the path component of a key."""

_OBJECTS: Final = (
    Interval((order.key({}), 1), (order.bracket(order.RANK_OBJECT)[1], 0), None, None),
)
"""The interval of all non-empty objects."""


def accesses(query: Query, index: Index, predicates: Predicates) -> Iterator[Access]:
    """Yield one index access for each queried path that the wildcard index covers."""
    same = same_collation(index.collation, query.collation)
    if index.partial is not None and not (
        same and satisfies_partial_filter(query, index, predicates)
    ):
        return
    names, wildcard_position = _layout(index)
    if wildcard_position and not is_eligible(
        predicates, index, IndexField(names[0]), same_collation=same
    ):
        return
    is_served = False
    for path in predicates.by_path:
        root = _without_positions(path)
        field = _queried_field(index, path)
        if not is_eligible(predicates, index, field, same_collation=same):
            continue
        if path not in names and root and covers(index.spec, names[wildcard_position], root):
            found = _access(index, predicates, names, wildcard_position, path, same=same)
            if found is not None:
                is_served = True
                yield found
    if wildcard_position and not is_served:
        yield _prefix_access(index, predicates, names, wildcard_position, same=same)


def hinted_access(query: Query, index: Index, predicates: Predicates) -> Access | None:
    """Return an access that only a hint permits, because it has no bounds on the value.

    It reads every key of a path that `$expr` compares, that `$jsonSchema` requires, or whose range
    spans all types. As with a hinted sparse index, it misses the documents that lack the path.
    """
    if index.partial is not None:
        return None
    names, wildcard_position = _layout(index)
    for path in _unbounded_paths(query, predicates):
        root = _without_positions(path)
        if wildcard_position:
            if path == names[0]:
                same = same_collation(index.collation, query.collation)
                return _prefix_access(index, predicates, names, wildcard_position, same=same)
        elif path not in names and root and covers(index.spec, names[0], root):
            parts = (_subtree(root), *[bounds.UNBOUNDED] * len(names))
            return _build_access(index, parts, names, 0, root)
    return None


def _unbounded_paths(query: Query, predicates: Predicates) -> Iterator[str]:
    for path in predicates.by_path:
        for node in predicates.on_path(path):
            match node:
                case (
                    ExprComparison()
                    | tree.Compare(op="$gt" | "$gte", value=MinKey())
                    | tree.Compare(op="$lt" | "$lte", value=MaxKey())
                ):
                    yield path
    # The planner sees no schema among the predicates, because a schema is evaluated after the scan.
    yield from query.filter.spec.get("$jsonSchema", {}).get("required", ())


def _layout(index: Index) -> tuple[list[str], int]:
    """Return the names of the key pattern, and the position of the wildcard among them."""
    names = list(index.key_pattern)
    return names, next(n for n, name in enumerate(names) if name == "$**" or name.endswith(".$**"))


def _queried_field(index: Index, path: str) -> IndexField:
    """Return a path under the wildcard, as multikey if it has had an array at any level."""
    parts = path.split(".")
    has_array = any(".".join(parts[: n + 1]) in index.array_paths for n in range(len(parts)))
    return IndexField(path, (1 << len(parts)) - 1 if has_array else 0)


def _without_positions(path: str) -> str:
    """Truncate a path before its first component that could be an array position."""
    parts = path.split(".")
    last = next((n for n, part in enumerate(parts) if array_index(part) is not None), len(parts))
    return ".".join(parts[:last])


def _access(
    index: Index,
    predicates: Predicates,
    names: list[str],
    wildcard_position: int,
    path: str,
    *,
    same: bool,
) -> Access | None:
    """Return the access for one path. `same` is whether the index has the query's collation."""
    multikey_mask = -1 if index.multikey else 0
    fields = [
        IndexField(
            path if n == wildcard_position else name,
            multikey_mask & ((1 << (name.count(".") + 1)) - 1),
        )
        for n, name in enumerate(names)
    ]
    fields[wildcard_position] = _queried_field(index, path)
    found = bounds_on(index, predicates, fields, same=same)
    value = found.fields[wildcard_position]
    root = _without_positions(path)
    objects = bounds.intersect(value.intervals, _OBJECTS)
    if root != path or objects:
        # Comparing with an object needs the whole object, which no single key holds.
        if not value.present or (objects and not _is_all_objects(objects)):
            return None
        if objects and any(map(_is_range_of_objects, predicates.on_path(path))):
            return None  # as in MongoDB, even if the range has every object
        parts = (
            *found.fields[:wildcard_position],
            _subtree(root),
            bounds.UNBOUNDED,
            *found.fields[wildcard_position + 1 :],
        )
        return _build_access(index, parts, names, wildcard_position, root)
    if bounds.contains(value.intervals, bounds.NULL_KEY) and not value.present:
        return None
    path_bounds = FieldBounds((bounds.point(path),))
    parts = (*found.fields[:wildcard_position], path_bounds, *found.fields[wildcard_position:])
    exact = not index.multikey and len(found.answered) == len(predicates.conjuncts)
    return _build_access(index, parts, names, wildcard_position, path, found.answered, exact=exact)


def _is_range_of_objects(node: tree.Node | ExprComparison) -> bool:
    return isinstance(node, tree.Compare) and node.op in ("$gt", "$gte") and node.value == {}


def _is_all_objects(intervals: bounds.Intervals) -> bool:
    (all_objects,) = _OBJECTS
    return any(part.low <= all_objects.low and part.high >= all_objects.high for part in intervals)


def _subtree(path: str) -> FieldBounds:
    """Return the bounds that cover a path and all its subpaths."""
    low, high = f"{path}.", f"{path}/"  # "/" is the character after "."
    below = Interval((order.key(low), 0), (order.key(high), 0), low, high)
    return FieldBounds((bounds.point(path), below))


def _prefix_access(
    index: Index, predicates: Predicates, names: list[str], wildcard_position: int, *, same: bool
) -> Access:
    """Return an access that is bounded only by the fields preceding the wildcard."""
    multikey_mask = -1 if index.multikey else 0
    fields = [
        IndexField(name, multikey_mask & ((1 << (name.count(".") + 1)) - 1))
        for name in names[:wildcard_position]
    ]
    prefix_bounds = bounds_on(index, predicates, fields, same=same).fields
    parts = (*prefix_bounds, *[bounds.UNBOUNDED] * (len(names) - wildcard_position + 1))
    return _build_access(index, parts, names, wildcard_position, names[wildcard_position])


def _build_access(
    index: Index,
    parts: tuple[FieldBounds, ...],
    names: list[str],
    wildcard_position: int,
    path: str,
    answered: frozenset[int] = frozenset(),
    *,
    exact: bool = False,
) -> Access:
    """Build an access from field bounds, in which the path's bounds precede the value's."""
    all_bounds = IndexBounds(parts, answered, present=True)
    columns = tuple(
        FieldEncoding(descending=is_descending(index.key_pattern[name])) for name in names
    )
    columns = (*columns[:wildcard_position], FieldEncoding(), *columns[wildcard_position:])
    pattern: dict[str, Any] = {}
    for n, name in enumerate(names):
        if n == wildcard_position:
            pattern[PATH] = 1
            pattern[path] = index.key_pattern[name]
        else:
            pattern[name] = index.key_pattern[name]
    return Access(
        index, all_bounds, key_ranges(parts, columns), columns, exact, same_collation=False,
        pattern=pattern,
    )  # fmt: skip
