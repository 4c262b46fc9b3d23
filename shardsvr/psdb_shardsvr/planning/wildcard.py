"""Wildcard indexes: which predicates they serve, and as what fields.

An entry's key holds the path (without array positions) and then the value there, so a predicate
on a covered path is served as by an index over `{$_path: 1, <path>: 1}`. Objects have their keys
at the paths of their fields: where they may match, and for paths with array positions, all keys
at the path and below it are looked at. What is missing has no keys and is never found. The fields
of a compound index before its wildcard may be used alone.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from psdb_base import order
from psdb_base.paths import array_index
from psdb_query.bounds import intervals as bounds
from psdb_query.bounds.index import IndexBounds, IndexField, Predicates, index_bounds
from psdb_query.bounds.intervals import FieldBounds, Interval
from psdb_query.bounds.ranges import Column, key_ranges
from psdb_shardsvr.planning.indexes import Access, same_collation
from psdb_shardsvr.planning.query import Query
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import is_descending
from psdb_store.indexes.wildcard_specifications import projected_paths

PATH: Final = "$_path"
"""What `explain` calls the part of a key that is the path."""

_OBJECTS: Final = (
    Interval((order.key({}), 1), (order.bracket(order.RANK_OBJECT)[1], 0), None, None),
)
"""All objects but the empty one."""


def accesses(query: Query, index: Index, predicates: Predicates) -> Iterator[Access]:
    """Yield the ways to use a wildcard index, one for each path of the query that it covers."""
    if index.partial is not None or not same_collation(index.collation, query.collation):
        return
    names = list(index.key_pattern)
    at = next(n for n, name in enumerate(names) if name == "$**" or name.endswith(".$**"))
    if at and names[0] not in predicates.by_path:
        return
    is_served = False
    for path in predicates.by_path:
        root = _without_positions(path)
        if path not in names and root and covers(index.spec, names[at], root):
            found = _access(index, predicates, names, at, path)
            if found is not None:
                is_served = True
                yield found
    if at and not is_served:
        yield _of_others(index, predicates, names, at)


def _without_positions(path: str) -> str:
    """Return a path up to its first part that may be an array position."""
    parts = path.split(".")
    last = next((n for n, part in enumerate(parts) if array_index(part) is not None), len(parts))
    return ".".join(parts[:last])


def _access(
    index: Index, predicates: Predicates, names: list[str], at: int, path: str
) -> Access | None:
    everywhere = -1 if index.multikey else 0
    fields = [
        IndexField(path if n == at else name, everywhere & ((1 << (name.count(".") + 1)) - 1))
        for n, name in enumerate(names)
    ]
    if index.multikey:
        fields[at] = IndexField(path, (1 << (path.count(".") + 1)) - 1)
    found = index_bounds(predicates, fields, index.collation)
    value = found.fields[at]
    root = _without_positions(path)
    objects = bounds.intersect(value.intervals, _OBJECTS)
    if root != path or objects:
        # An equal or lower object has to be compared as a whole, which no key is.
        if not value.present or (objects and not _is_all_objects(objects)):
            return None
        parts = (*found.fields[:at], _subtree(root), bounds.UNBOUNDED, *found.fields[at + 1 :])
        return _over(index, parts, names, at, root)
    if bounds.contains(value.intervals, bounds.NULL_KEY) and not value.present:
        return None
    here = FieldBounds((bounds.point(path),))
    parts = (*found.fields[:at], here, *found.fields[at:])
    exact = not index.multikey and len(found.answered) == len(predicates.conjuncts)
    return _over(index, parts, names, at, path, found.answered, exact=exact)


def _is_all_objects(intervals: bounds.Intervals) -> bool:
    (every,) = _OBJECTS
    return any(part.low <= every.low and part.high >= every.high for part in intervals)


def _subtree(path: str) -> FieldBounds:
    """Return the bounds of a path and of all paths below it."""
    low, high = f"{path}.", f"{path}/"  # the slash follows the dot
    below = Interval((order.key(low), 0), (order.key(high), 0), low, high)
    return FieldBounds((bounds.point(path), below))


def _of_others(index: Index, predicates: Predicates, names: list[str], at: int) -> Access:
    """Return the access by the fields beside the wildcard."""
    everywhere = -1 if index.multikey else 0
    fields = [
        IndexField(name, everywhere & ((1 << (name.count(".") + 1)) - 1)) for name in names[:at]
    ]
    ahead = index_bounds(predicates, fields, index.collation).fields
    parts = (*ahead, *[bounds.UNBOUNDED] * (len(names) - at + 1))
    return _over(index, parts, names, at, names[at])


def _over(
    index: Index,
    parts: tuple[FieldBounds, ...],
    names: list[str],
    at: int,
    path: str,
    answered: frozenset[int] = frozenset(),
    *,
    exact: bool = False,
) -> Access:
    """Return the access within bounds of the fields, the path's before the value's."""
    shown = IndexBounds(parts, answered, present=True)
    columns = tuple(Column(descending=is_descending(index.key_pattern[name])) for name in names)
    columns = (*columns[:at], Column(), *columns[at:])
    pattern: dict[str, Any] = {}
    for n, name in enumerate(names):
        if n == at:
            pattern[PATH] = 1
            pattern[path] = index.key_pattern[name]
        else:
            pattern[name] = index.key_pattern[name]
    return Access(
        index, shown, key_ranges(parts, columns), columns, exact, same_collation=False,
        pattern=pattern,
    )  # fmt: skip


def covers(spec: dict[str, Any], wildcard: str, path: str) -> bool:
    """Tell whether an index has the values at a path."""
    if any(array_index(part) is not None for part in path.split(".")):
        return False
    if wildcard != "$**":
        root = wildcard[: -len(".$**")]
        return path == root or path.startswith(root + ".")
    paths = projected_paths(spec.get("wildcardProjection") or {})
    with_id = paths.pop("_id", False)
    if path == "_id" or path.startswith("_id."):
        return with_id
    if not paths:
        return not with_id  # `{_id: true}` alone is an inclusion of nothing else
    within = any(path == name or path.startswith(name + ".") for name in paths)
    return within == any(paths.values())
