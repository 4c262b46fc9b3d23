"""Index suggestions for collection scans, by the equality, sort, range (ESR) rule."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from bson.regex import Regex

from psdb.dashboard.data.document_text import format_value
from psdb_base.documents.values import Document

_FIELDS_MAX: Final = 6
_EQUALITY: Final = frozenset({"$all", "$eq", "$in"})
_RANGE: Final = frozenset({"$gt", "$gte", "$lt", "$lte"})
_PREFIX_PATTERN: Final = re.compile(r"\^\w(?![*?{])[^|]*")


def suggest_indexes(query: Document) -> list[str]:
    """Return the key patterns that together avoid a scan, or none if an index cannot help.

    `query` has a `pipeline`, or a `filter` and a `sort`. Only `$or` needs more than one index.
    """
    if query.get("collation"):  # the index would need the same collation
        return []
    condition, sort = _filter_and_sort(query)
    patterns = dict.fromkeys(format_value(key) for key in _patterns(condition, sort))
    return [pattern for pattern in patterns if pattern != "{ _id: 1 }"]


def _filter_and_sort(query: Document) -> tuple[Any, Any]:
    """Return the filter and the sort. Only the leading stages of a pipeline can use an index."""
    pipeline = query.get("pipeline")
    if not isinstance(pipeline, list):
        return query.get("filter"), query.get("sort")
    matches, sort = [], None
    for stage in pipeline:
        if isinstance(stage, dict) and "$match" in stage:
            matches.append(stage["$match"])
        elif isinstance(stage, dict) and "$sort" in stage and sort is None:
            sort = stage["$sort"]
        else:
            break
    return {"$and": matches}, sort


def _patterns(condition: Any, sort: Any) -> list[Document]:
    predicates = list(_conjuncts(condition, ""))
    fields = [(path, _bounds(value)) for path, value in predicates if not path.startswith("$")]
    equal = {path: 1 for path, bounds in fields if bounds == "equality"}
    ranges = {path: 1 for path, bounds in fields if bounds == "range"}
    if not equal and not ranges:
        for path, branches in predicates:
            if path == "$or" and isinstance(branches, list):
                patterns = [_patterns(branch, None) for branch in branches]
                if all(patterns):
                    return [key for branch in patterns for key in branch]
    key = dict(equal)
    if isinstance(sort, dict) and all(order in (1, -1) for order in sort.values()):
        key |= {path: int(order) for path, order in sort.items() if path not in key}
    key |= {path: 1 for path in ranges if path not in key}
    key.pop("$natural", None)
    return [dict(list(key.items())[:_FIELDS_MAX])] if key else []


def _conjuncts(condition: Any, prefix: str) -> Iterator[tuple[str, Any]]:
    """Yield the path and condition of each predicate that a matching document must satisfy."""
    for name, value in condition.items() if isinstance(condition, dict) else ():
        if name == "$and" and isinstance(value, list):
            for part in value:
                yield from _conjuncts(part, prefix)
        elif name.startswith("$"):
            if not prefix:
                yield name, value
            elif name in _EQUALITY | _RANGE:  # an operator directly inside $elemMatch
                yield prefix.removesuffix("."), {name: value}
        elif isinstance(value, dict) and "$elemMatch" in value:
            yield from _conjuncts(value["$elemMatch"], f"{prefix}{name}.")
        else:
            yield prefix + name, value


def _bounds(condition: Any) -> str | None:
    """Return the kind of index bounds that a field's condition gives, or None if it gives none."""
    if isinstance(condition, Regex):
        condition = {"$regex": condition.pattern, "$options": condition.flags & ~re.UNICODE}
    if not isinstance(condition, dict) or not next(iter(condition), "").startswith("$"):
        return "equality"
    if _EQUALITY & condition.keys():
        return "equality"
    if _RANGE & condition.keys():
        return "range"
    pattern = condition.get("$regex")
    if isinstance(pattern, Regex):
        return _bounds(pattern)
    is_prefix = isinstance(pattern, str) and _PREFIX_PATTERN.fullmatch(pattern)
    return "range" if is_prefix and not condition.get("$options") else None
