"""The operators on whole values: `equals`, `in`, `range`, `exists` and `near`."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable
from typing import Any, Final

from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import pace, paced
from psdb_query.search.arrays import Array, distinct, joined, runs
from psdb_query.search.fulltext.index.geometry import meters_from
from psdb_query.search.fulltext.index.indexer import type_name
from psdb_query.search.fulltext.index.keywords import ENCODERS
from psdb_query.search.fulltext.matching.matches import NO_MATCHES, Matches, constant, scored
from psdb_query.search.fulltext.matching.paths import parse_plain_paths
from psdb_query.search.fulltext.matching.searcher import Operator, Searcher, each_path
from psdb_query.search.fulltext.operators.geo import parse_point, stored_points
from psdb_query.search.model import search_error
from psdb_query.search.options import Options
from psdb_query.search.segments import selection
from psdb_query.search.segments.snapshot import Placed
from psdb_query.search.slices import pace_elements

_IN_VALUES_MAX: Final = 100_000
_BOUNDS: Final[dict[str, Callable[[Any, Any], Any]]] = {
    "gt": operator.gt,
    "gte": operator.ge,
    "lt": operator.lt,
    "lte": operator.le,
}


def _common_type(options: Options, name: str, values: list[Any], allowed: tuple[str, ...]) -> str:
    kinds = set(map(type_name, paced(values)))
    if not kinds <= set(allowed):
        listed = ", ".join(allowed).replace("token", "string")
        raise options.error(f"must be of type [{listed}]", name)
    if len(kinds) > 1:
        raise options.error("must have values of the same type", name)
    return str(kinds.pop())


def _as_stored(searcher: Searcher, path: str, kind: str, values: list[Any]) -> list[Any]:
    """Convert query values to the representation of the field."""
    types = searcher.level.types_at(path)
    if kind == "token":
        if kind not in types:
            raise search_error(f"Path '{path}' needs to be indexed as token")
        values = [types[kind].normalize(value) for value in values]
    if kind == "number" and not (kind in types and types[kind].as_integer):
        return [float(value) for value in values]
    if kind in ("number", "date"):
        return [value if type(value) is float else int(value) for value in values]
    return list(map(ENCODERS[kind], values))


def _selected(
    searcher: Searcher, path: str, kind: str, select: Callable[[Placed, Array], Array]
) -> Matches:
    """Match the documents of the entries that a function selects among each segment's values."""
    found = []
    for placed in searcher.columns(path, kind):
        docs, values = placed.entries()
        found.append(distinct(docs[select(placed, values)]))
        pace_elements(len(docs))
    return constant(joined(found), f"$type:{kind}/{path}")


def _equal_numbers(found: Array, wanted: list[Any]) -> Array:
    if found.dtype.kind == "i":
        wanted = [
            int(value) for value in wanted if value % 1 == 0 and abs(value) <= 2**63 - (value > 0)
        ]
    sought = np.array(wanted, found.dtype)
    equal = np.isin(found, sought)
    return equal | np.isnan(found) if np.isnan(sought).any() else equal


def _any_value(paths: list[str], kind: str, values: list[Any]) -> Operator:
    def match(searcher: Searcher, path: str) -> Matches:
        wanted = _as_stored(searcher, path, kind, values)

        def select(placed: Placed, found: Array) -> Array:
            if kind in ENCODERS:
                return selection.equal_to(placed.column.dictionary, found, wanted)
            pace(len(wanted))
            return _equal_numbers(found, wanted)

        return _selected(searcher, path, kind, select)

    return each_path(paths, match)


def parse_equals(options: Options) -> Operator:
    path = options.string("path", empty=True)
    if not options.has("value") and "value" not in options.raw:
        raise options.error("is required", "value")
    value = options.raw["value"]
    allowed = ("boolean", "date", "null", "number", "objectId", "token", "uuid")
    kind = _common_type(options, "value", [value], allowed)
    # Unlike `in`, `equals` never matches an infinity or a NaN.
    return _any_value([path], kind, [value] if kind != "number" or math.isfinite(value) else [])


def parse_in(options: Options) -> Operator:
    values = options.one_or_more("value", limit=_IN_VALUES_MAX)
    allowed = ("boolean", "date", "number", "objectId", "token", "uuid")
    kind = _common_type(options, "value", values, allowed)
    return _any_value(parse_plain_paths(options), kind, values)


def _parse_bounds(options: Options) -> tuple[str, dict[str, Any]]:
    bounds = {name: options.value(name) for name in _BOUNDS if options.has(name)}
    if not bounds:
        raise options.error(f"must contain at least one of [{', '.join(_BOUNDS)}]")
    for side in ("gt", "lt"):
        if side in bounds and f"{side}e" in bounds:
            raise options.error(f"cannot contain both {side} and {side}e")
    allowed = ("date", "number", "objectId", "token")
    kind = _common_type(options, "/".join(bounds), list(bounds.values()), allowed)
    if len(bounds) == 2:
        low, high = bounds.values()
        if low > high or (low == high and bounds.keys() != {"gte", "lte"}):
            raise options.error("has bounds that no value can satisfy")
    return kind, bounds


def parse_range(options: Options) -> Operator:
    paths = parse_plain_paths(options)
    kind, given = _parse_bounds(options)

    def match(searcher: Searcher, path: str) -> Matches:
        types = searcher.level.types_at(path)
        # MongoDB reports a missing `token` type unless the field is mapped only as a number.
        if kind == "token" and types.keys() == {"number"}:
            return NO_MATCHES
        bounds = dict(zip(given, _as_stored(searcher, path, kind, [*given.values()]), strict=True))

        def select(placed: Placed, values: Array) -> Array:
            if kind in ENCODERS:
                return selection.within(placed.column.dictionary, values, bounds)
            return np.asarray(np.all([_BOUNDS[name](values, bounds[name]) for name in bounds], 0))

        return _selected(searcher, path, kind, select)

    return each_path(paths, match)


def parse_exists(options: Options) -> Operator:
    def match(searcher: Searcher, path: str) -> Matches:
        mask = searcher.mask()
        for placed in searcher.columns(path):
            mask[placed.documents()] = True
        pace_elements(len(mask))
        return constant(np.flatnonzero(mask), f"exists({path})")

    return each_path([options.string("path", empty=True)], match)


def parse_near(options: Options) -> Operator:
    paths, pivot = parse_plain_paths(options), options.positive("pivot")
    origin = options.value("origin")
    if type(origin) is dict:
        kind, origin = "geo", parse_point(options, "origin")
    else:
        kind = _common_type(options, "origin", [origin], ("date", "number", "geo"))

    def distances(searcher: Searcher, path: str) -> tuple[Array, Array]:
        if kind == "geo":
            docs, points = stored_points(searcher, path)
            return docs, meters_from(origin, points)
        docs, values = searcher.entries(path, kind)
        return docs, np.abs(values - float(int(origin) if kind == "date" else origin))

    def match(searcher: Searcher, path: str) -> Matches:
        with np.errstate(all="ignore"):
            docs, found = distances(searcher, path)
            starts = runs(docs)
            scores = np.nan_to_num(1 / (1 + np.fmin.reduceat(found, starts) / pivot))
        pace_elements(4 * len(docs))
        return scored(
            docs[starts], scores, "Distance score, computed as pivot / (pivot + distance)"
        )

    return each_path(paths, match)
