"""`plan_query`: from a query to the plan that answers it."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from psdb_query.bounds.index import Predicates
from psdb_query.filters import tree
from psdb_shardsvr.planning import access, clustered, hints, keys_only, nodes, required_index
from psdb_shardsvr.planning.access import Candidate
from psdb_shardsvr.planning.index_filters import allowed_indexes, take_advice
from psdb_shardsvr.planning.indexes import same_collation
from psdb_shardsvr.planning.javascript import ScriptedPlan
from psdb_shardsvr.planning.nodes import Node
from psdb_shardsvr.planning.plan import Plan
from psdb_shardsvr.planning.query import Advice, Query
from psdb_shardsvr.planning.trial import choose


def plan_query(query: Query) -> Plan:
    """Choose how a query is answered.

    Raises:
        MongoError: 2 BadValue (no such index), 291 NoQueryExecutionPlans and others.

    """
    if query.filter.is_scripted:
        return _scripted(query)
    if type(query.hint) is Advice:
        take_advice(query)
    if query.allowed is None:
        query.allowed = allowed_indexes(query)
    key = _id_key(query)
    if key is not None:
        if _is_express(query):
            return Plan(query, nodes.IdLookup(key, express_stage(query)))
        return Plan(query, _finish(query, Candidate(nodes.IdLookup(key), sorted=True)))
    predicates = Predicates(query.filter.tree, query.env)
    found, may_skip = _candidates(query, predicates)
    plans = [_finish(query, candidate) for candidate in found]
    if len(plans) == 1 and not may_skip:
        return Plan(query, plans[0])

    def skips() -> list[Node]:
        if not may_skip:
            return []
        return [_finish(query, candidate) for candidate in access.skipping(query, predicates)]

    outcome = choose(query, plans, skips)
    return Plan(query, plans[outcome.number], plans, outcome)


def whole_count(plan: Plan) -> Plan:
    """Return, for a count's plan that looks at all documents, the one that knows their number."""
    return Plan(plan.query, nodes.FastCount(plan.query.collection.count))


def _scripted(query: Query) -> Plan:
    inner = replace(
        query,
        filter=query.filter.without_scripts(),
        projection=None,
        skip=0,
        limit=None,
        count=False,
        distinct=None,
        meta=query.needs_meta,
    )
    return ScriptedPlan(query, plan_query(inner))


def _is_express(query: Query) -> bool:
    """Tell whether one look-up is all there is to do, but for a projection by the caller."""
    return not (query.count or query.distinct is not None or query.skip or query.sort is not None)


def express_stage(query: Query) -> str:
    """Return MongoDB's name of a look-up by `_id`."""
    return "EXPRESS_CLUSTERED_IXSCAN" if query.collection.is_clustered else "EXPRESS_IXSCAN"


def _id_key(query: Query) -> bytes | None:
    """Return the `_id` key that a query asks for, None when it is another kind of query."""
    node = query.filter.tree
    if isinstance(node, tree.And) and len(node.children) == 2:
        if isinstance(node.children[1], tree.Guard):
            node = node.children[0]
    if type(node) is not tree.Compare or node.path != "_id" or node.op != "$eq":
        return None
    if query.hint is not None or query.min is not None or query.max is not None:
        return None
    collection = query.collection
    if type(node.value) in _NOT_ONE or collection.is_timeseries:
        return None
    if not same_collation(collection.collation, query.collation):
        return None
    return collection.id_key(node.value)


_NOT_ONE: Final = (list, type(None))
"""Types that an equality may find inside arrays or in missing fields."""


def _candidates(query: Query, predicates: Predicates) -> tuple[list[Candidate], bool]:
    """Return the likely plans, and whether skips through other indexes are worth a thought."""
    given = required_index.candidates(query, predicates) or hints.candidates(query, predicates)
    if given is not None:
        return given, False
    if any(isinstance(node, tree.Always) and not node.value for node in predicates.conjuncts):
        return [Candidate(nodes.Eof(), sorted=True)], False
    if query.count or query.distinct is not None:
        direct = keys_only.candidate(query, predicates)
        if direct is not None:
            return [direct], False
    found = access.candidates(query, predicates)
    for candidate in found:
        if candidate.access is not None and candidate.access.is_one:
            return [candidate], False
    if not found:
        # The plain scan competes with skips only, as MongoDB has it.
        return [*access.skipping(query, predicates), scan_candidate(predicates)], False
    return found, access.may_skip(query, predicates)


def scan_candidate(predicates: Predicates) -> Candidate:
    """Return the plan that looks at every document."""
    return Candidate(nodes.CollectionScan(access.residual_of(predicates, frozenset())))


def _finish(query: Query, candidate: Candidate) -> Node:
    """Put sort, skip, projection and limit above what finds the documents."""
    if query.collection.is_clustered:
        candidate = clustered.adapted(query, candidate)
    node = candidate.node
    if query.count:
        return nodes.Count(_cut(query, node))
    covered = keys_only.covered(query, candidate)
    if covered is not None:
        return _limited(query, _skipped(query, covered))
    if query.sort is not None and not candidate.sorted:
        node = nodes.Sort(node, query.sort.spec, query.needed, query.sort_memory_bytes)
        return _projected(query, _skipped(query, node))
    return _cut(query, node)


def _cut(query: Query, node: Node) -> Node:
    return _limited(query, _projected(query, _skipped(query, node)))


def _skipped(query: Query, node: Node) -> Node:
    return nodes.Skip(node, query.skip) if query.skip else node


def _limited(query: Query, node: Node) -> Node:
    return node if query.limit is None else nodes.Limit(node, query.limit)


def _projected(query: Query, node: Node) -> Node:
    projection = query.projection
    if projection is None or projection.is_identity:
        return node
    if query.distinct is not None and isinstance(node, nodes.Project):
        return node  # a distinct scan shows nothing but its values
    simple = keys_only.is_simple(projection)
    stage = "PROJECTION_SIMPLE" if simple else "PROJECTION_DEFAULT"
    return nodes.Project(node, projection.spec, stage)
