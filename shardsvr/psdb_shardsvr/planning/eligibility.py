"""Whether MongoDB's planner would consider an index for a filter.

PSDB can compute bounds for more predicates than MongoDB, such as bit tests and a negated `$type`.
Using an index for them would let a test conclude that a query is indexed when MongoDB scans the
collection. The bounds are still applied if another predicate makes the index eligible.

An `$elemMatch` on values is the exception. MongoDB requires all its conditions to be indexable, and
PSDB only one, because existing programs depend on the index there.
"""

from __future__ import annotations

from typing import Any, Final

from bson.max_key import MaxKey
from bson.min_key import MinKey

from psdb_base.documents.values import Symbol
from psdb_base.scheduling.pausing import declare_pure, paced
from psdb_query.bounds.expr import ExprComparison
from psdb_query.bounds.index import IndexField, Predicates
from psdb_query.filters import tree
from psdb_store.indexes.index import Index

declare_pure(__name__)

_COLLATABLE: Final = (str, Symbol, dict, list)


def is_eligible(
    predicates: Predicates, index: Index, field: IndexField, *, same_collation: bool
) -> bool:
    """Return whether a filter has a predicate that selects an index by one of its fields.

    The field is the first one, or a path that a wildcard covers.
    """
    is_wildcard = index.kind == "wildcard"
    for node in predicates.on_path(field.path):
        if is_wildcard and _needs_whole_value(node):
            continue
        is_collated = _compares_strings(node) or (index.collation and type(node) is tree.Regex)
        if same_collation or not is_collated:
            if _is_indexable(node, field, sparse=index.sparse or is_wildcard):
                return True
    return False


def selects_whole_index(predicates: Predicates, path: str) -> bool:
    """Return whether MongoDB scans all of an eligible index for a predicate on its first field."""
    return any(
        type(node) is tree.Exists
        or (type(node) is tree.Compare and type(node.value) in (MaxKey, MinKey))
        for node in predicates.on_path(path)
    )


def _needs_whole_value(node: tree.Node | ExprComparison) -> bool:
    """Return whether a predicate compares with an object or array, which a wildcard splits up."""
    match node:
        case ExprComparison():
            return True
        case tree.Compare(value=value):
            return type(value) in (dict, list) and bool(value)
        case tree.In(values=values):
            return any(type(value) in (dict, list) and value for value in paced(values))
    return False


def _is_indexable(node: tree.Node | ExprComparison, field: IndexField, *, sparse: bool) -> bool:
    match node:
        case tree.ElemMatchValue() if field.points_only:
            return False
        case tree.ElemMatchValue(children=children):
            return any(_bounds_element(child, field, sparse=sparse) for child in paced(children, 4))
        case tree.And(children=children):
            return any(_is_indexable(child, field, sparse=sparse) for child in paced(children, 4))
        case tree.Or(children=children):
            return all(_is_indexable(child, field, sparse=sparse) for child in paced(children, 4))
        case tree.Not(child=child) | tree.Nor(children=(child,)):
            return _is_negatable(child, field, sparse=sparse)
        case tree.Bits() | tree.ElemMatchObject() | tree.Nor() | tree.Size():
            return False
        case tree.Compare(op=op, value=value) if field.points_only or sparse:
            return (op == "$eq" or not field.points_only) and not (
                sparse and value is None and op in ("$eq", "$gte", "$lte")
            )
        case tree.In(values=values, regexes=regexes):
            return not (field.points_only and regexes) and not (sparse and _has_null(values))
        case tree.Mod() | tree.Regex() | tree.Type():
            return not field.points_only
    return True


def _bounds_element(node: tree.Node, field: IndexField, *, sparse: bool) -> bool:
    """Return whether a condition within `$elemMatch` is indexable."""
    match node:
        case tree.Compare() | tree.In():
            return True  # an element exists, so even a sparse index has its null
        case tree.Not(child=tree.Compare(value=None) | tree.In(values=(None,), regexes=())):
            return True
        case tree.GeoIntersects() | tree.GeoWithin():
            return False
        case tree.Not(child=tree.Not() | tree.And(children=(tree.Not(),))):
            return False
    return _is_indexable(node, field, sparse=sparse)


def _is_negatable(node: tree.Node, field: IndexField, *, sparse: bool) -> bool:
    """Return whether MongoDB scans the complement of a predicate's bounds."""
    match node:
        case tree.And(children=(child,)):
            return _is_negatable(child, field, sparse=sparse)
        case tree.Not(child=child):
            return not sparse and _is_indexable(child, field, sparse=sparse)
        case tree.Exists():
            return not sparse
        case tree.Compare(value=value):
            operands: tuple[Any, ...] = (value,)
        case tree.In(values=values, regexes=()):
            operands = values
        case _:
            return False
    if field.points_only or any(
        type(each) is list and (each or len(operands) == 1) for each in paced(operands)
    ):
        return False
    # A sparse index omits the documents that lack the field, which only `$ne: null` excludes.
    return not sparse or (_has_null(operands) and not field.mask)


def _has_null(values: tuple[Any, ...]) -> bool:
    return any(value is None for value in paced(values))


def _compares_strings(node: tree.Node | ExprComparison) -> bool:
    match node:
        case ExprComparison():
            return not node.types.isdisjoint(_COLLATABLE)
        case tree.Compare(value=value):
            return type(value) in _COLLATABLE
        case tree.In(values=values):
            return any(type(value) in _COLLATABLE for value in paced(values))
        case tree.Not(child=child):
            return _compares_strings(child)
        case tree.ElemMatchValue(children=children):
            return all(map(_compares_strings, paced(children)))
        case tree.Or(children=children) | tree.Nor(children=children):
            return any(map(_compares_strings, paced(children)))
    return False
