"""The entry point of the query planner."""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import SCALAR_TYPES
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.bounds.index import Predicates
from psdb_query.filters import tree
from psdb_query.filters.normalization import is_known_empty
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.access_paths import (
    clustered,
    enumeration,
    hints,
    index_only,
    required_index,
)
from psdb_shardsvr.planning.access_paths.enumeration import Candidate
from psdb_shardsvr.planning.broad_scans import without_broad
from psdb_shardsvr.planning.index_filters import allowed_indexes, apply_query_settings
from psdb_shardsvr.planning.index_lookup_plans import remember_lookup
from psdb_shardsvr.planning.indexes import same_collation
from psdb_shardsvr.planning.javascript import CandidateSorter, ScriptedPlan
from psdb_shardsvr.planning.multi_planner import choose, run_cached
from psdb_shardsvr.planning.nodes import Node
from psdb_shardsvr.planning.outlines import Outline
from psdb_shardsvr.planning.plan import Plan
from psdb_shardsvr.planning.query import Query, QuerySettingsHint
from psdb_shardsvr.planning.scan_report import is_internal
from psdb_shardsvr.planning.statement_cache import StatementCache, cache_key, cache_of


@pausable
def plan_query(query: Query) -> Plan:
    """Choose the plan for a query.

    Raises:
        MongoError: BadValue (2) for a hint that matches no index, NoQueryExecutionPlans (291), and
            others.
    """
    if query.filter.is_scripted:
        return _scripted(query)
    if type(query.hint) is QuerySettingsHint:
        apply_query_settings(query)
    if query.allowed is None:
        query.allowed = allowed_indexes(query)
    key = _id_key(query)
    if key is not None and query.filter.context.uses("idLookup"):
        if _is_express(query):
            return Plan(query, nodes.IdLookup(key, express_stage(query)))
        return Plan(query, _finish(query, Candidate(nodes.IdLookup(key), sorted=True)))
    cache = cache_of(query.collection)
    if len(cache) and (cached := _cached_plan(cache, query)) is not None:
        return cached
    predicates, plans, may_skip = _candidate_plans(cache, query)

    def skips() -> list[Node]:
        if not may_skip:
            return []
        return [
            _finish(query, candidate)
            for candidate in enumeration.skip_scan_candidates(query, predicates)
        ]

    if len(narrow := without_broad(query, plans)) < len(plans):
        query.filter.context.note_use("broadScans")
        narrow += without_broad(query, skips())
        if len(narrow) <= 1:  # nothing is cached, because other constants may select less
            winner = narrow[0] if narrow else _finish(query, scan_candidate(predicates))
            return Plan(query, winner, plans)
        plans, may_skip = narrow, False
    if len(plans) == 1 and not may_skip:
        remember_lookup(cache, query, plans[0])
        return Plan(query, plans[0])
    plans = list(plans)
    outcome = choose(query, plans, skips)
    query.had_trial = len(outcome.trials) > 1
    if len(plans) == 1:
        remember_lookup(cache, query, plans[0])
    return Plan(query, plans[outcome.number], plans, outcome)


@pausable
def _cached_plan(cache: StatementCache, query: Query) -> Plan | None:
    """Return the cached winner for a query's shape, and evict it if it does not serve the query."""
    shape = cache_key(query)
    if (entry := cache.find(shape)) is None:
        return None
    plans = _candidate_plans(cache, query, entry.outline)[1]
    if len(without_broad(query, plans)) < len(plans):
        return None
    outcome = run_cached(query, entry, plans)
    if outcome is None:
        cache.evict(shape)
        return None
    remember_lookup(cache, query, plans[outcome.number], entry)
    return Plan(query, plans[outcome.number], plans, outcome)


@pausable
def _candidate_plans(
    cache: StatementCache, query: Query, winner: Outline | None = None
) -> tuple[Predicates, list[Node], bool]:
    """Return the result of `_candidates` as plans. They are reused with a cached filter."""
    key = _plans_key(query, winner) if query.filter.cached_bytes else None
    known: tuple[Predicates, list[Node], bool] | None = key and cache.get(key)
    if known is not None:
        return known
    predicates = retain(Predicates(query.filter.tree, query.env, _deciding_conjunct(query)))
    found, may_skip = _candidates(query, predicates, winner)
    known = predicates, [_finish(query, candidate) for candidate in found], may_skip
    if key is not None:
        cache.put(key, known, query.filter.cached_bytes)
    return known


def _plans_key(query: Query, winner: Outline | None) -> Any:
    """Return all that determines a query's candidates, or None if variables or data also do."""
    chosen = query.filter
    if chosen.has_expression or chosen.text or chosen.near or query.min or query.max:
        return None
    specs = (query.sort and query.sort.spec, query.projection and query.projection.spec, query.hint)
    amounts = (query.skip, query.limit, query.sort_memory_bytes)
    modes = (query.count, query.counted_later, query.distinct, query.meta, query.allowed)
    return "plans", chosen, repr(specs), amounts, modes, winner


def fast_count_plan(plan: Plan) -> Plan:
    """Replace the plan of an unfiltered count with one that reads the collection's size."""
    return Plan(plan.query, nodes.FastCount(plan.query.collection.count))


def _scripted(query: Query) -> Plan:
    inner = replace(
        query,
        filter=query.filter.without_scripts(query.env),
        sort=query.sort and CandidateSorter(query.sort),
        projection=None,
        skip=0,
        limit=None,
        count=False,
        distinct=None,
        any_order=False,
        meta=query.needs_meta,
    )
    return ScriptedPlan(query, plan_query(inner))


def _is_express(query: Query) -> bool:
    """Return whether the plan needs only the lookup and a projection applied by the caller."""
    is_count = query.count and not query.counted_later
    return not (is_count or query.distinct is not None or query.skip or query.sort is not None)


def express_stage(query: Query) -> str:
    """Return MongoDB's stage name for a lookup by `_id`."""
    return "EXPRESS_CLUSTERED_IXSCAN" if query.collection.is_clustered else "EXPRESS_IXSCAN"


def _id_key(query: Query) -> bytes | None:
    """Return the key for an `_id` equality query, or None for any other query."""
    node = query.filter.tree
    if isinstance(node, tree.And) and len(node.children) == 2:
        if isinstance(node.children[1], tree.Guard):
            node = node.children[0]
    if type(node) is not tree.Compare or node.path != "_id" or node.op != "$eq":
        return None
    if query.hint is not None or query.min is not None or query.max is not None:
        return None
    collection = query.collection
    if type(node.value) in _NON_POINT_TYPES or collection.is_timeseries:
        return None
    if not same_collation(collection.collation, query.collation):
        return None
    return collection.id_key(node.value)


_NON_POINT_TYPES: Final = (list, type(None))
"""Types for which equality also matches array elements or missing fields."""


@pausable
def _deciding_conjunct(query: Query) -> tree.Node | None:
    """Return an equality on `_id` that makes the other conditions irrelevant to the plan."""
    chosen = query.filter
    if type(chosen.tree) is not tree.And or query.count or not query.collection.is_ordinary:
        return None
    options = (query.hint, query.min, query.max, query.allowed, query.collation, query.distinct)
    if chosen.text or chosen.near or options.count(None) < len(options):
        return None
    for node in chosen.tree.children:
        if type(node) is tree.Compare and node.path == "_id" and node.op == "$eq":
            return node if type(node.value) in SCALAR_TYPES else None
    return None


@pausable
def _candidates(
    query: Query, predicates: Predicates, winner: Outline | None = None
) -> tuple[list[Candidate], bool]:
    """Return the primary candidates, and whether skip scans are worth considering as well.

    Given a cached `winner`, candidates that use other indexes may be omitted.
    """
    forced = required_index.candidates(query, predicates) or hints.candidates(query, predicates)
    if forced is not None:
        if isinstance(forced[0].node, nodes.CollectionScan) and _forbids_table_scan(query):
            raise _table_scan_error()
        return forced, False
    if any(
        isinstance(node, tree.Always) and not node.value for node in paced(predicates.conjuncts)
    ) and _never_matches(query):
        return [Candidate(nodes.Eof(), sorted=True)], False
    if not query.filter.context.uses("indexScans"):
        return [scan_candidate(predicates)], False
    if query.count or query.distinct is not None:
        index_only_plan = index_only.candidate(query, predicates)
        if index_only_plan is not None:
            return [index_only_plan], False
    if winner is not None and winner.scans:
        return enumeration.candidates_like(query, predicates, winner), False
    found = enumeration.candidates(query, predicates)
    for candidate in found:
        if candidate.access is not None and candidate.access.is_unique_lookup:
            return [candidate], False
        if (
            query.count
            and candidate.access
            and index_only.answers_own_filter(query, candidate.access)
        ):
            return [candidate], False  # without orphans, a lookup counts its entries
    if not found and _never_matches(query):
        return [Candidate(nodes.Eof(), sorted=True)], False
    if not found:
        is_required = _forbids_table_scan(query)
        found = enumeration.whole_index_candidates(query, predicates, is_required=is_required)
        if is_required and not found:
            raise _table_scan_error()
    if not found:
        # As in MongoDB, a collection scan competes only with skip scans.
        return [
            *enumeration.skip_scan_candidates(query, predicates),
            scan_candidate(predicates),
        ], False
    return found, enumeration.may_skip(query, predicates)


def _forbids_table_scan(query: Query) -> bool:
    """Return whether `notablescan` applies. It exempts empty filters and internal namespaces."""
    if query.filter.context.table_scans or query.filter.spec.keys() <= {"$comment"}:
        return False
    return not _never_matches(query) and not is_internal(query.collection)


@pausable
def _never_matches(query: Query) -> bool:
    """Return whether the filter is false whatever the documents are, as `$in: []` is."""
    return is_known_empty(query.filter.tree, query.filter.context.version)


def _table_scan_error() -> MongoError:
    return MongoError(
        Code.NO_QUERY_EXECUTION_PLANS, "No indexed plans available, and running with 'notablescan'"
    )


@pausable
def scan_candidate(predicates: Predicates) -> Candidate:
    """Return the candidate that scans the whole collection."""
    return Candidate(nodes.CollectionScan(enumeration.residual_of(predicates, frozenset())))


def _finish(query: Query, candidate: Candidate) -> Node:
    """Add sort, skip, projection and limit nodes on top of an access path."""
    if query.collection.is_clustered:
        candidate = clustered.adapt(query, candidate)
    node = candidate.node
    if query.count and not query.counted_later:
        return nodes.Count(_skip_project_limit(query, node))
    covered = index_only.covered(query, candidate)
    if covered is not None:
        return _with_limit(query, _with_skip(query, covered))
    if query.sort is not None and not candidate.sorted:
        node = nodes.Sort(node, query.sort.spec, query.needed, query.sort_memory_bytes)
        return _with_projection(query, _with_skip(query, node))
    return _skip_project_limit(query, node)


def _skip_project_limit(query: Query, node: Node) -> Node:
    return _with_limit(query, _with_projection(query, _with_skip(query, node)))


def _with_skip(query: Query, node: Node) -> Node:
    if not query.skip:
        return node
    # Skipped entries need no fetch.
    if isinstance(node, nodes.Fetch) and not node.checked and node.filter is None:
        return replace(node, child=nodes.Skip(node.child, query.skip))
    return nodes.Skip(node, query.skip)


def _with_limit(query: Query, node: Node) -> Node:
    return node if query.limit is None else nodes.Limit(node, query.limit)


def _with_projection(query: Query, node: Node) -> Node:
    projection = query.projection
    if projection is None or projection.is_identity:
        return node
    if query.distinct is not None and isinstance(node, nodes.Project):
        return node  # a distinct scan already has its projection
    simple = index_only.is_simple(projection)
    stage = "PROJECTION_SIMPLE" if simple else "PROJECTION_DEFAULT"
    return nodes.Project(node, projection.spec, stage)
