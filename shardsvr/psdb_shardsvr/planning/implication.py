"""Predicate implication: whether a query can safely use a partial index.

A partial index's filter consists of comparisons, `$in`, `$exists: true`, `$type`, `$and` and `$or`.
If the bounds of such a predicate are exact, it holds for every document that has an index key
within them. Every document that matches the query has a key within the query's bounds. It is
therefore sufficient that the query's bounds lie within the predicate's bounds.
"""

from __future__ import annotations

from psdb_query.bounds.expr import ExprComparison
from psdb_query.bounds.index import Predicates
from psdb_query.bounds.intervals import NULL_KEY, BoundsScope, contains, field_bounds, is_within
from psdb_query.context import Collation
from psdb_query.filters import tree


def implies(predicates: Predicates, node: tree.Node, collation: Collation | None) -> bool:
    """Return whether every document that matches `predicates` is known to match `node`."""
    if isinstance(node, tree.And):
        return all(implies(predicates, child, collation) for child in node.children)
    if isinstance(node, tree.Or):
        if any(implies(predicates, child, collation) for child in node.children):
            return True
    if _any_branch_implies(predicates, node, collation):
        return True
    return _path_implies(predicates, node, collation)


def _any_branch_implies(
    predicates: Predicates, node: tree.Node, collation: Collation | None
) -> bool:
    """Return whether every branch of some `$or` in the query implies the node."""
    return any(
        isinstance(conjunct, tree.Or)
        and all(implies(Predicates(child, {}), node, collation) for child in conjunct.children)
        for conjunct in predicates.conjuncts
    )


def _path_implies(predicates: Predicates, node: tree.Node, collation: Collation | None) -> bool:
    path = getattr(node, "path", None)
    if path is None:
        return False
    scope = BoundsScope(collation, multikey=True)
    for predicate in predicates.by_path.get(path, ()):
        if isinstance(predicate.node, ExprComparison):
            continue
        query_bounds = field_bounds(predicate.node, scope)
        if isinstance(node, tree.Exists):
            if query_bounds.present or not contains(query_bounds.intervals, NULL_KEY):
                return True
            continue
        required_bounds = field_bounds(node, scope)
        if required_bounds.exact and is_within(query_bounds.intervals, required_bounds.intervals):
            return True
    return False
