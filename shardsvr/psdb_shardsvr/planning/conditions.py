"""The parameterization of a filter: its division into a shape and constants."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, TypeAlias

from psdb_base.documents.values import SCALAR_TYPES, Document

EQUALITY: Final = "="
IN: Final = "in"
RANGE: Final = "range"
SIMPLE_KINDS: Final = frozenset((EQUALITY, IN, RANGE))
"""The kinds of condition that are valid, and have the same meaning, with any constants."""
_RANGE_OPERATORS: Final = frozenset(("$gt", "$gte", "$lt", "$lte"))
_CONDITIONS_MAX: Final = 64
_OPERANDS_MAX: Final = 1024
_LOGICAL: Final = ("$and", "$nor", "$or")

FilterShape: TypeAlias = tuple[tuple[str, Any], ...]
"""The name and kind of each condition. A kind that is not simple lists the operators in use."""


def is_by_id(spec: Any) -> bool:
    """Return whether a filter is just an equality on `_id`, which needs no plan at all."""
    return type(spec) is dict and len(spec) == 1 and type(spec.get("_id")) in SCALAR_TYPES


def parameterize(spec: Document) -> tuple[FilterShape, Document] | None:
    """Return a filter's shape and an equivalent filter in normal form, or None if it is long.

    The normal form has no `$comment`, no `$eq` with a scalar, and no `$and` that can be merged.
    """
    if len(spec) > _CONDITIONS_MAX:
        return None
    if "$and" in spec:
        spec = _merged(spec) or spec
    shape: list[tuple[str, Any]] = []
    for name, value in spec.items():
        kind: Any = None
        if name[:1] == "$":
            if name == "$comment":
                continue
            if name in _LOGICAL and type(value) is list and value and type(value[0]) is dict:
                kind = tuple(value[0]) if len(value[0]) <= _CONDITIONS_MAX else None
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
            elif _is_range(value):
                kind = RANGE
        shape.append((name, kind))
    return tuple(shape), spec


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
    merged = {name: value for name, value in spec.items() if name != "$and"}
    for child in children:
        if type(child) is not dict or len(merged) + len(child) > _CONDITIONS_MAX:
            return None
        for name, value in child.items():
            if name[:1] == "$":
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
