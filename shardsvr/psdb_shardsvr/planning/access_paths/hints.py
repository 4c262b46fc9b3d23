"""Plans forced by the query's `hint`, `min` and `max` options."""

from __future__ import annotations

from typing import Any

from bson.max_key import MaxKey
from bson.min_key import MinKey

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.bounds import intervals
from psdb_query.bounds.index import IndexBounds, Predicates
from psdb_query.bounds.intervals import FieldBounds
from psdb_query.bounds.ranges import KeyRanges
from psdb_query.filters.normalization import is_known_empty
from psdb_server.arguments.natural_order import natural_direction
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.access_paths import enumeration, index_only, wildcard
from psdb_shardsvr.planning.access_paths.enumeration import Candidate
from psdb_shardsvr.planning.indexes import (
    PLANNER_ERROR_PREFIX,
    Access,
    access_of,
    hinted_index,
    layout_of,
    same_collation,
)
from psdb_shardsvr.planning.query import Query
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import component, is_descending


def candidates(query: Query, predicates: Predicates) -> list[Candidate] | None:
    """Return the candidates that the hint allows, or None if the query has no hint.

    Raises BadValue (2) if the hint matches no index, and MongoDB's errors for invalid `min` and
    `max` options.
    """
    if query.hint is None or query.hint == {} or query.allowed is not None:
        return None
    direction = natural_direction(query.hint)
    if direction is not None:
        if query.min is not None or query.max is not None:
            raise MongoError(Code.BAD_VALUE, "min and max are incompatible with a $natural hint")
        residual = enumeration.residual_of(predicates, frozenset())
        return [Candidate(nodes.CollectionScan(residual, reverse=direction < 0))]
    index = hinted_index(query.state, query.hint)
    if query.min or query.max:
        return [_min_max_candidate(query, index, predicates)]
    if index.kind == "text":
        return [_range_candidate(query, index, predicates, b"", b"\xff", ordered=False)]
    if index.kind == "wildcard":
        plans = enumeration.wildcard_candidates(query, index, predicates)
        if plans:
            return plans
        if unions := enumeration.or_candidates(query, predicates, index):
            return unions
        if is_known_empty(query.filter.tree, query.filter.context.version):
            return [Candidate(nodes.Eof(), sorted=True)]
        unbounded = wildcard.hinted_access(query, index, predicates)
        if unbounded is not None:
            return [_scan_candidate(unbounded, predicates)]
    found = access_of(query, index, predicates, forced=True)
    if found is None:
        raise MongoError(Code.NO_QUERY_EXECUTION_PLANS, PLANNER_ERROR_PREFIX + "No query solutions")
    if query.count or query.distinct is not None:
        index_only_plan = index_only.of_access(query, found)
        if index_only_plan is not None:
            return [index_only_plan]
    plans = enumeration.from_access(query, found, predicates)
    if plans:
        return plans
    return [_scan_candidate(found, predicates)]


def _scan_candidate(access: Access, predicates: Predicates) -> Candidate:
    return Candidate(enumeration.with_fetch(access, access.scan(), predicates), access=access)


def _min_max_candidate(query: Query, index: Index, predicates: Predicates) -> Candidate:
    """Scan a hinted index from `min` (inclusive) to `max` (exclusive)."""
    if index.kind in ("text", "wildcard"):
        raise MongoError(
            51174, PLANNER_ERROR_PREFIX + "The index chosen is not compatible with min/max"
        )
    if index.kind not in ("btree", "hashed"):
        raise MongoError(
            Code.BAD_VALUE, "min() and max() need an ascending, descending or hashed index"
        )
    first, last = (
        {name: ends[is_descending(direction)] for name, direction in index.key_pattern.items()}
        for ends in ((MinKey(), MaxKey()), (MaxKey(), MinKey()))
    )
    low = _index_key(query, index, query.min or first, "min")
    high = _index_key(query, index, query.max or last, "max")
    if low >= high:
        raise MongoError(
            51175, "The value provided for min() does not come before the value provided for max()"
        )
    return _range_candidate(query, index, predicates, low, high, ordered=True)


def _range_candidate(
    query: Query, index: Index, predicates: Predicates, low: bytes, high: bytes, *, ordered: bool
) -> Candidate:
    """Scan a range of encoded keys. If `ordered`, the index may provide the sort order."""
    fields = tuple(FieldBounds(intervals.ALL) for _ in index.key_pattern)
    bounds = IndexBounds(fields, frozenset(), present=False)
    ranges = KeyRanges(((low, high),), None, 0)
    same = same_collation(index.collation, query.collation)
    found = Access(
        index,
        bounds,
        ranges,
        layout_of(index).columns,
        exact=False,
        same_collation=same,
        pattern=index.key_pattern,
    )
    direction = None
    if ordered and query.sort is not None:
        direction = enumeration.sort_direction(query.sort, found)
    scan = found.scan(reverse=direction == "backward")
    node = enumeration.with_fetch(found, scan, predicates)
    return Candidate(node, direction is not None, found)


def _index_key(query: Query, index: Index, values: Document, name: str) -> bytes:
    if list(values) != list(index.key_pattern):
        raise MongoError(
            51174,
            f"The index chosen is not compatible with min/max: the fields of {name}() are not "
            "those of the hinted index, in its order",
        )
    is_collatable = any(type(value) in (str, dict, list) for value in values.values())
    if is_collatable and not same_collation(index.collation, query.collation):
        raise MongoError(51174, "The index chosen is not compatible with min/max")
    return b"".join(
        component(value, _sign(direction), index.collation)
        for value, direction in zip(values.values(), index.key_pattern.values(), strict=True)
    )


def _sign(direction: Any) -> int:
    return -1 if is_descending(direction) else 1
