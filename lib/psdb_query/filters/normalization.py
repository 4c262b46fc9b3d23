"""Filter normalization: the canonical form in which MongoDB evaluates a filter.

Conditions are sorted by operator and then by path, an `$or` of equalities on one path becomes an
`$in`, and an `$and` or `$or` with one child is replaced by that child. This does not change which
documents match. It matters for the output of `explain` and for the positional operator `$`, which
uses the array index of the last condition and ignores conditions inside an `$or`.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from psdb_base.former_behavior import Former
from psdb_base.mongodb_versions import LATEST, Version
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.filters import tree
from psdb_query.filters.operands import is_regex

_KINDS: Final = (
    tree.And,
    tree.Or,
    tree.ElemMatchObject,
    tree.ElemMatchValue,
    tree.Size,
    "$eq",
    "$lte",
    "$lt",
    "$gt",
    "$gte",
    tree.Regex,
    tree.Mod,
    tree.Exists,
    tree.In,
    "$bitsAllSet",
    "$bitsAllClear",
    "$bitsAnySet",
    "$bitsAnyClear",
    tree.Not,
    tree.Nor,
    tree.Type,
    tree.Always,
    tree.GeoWithin,
    tree.GeoIntersects,
    tree.Near,
    tree.Text,
    tree.ExprNode,
    tree.Where,
)
_RANKS: Final = {kind: rank for rank, kind in enumerate(_KINDS)}


def normalize_filter(node: tree.Node) -> tree.Node:
    """Return the normalized form of a filter."""
    if isinstance(node, (tree.And, tree.Or)):
        children = paced_sorted(list(_flattened_children(node)), _rank)
        if len(children) == 1:
            return children[0]
        same = _as_in(children) if isinstance(node, tree.Or) else None
        return same or replace(node, children=tuple(children))
    if isinstance(node, tree.Nor):
        return replace(
            node, children=tuple(sorted(map(normalize_filter, paced(node.children, 3)), key=_rank))
        )
    if isinstance(node, (tree.ElemMatchObject, tree.Not)):
        return replace(node, child=normalize_filter(node.child))
    return node


def is_known_empty(node: tree.Node, version: Version) -> bool:
    """Return whether a filter needs no plan and no shard. 7.0 plans even a false one."""
    return (
        not Former.FALSE_FILTER_SCANS.applies(version) and fold_constants(node, version) == _FALSE
    )


def fold_constants(node: tree.Node, version: Version = LATEST) -> tree.Node:
    """Return an equivalent filter without subconditions that are always true or always false."""
    if isinstance(node, (tree.And, tree.Or, tree.Nor)):
        return _fold_list(node, version)
    if Former.FALSE_FILTER_SCANS.applies(version):
        return node
    if isinstance(node, tree.Not):
        child = fold_constants(node.child)
        return tree.Always(not child.value) if isinstance(child, tree.Always) else node
    return _FALSE if _never_matches(node) else node


_FALSE: Final = tree.Always(value=False)


def _fold_list(node: tree.And | tree.Or | tree.Nor, version: Version) -> tree.Node:
    decisive = not isinstance(node, tree.And)  # a child with this value determines the result
    children = [fold_constants(child, version) for child in paced(node.children, 2)]
    if tree.Always(decisive) in children:
        return tree.Always(isinstance(node, tree.Or))
    rest = tuple(child for child in paced(children) if not isinstance(child, tree.Always))
    return replace(node, children=rest) if rest else tree.Always(not isinstance(node, tree.Or))


def _never_matches(node: tree.Node) -> bool:
    if isinstance(node, tree.ElemMatchObject):
        return fold_constants(node.child) == _FALSE
    if isinstance(node, tree.ElemMatchValue):
        return _FALSE in map(fold_constants, paced(node.children))
    if isinstance(node, tree.SampleRate):
        return node.rate == 0
    return isinstance(node, tree.In) and not node.values and not node.regexes


def _flattened_children(node: tree.And | tree.Or) -> list[tree.Node]:
    """Return the normalized children, followed by those of nested nodes of the same class."""
    direct: list[tree.Node] = []
    inner: list[tree.Node] = []
    for child in map(normalize_filter, paced(node.children, 3)):
        if isinstance(child, (tree.And, tree.Or)) and type(child) is type(node):
            inner += child.children
        else:
            direct.append(child)
    return direct + inner


def _as_in(children: list[tree.Node]) -> tree.In | None:
    """Convert alternatives to an `$in` if all are equalities or patterns on one path."""
    values: list[Any] = []
    regexes: list[tree.Regex] = []
    paths: list[str] = []
    for child in paced(children):
        if isinstance(child, tree.Regex):
            regexes.append(child)
        elif isinstance(child, tree.Compare) and child.op == "$eq" and not is_regex(child.value):
            values.append(child.value)
        else:
            return None
        paths.append(child.path)
    if len(set(paths)) != 1:
        return None
    return tree.In(paths[0], tuple(values), tuple(regexes))


def _rank(node: tree.Node) -> tuple[int, str]:
    kind = getattr(node, "op", type(node))
    return _RANKS.get(kind, len(_RANKS)), getattr(node, "path", "")
