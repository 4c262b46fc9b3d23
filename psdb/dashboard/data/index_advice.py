"""Index advice for a query and its joins, by the equality, sort, range (ESR) rule.

The advice depends only on the query and on the problem that its plan shows. `index_review` then
compares it with the collection.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum
from typing import Any, Final, NamedTuple

from bson.regex import Regex

from psdb.dashboard.data.document_text import format_value
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query.context import CompileContext
from psdb_query.expressions.table import SYSTEM_VARIABLES
from psdb_query.filters.conditions import Comparison, Condition, Junction, required_conditions
from psdb_query.filters.parse import parse_filter
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.sizes import references_in

_FIELDS_MAX: Final = 6
_WASTE_RATIO: Final = 5
_WASTE_MIN: Final = 100
_EQUALITY: Final = frozenset({"$all", "$eq", "$in"})
_RANGE: Final = frozenset({"$gt", "$gte", "$lt", "$lte"})
_PREFIX_PATTERN: Final = re.compile(r"\^\w(?![*?{])[^|]*")


class Reason(StrEnum):
    SCAN = "scan"
    WASTE = "waste"
    SORT = "sort"
    JOIN = "join"


class Pattern(NamedTuple):
    """The three parts of a key pattern, which share no field.

    Attributes:
        allows_arrays: False for `$expr`, which cannot use a multikey index.
    """

    equal: dict[str, int]
    sort: dict[str, int]
    ranges: dict[str, int]
    allows_arrays: bool = True

    @property
    def key(self) -> Document:
        return dict(list((self.equal | self.sort | self.ranges).items())[:_FIELDS_MAX])

    def is_sorted_by(self, key: Mapping[str, Any]) -> bool:
        """Return whether an index, read in either direction, returns the documents in order."""
        rest = [item for item in key.items() if item[0] not in self.equal][: len(self.sort)]
        return any(
            rest == [(path, sign * order) for path, order in self.sort.items()] for sign in (1, -1)
        )

    def is_served_by(self, key: Mapping[str, Any]) -> bool:
        """Return whether an index is as good as this pattern."""
        paths = list(key)
        return (
            set(paths[: len(self.equal)]) == self.equal.keys()
            and self.is_sorted_by(key)
            and set(paths[: len(self.key)]) == self.key.keys()
            and all(key.get(path) in (1, -1) for path in self.ranges)
        )


class Advice(NamedTuple):
    collection: str
    pattern: Pattern
    reason: Reason


def advise(collection: str, query: Document, problem: Reason | None) -> list[Advice]:
    """Return the indexes that remove the problem of a query's plan, and those for its joins."""
    own = [Advice(collection, one, problem) for one in patterns_of(query)] if problem else []
    return own if query.get("collation") else [*own, *for_joins(query.get("pipeline"))]


def is_wasteful(examined: int, returned: int) -> bool:
    return examined >= max(_WASTE_MIN, _WASTE_RATIO * returned)


def is_unselective(examined: int, returned: int) -> bool:
    """Return whether a filter passes so much of a collection that a scan is the best plan."""
    return _WASTE_MIN <= examined < 2 * returned


def patterns_of(query: Document) -> list[Pattern]:
    """Return the patterns that together serve a query, or none if an index cannot help.

    `query` has a `pipeline`, or a `filter` and a `sort`. Only `$or` needs more than one index.
    """
    if query.get("collation"):  # the index would need the same collation
        return []
    return _patterns(*_filter_and_sort(query))


def suggest_indexes(query: Document) -> list[str]:
    """Return the patterns of a query as text."""
    return keys_of(patterns_of(query))


def keys_of(patterns: Iterable[Pattern]) -> list[str]:
    keys = dict.fromkeys(format_value(pattern.key) for pattern in patterns if pattern.key)
    return [key for key in keys if key != "{ _id: 1 }"]


def filtered_fields(query: Document) -> frozenset[str]:
    return frozenset(path for path, _ in _conjuncts(_filter_and_sort(query)[0], "")) - {"$expr"}


def for_joins(pipeline: Any) -> Iterator[Advice]:
    """Yield the indexes for the other collections that a pipeline reads, at any depth."""
    for stage in pipeline if isinstance(pipeline, list) else ():
        for name, spec in stage.items() if isinstance(stage, dict) else ():
            if name == "$facet" and isinstance(spec, dict):
                for branch in spec.values():
                    yield from for_joins(branch)
            elif name in ("$lookup", "$graphLookup", "$unionWith") and isinstance(spec, dict):
                yield from _for_join(spec)


def _for_join(spec: Document) -> Iterator[Advice]:
    collection = spec.get("from", spec.get("coll"))
    field = spec.get("foreignField", spec.get("connectToField"))
    if isinstance(collection, str):
        query = {"filter": {field: None}} if isinstance(field, str) else spec
        yield from (Advice(collection, pattern, Reason.JOIN) for pattern in patterns_of(query))
    yield from for_joins(spec.get("pipeline"))


def _filter_and_sort(query: Document) -> tuple[Any, Any]:
    """Return the filter and the sort. Only the leading stages of a pipeline can use an index."""
    pipeline = query.get("pipeline")
    if not isinstance(pipeline, list):
        return query.get("filter"), query.get("sort")
    if any(isinstance(stage, dict) and "$match" in stage for stage in pipeline[1:]):
        with contextlib.suppress(MongoError):  # the optimizer may move it to the front
            stages = compile_pipeline(pipeline, _context(pipeline)).stages
            pipeline = [spec for stage in stages for spec in stage.wire()]
    matches, sort = [], None
    for stage in pipeline:
        if isinstance(stage, dict) and "$match" in stage:
            matches.append(stage["$match"])
        elif isinstance(stage, dict) and "$sort" in stage and sort is None:
            sort = stage["$sort"]
        else:
            break
    return {"$and": matches}, sort


def _context(spec: Any) -> CompileContext:
    """Return a context that evaluates nothing, and defines each variable that `spec` reads."""
    names = {text[2:].partition(".")[0] for text in references_in(spec) if text.startswith("$$")}
    return CompileContext(variables=names.difference(SYSTEM_VARIABLES), fold=False)


def _patterns(condition: Any, sort: Any) -> list[Pattern]:
    predicates = list(_conjuncts(condition, ""))
    if any(path == "$text" or _is_proximity(value) for path, value in predicates):
        return []  # these operators determine the index
    fields = [(path, _bounds(value)) for path, value in predicates if not path.startswith("$")]
    equal = {path: 1 for path, bounds in fields if bounds == "equality"}
    ranges = {path: 1 for path, bounds in fields if bounds == "range"}
    if not equal and not ranges:
        for path, branches in predicates:
            if path == "$or" and isinstance(branches, list):
                patterns = [_patterns(branch, None) for branch in branches]
                if all(patterns):
                    return [key for branch in patterns for key in branch]
    ordered = {}
    if isinstance(sort, dict) and all(order in (1, -1) for order in sort.values()):
        ordered = {path: int(sort[path]) for path in sort if path not in (*equal, "$natural")}
    ranges = {path: 1 for path in ranges if path not in equal | ordered}
    pattern = Pattern(equal, ordered, ranges, all(path != "$expr" for path, _ in predicates))
    return [pattern] if pattern.key else []


def _is_proximity(condition: Any) -> bool:
    return isinstance(condition, dict) and ("$near" in condition or "$nearSphere" in condition)


def _conjuncts(condition: Any, prefix: str) -> Iterator[tuple[str, Any]]:
    """Yield the path and condition of each predicate that a matching document must satisfy."""
    for name, value in condition.items() if isinstance(condition, dict) else ():
        if name == "$and" and isinstance(value, list):
            for part in value:
                yield from _conjuncts(part, prefix)
        elif name == "$expr":
            with contextlib.suppress(MongoError):  # such as a script, which gives no bounds
                for part in required_conditions(parse_filter({name: value}, _context(value))):
                    yield from _predicates_of(part)
        elif name.startswith("$"):
            if not prefix:
                yield name, value
            elif name in _EQUALITY | _RANGE:  # an operator directly inside $elemMatch
                yield prefix.removesuffix("."), {name: value}
        elif isinstance(value, dict) and "$elemMatch" in value:
            yield from _conjuncts(value["$elemMatch"], f"{prefix}{name}.")
        elif isinstance(value, dict) and isinstance(value.get("$all"), list):
            for part in value["$all"]:
                yield from _conjuncts({name: part}, prefix)
        else:
            yield prefix + name, value


def _predicates_of(condition: Condition) -> Iterator[tuple[str, Any]]:
    """Yield what a conjunct of `$expr` contributes to `_conjuncts`."""
    if isinstance(condition, Comparison) and condition.is_indexable:
        yield "$expr", None
        yield condition.path, {condition.op: None}
    elif isinstance(condition, Junction):
        yield "$or", [{"$expr": part.node.spec} for part in condition.parts]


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
