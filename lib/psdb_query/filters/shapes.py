"""The parameterization of a filter: its division into a shape and constants."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.repeated_names import RepeatedName
from psdb_base.documents.values import SCALAR_TYPES, Document
from psdb_query.filters import tree

EQUALITY: Final = "="
IN: Final = "in"
RANGE: Final = "range"
SIMPLE_KINDS: Final = frozenset((EQUALITY, IN, RANGE))
"""The kinds of condition that are valid, and have the same meaning, with any constants."""
_RANGE_OPERATORS: Final = frozenset(("$gt", "$gte", "$lt", "$lte"))
_CONDITIONS_MAX: Final = 64
_OPERANDS_MAX: Final = 1024
_BRANCHES_MAX: Final = 4
"""Only this many branches of a logical operator contribute to a shape."""
_LOGICAL: Final = ("$and", "$nor", "$or")

type FilterShape = tuple[tuple[str, Any], ...]
"""The name and kind of each condition. Other kinds than the simple ones only describe the
operators in use, so they can suggest a plan but prove nothing about a filter."""


def id_key(spec: Any, collation: order.Collation | None) -> bytes | None:
    """Return the key of a filter that is just an equality on `_id`, and so needs no plan.

    The key serves a collection that has the same collation.
    """
    if type(spec) is not dict or len(spec) != 1:
        return None
    if type(value := spec.get("_id")) is dict and len(value) == 1:
        value = value.get("$eq")
    return order.key(value, collation) if type(value) in SCALAR_TYPES else None


def parameterize(spec: Document) -> tuple[FilterShape, Document] | None:
    """Return a filter's shape and an equivalent filter in normal form.

    A filter has no shape if it is long, or repeats a name other than to bound a range.
    The normal form has no `$comment`, no `$eq` with a scalar, and no `$and` that can be merged.
    """
    if len(spec) > _CONDITIONS_MAX:
        return None
    if "$and" in spec:
        spec = _merged(spec) or spec
    shape: list[tuple[str, Any]] = []
    for name, value in spec.items():
        if type(name) is RepeatedName:  # the two bounds of a range, if it has a shape
            merged = _merged({"$and": [{str(path): part} for path, part in spec.items()]})
            return None if merged is None else parameterize(merged)
        kind: Any = None
        if name[:1] == "$":
            if name == "$comment":
                continue
            if name in _LOGICAL and type(value) is list:
                kind = frozenset(map(_names, value[:_BRANCHES_MAX]))
        elif type(value) in SCALAR_TYPES:
            kind = EQUALITY
        elif type(value) is dict and len(value) <= len(_RANGE_OPERATORS):
            kind = tuple(value)
            if kind == ("$eq",) and type(value["$eq"]) in SCALAR_TYPES:
                kind, spec = EQUALITY, {**spec, name: value["$eq"]}
            elif kind == ("$in",) and type(listed := value["$in"]) is list:
                if len(listed) > _OPERANDS_MAX:
                    return None
                kind = IN if listed and _are_scalars(listed) else kind
            elif kind == ("$elemMatch",):
                kind += _names(value["$elemMatch"])
            elif _is_range(value):
                kind = RANGE
        else:
            kind = type(value)
        shape.append((name, kind))
    return tuple(shape), spec


def parameterize_simple(spec: Any) -> tuple[FilterShape, Document] | None:
    """Like `parameterize`, for a filter that has conditions, all of which are simple."""
    found = parameterize(spec) if type(spec) is dict else None
    if found is None or not found[0] or not SIMPLE_KINDS.issuperset([k for _, k in found[0]]):
        return None
    return found


def simple_tree(spec: Document, conditions: Iterable[tuple[str, str]]) -> tree.Node:
    """Return the syntax tree of some simple conditions of a normal form, without parsing it."""
    parts: list[tree.Node] = []
    for path, kind in conditions:
        value = spec[path]
        if kind is EQUALITY:
            parts.append(tree.Compare(path, "$eq", value))
        elif kind is IN:
            parts.append(tree.In(path, tuple(value["$in"])))
        else:
            parts += [tree.Compare(path, *comparison) for comparison in value.items()]
    return parts[0] if len(parts) == 1 else tree.And(tuple(parts))


def _names(spec: Any) -> tuple[str, ...]:
    return tuple(spec) if type(spec) is dict and len(spec) <= _CONDITIONS_MAX else ()


def _are_scalars(values: Iterable[Any]) -> bool:
    return SCALAR_TYPES.issuperset(map(type, values))


def _is_range(value: Any) -> bool:
    return (
        type(value) is dict
        and bool(value)
        and _RANGE_OPERATORS.issuperset(value)
        and _are_scalars(value.values())
    )


def _merged(spec: Document) -> Document | None:
    """Return a filter with the children of its `$and` in its place, or None if names collide."""
    children = spec["$and"]
    if type(children) is not list or not 0 < len(children) <= _CONDITIONS_MAX:
        return None
    merged = spec.copy()
    del merged["$and"]
    for child in children:
        if type(child) is not dict or len(merged) + len(child) > _CONDITIONS_MAX:
            return None
        for name, value in child.items():
            if name[:1] == "$" or type(name) is RepeatedName:
                return None
            if name not in merged:
                merged[name] = value
            elif _is_range(value) and _is_range(other := merged[name]):
                if not other.keys().isdisjoint(value):
                    return None
                merged[name] = other | value
            else:
                return None
    return merged
