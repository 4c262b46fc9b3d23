"""Conversion of a simple pipeline to a `find`, which `explain` shows as one plan like MongoDB."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.values import Document

LIMIT_MAX: Final = 2**63 - 1


def as_find(stages: list[Document]) -> Document | None:
    """Return the arguments of the `find` that is equivalent to a pipeline, or None.

    `stages` is the optimized, serialized pipeline. It qualifies if it has at most a `$match`, a
    `$sort`, a `$skip`, a `$limit` and an inclusion projection, in this order.
    """
    left = [next(iter(stage.items())) for stage in stages]
    args: Document = {}
    if left and left[0][0] == "$match":
        args["filter"] = left.pop(0)[1]
    if left and left[0][0] == "$sort" and not _add_sort(args, left.pop(0)[1]):
        return None
    if left and left[0][0] == "$skip" and args.get("limit", left[0][1] + 1) > left[0][1]:
        args["skip"] = left.pop(0)[1]
        if "limit" in args:
            args["limit"] -= args["skip"]  # a find applies the skip before the limit
    if left and left[0][0] == "$limit":
        args["limit"] = min(left.pop(0)[1], args.get("limit", LIMIT_MAX))
    if left and left[0][0] == "$project" and _includes(left[0][1]):
        args["projection"] = left.pop(0)[1]
    return None if left else args


def _add_sort(args: Document, spec: Document) -> bool:
    """Add a `$sort` to the arguments. Return False if it sorts by metadata."""
    pattern = spec.get("sortKey", spec)
    if type(pattern) is not dict or dict in map(type, pattern.values()):
        return False
    args["sort"] = pattern
    if "limit" in spec and pattern is not spec:
        args["limit"] = spec["limit"]
    return True


def _includes(spec: dict[str, Any]) -> bool:
    """Return whether a `$project` only includes fields."""
    kept = [value for name, value in spec.items() if name != "_id"]
    return (
        bool(kept)
        and all(value is True or value == 1 for value in kept)
        and (type(spec.get("_id", True)) in (bool, int, float))
    )
