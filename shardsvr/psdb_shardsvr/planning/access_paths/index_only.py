"""Index-only plans: covered projections, count scans and distinct scans."""

from __future__ import annotations

from psdb_base.documents import paths
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.bounds import intervals
from psdb_query.bounds.index import Predicates, conjuncts
from psdb_query.projection import Projection
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.access_paths.enumeration import Candidate
from psdb_shardsvr.planning.indexes import GEO_KINDS, Access, access_of, fields_of, usable_indexes
from psdb_shardsvr.planning.query import Query
from psdb_store.indexes.index import Index


@pausable
def is_simple(projection: Projection) -> bool:
    """Return whether a projection only includes or excludes whole top-level fields."""
    if projection.added or projection.needs_meta or projection.needs_position:
        return False
    paths = projection.paths if projection.kind == "inclusion" else projection.removed
    return paths is not None and all("." not in path for path in paced(paths))


def covered(query: Query, candidate: Candidate) -> nodes.Node | None:
    """Return a covered plan (no FETCH) if the index holds every projected field, else None."""
    projection, access = query.projection, candidate.access
    if projection is None or access is None or projection.kind != "inclusion":
        return None
    if projection.added or projection.needs_meta or projection.needs_position:
        return None
    if query.sort is not None and not candidate.sorted:
        return None
    names = access.index.key_pattern
    if projection.paths is None or not all(path in names for path in projection.paths):
        return None
    if not access.exact or access.index.multikey or not _keeps_values(access):
        return None
    fetch = candidate.node
    if not isinstance(fetch, nodes.Fetch):
        return None
    return nodes.Covered(fetch.child, projection.spec)


def _keeps_values(access: Access) -> bool:
    """Return whether the index keys are the original values, neither hashed nor collated."""
    if access.index.kind in GEO_KINDS:
        return False
    return access.index.collation is None and all(
        column.point_key is None for column in access.columns
    )


@pausable
def candidate(query: Query, predicates: Predicates) -> Candidate | None:
    """Return a COUNT_SCAN or DISTINCT_SCAN plan, or None if no index supports one."""
    for index in usable_indexes(query):
        if query.distinct is None or query.distinct in index.key_pattern:
            access = access_of(query, index, predicates, forced=_has_every_value(query, index))
            if access is not None and (access.is_useful or not query.count):
                found = of_access(query, access)
                if found is not None:
                    return found
    return None


def _has_every_value(query: Query, index: Index) -> bool:
    """Return whether a sparse index can answer a `distinct` without a filter."""
    is_leading = query.distinct == next(iter(index.key_pattern))
    return is_leading and index.sparse and index.kind == "btree" and not query.filter.spec


def answers_own_filter(query: Query, access: Access) -> bool:
    """Return whether the bounds enforce every condition of a filter but its shard filter."""
    if query.filter.guard is None:
        return False
    return len(access.bounds.answered) == len(conjuncts(query.filter.tree)) - 1


def of_access(query: Query, access: Access) -> Candidate | None:
    """Return a count or distinct scan over one index if its bounds enforce the whole filter."""
    is_exact = access.exact
    if query.distinct is not None and query.filter.guard is not None:
        # A distinct scan applies the shard filter itself.
        is_exact = answers_own_filter(query, access)
    if not is_exact or not (access.same_collation or query.count):
        return None
    if query.count:
        return Candidate(nodes.CountScan(access.index, access.bounds, access.ranges), access=access)
    found = _distinct(query, access) if query.distinct in access.index.key_pattern else None
    return None if found is None else Candidate(found, access=access)


def _distinct(query: Query, access: Access) -> nodes.Node | None:
    """Return a scan that seeks from each distinct value of the field to the next."""
    assert query.distinct is not None
    index = access.index
    position = list(index.key_pattern).index(query.distinct)
    if access.columns[position].point_key is not None:
        return None
    if any(part.isdigit() for part in query.distinct.split(".")[1:]):
        return None  # as in MongoDB, which fetches the documents for a possible array position
    if "." in query.distinct and paths.overlaps(
        query.distinct, index.key_pattern.keys() - {query.distinct}
    ):
        return None  # MongoDB then returns no null for a missing field, unlike the keys
    # With a filter, a skipped document could have further array elements that are needed.
    is_unfiltered = query.filter.is_trivial or not query.filter.spec
    is_whole_field = is_unfiltered and "." not in query.distinct
    if fields_of(index)[position].mask and not is_whole_field:
        return None
    values = access.bounds.fields[position]
    if values.is_points and intervals.contains(values.intervals, intervals.NULL_KEY):
        return None  # MongoDB fetches the documents to compare with null
    if index.partial is not None and not access.is_useful:
        return None
    if index.collation is not None:
        return None
    if access.bounds.fields[0].is_full and (position or access.ranges.check is not None):
        return None
    descending = tuple(column.descending for column in access.columns[: position + 1])
    guard = query.filter.guard
    fetched = None if guard is None or guard.paths <= index.key_pattern.keys() else query.distinct
    if query.projection is not None:
        fetched = None  # unlike `distinct`, a `$group` also needs a document that lacks the field
    scan = nodes.DistinctScan(index, access.bounds, access.ranges, descending, fetched)
    projection_spec = {"_id": 0, query.distinct: 1} if query.distinct != "_id" else {"_id": 1}
    stage = "PROJECTION_DEFAULT" if "." in query.distinct else "PROJECTION_COVERED"
    return nodes.Project(scan, projection_spec, stage)
