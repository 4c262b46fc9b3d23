"""Bar charts of a query: field discovery, and the aggregation pipelines that group values.

A field is identified by its path, a list of names, because a name may itself contain a dot.
"""

from __future__ import annotations

import calendar
import math
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128

from psdb.dashboard.data.document_text import format_value
from psdb.dashboard.data.queries import Query, query_of
from psdb.dashboard.sessions import Session
from psdb_base.documents.values import Document

BARS_MAX: Final = 24
SAMPLE: Final = 200
_TIME_BARS_MAX: Final = 500
_DEPTH_MAX: Final = 3
_DAY_MS: Final = 86_400_000
_ISO_DAY: Final = re.compile(r"\d{4}-\d\d-\d\d([T ].*)?")
_PERIOD: Final = re.compile(r"\d{4}[-/](0[1-9]|1[0-2]|W\d\d|Q[1-4])")
"""A month, week or quarter. Such names sort chronologically."""
_GROUPING_STAGES: Final = frozenset({"$bucket", "$bucketAuto", "$group", "$sortByCount"})
_TIME_UNITS: Final = (  # (maximum range in days, bucket unit, label format)
    (1 / 12, "minute", "%Y-%m-%d %H:%M"),
    (3, "hour", "%Y-%m-%d %H:00"),
    (75, "day", "%Y-%m-%d"),
    (1500, "month", "%Y-%m"),
    (math.inf, "year", "%Y"),
)
_DATES: Final = {"$gte": datetime.min.replace(tzinfo=UTC), "$lte": datetime.max.replace(tzinfo=UTC)}
_CHARTABLE: Final[dict[str, Document]] = {
    "compound": {"$type": "object"},
    "date": _DATES,
    "day": _DATES,
    "number": {"$gt": -math.inf, "$lt": math.inf},
    "period": {"$type": "string"},
    "text": {"$ne": None},
}
"""The condition that a value must satisfy to have a place on the axis, by the field's kind."""
_MEASURES: Final = ("avg", "max", "min", "sum")


def fields(session: Session, request: Document) -> Document:
    """Return the fields that can be charted, from the first documents of the query.

    `grouped` says that each result already summarizes a group, so that counting them shows nothing.
    If the key of the groups has several fields, the first row is that key, with their `paths`.
    """
    query = query_of(session, request)
    kinds: dict[tuple[str, ...], Counter[str]] = {}
    values: dict[tuple[str, ...], set[str]] = {}
    lists = set()
    sample = query.aggregate({"$limit": SAMPLE})
    for row in sample:
        for path, value, in_list in _leaves(row, ()):
            if in_list:
                lists.add(path)
            if kind := _kind(value):
                kinds.setdefault(path, Counter())[kind] += 1
                values.setdefault(path, set()).add(str(value)[:100])
    rows = [
        {
            "name": field_name(path),
            "path": path,
            "kind": counts.most_common(1)[0][0],
            "distinct": len(values[path]),
            "seen": counts.total(),
            "list": path in lists,
        }
        for path, counts in kinds.items()
    ]
    grouped = any(_GROUPING_STAGES & stage.keys() for stage in query.pipeline or ())
    if grouped and len(paths := _key_paths(query.pipeline or [], sample)) > 1:
        name = ", ".join(map(field_name, paths))
        rows.insert(0, {"name": name, "path": [], "paths": paths, "kind": "compound"})
    return {
        "fields": rows,
        "grouped": grouped,
        "sampled": SAMPLE if len(sample) == SAMPLE else None,
    }


def _key_paths(pipeline: list[Document], sample: list[Document]) -> list[tuple[str, ...]]:
    """Return the fields of a compound group key: in `_id`, or where a later stage has put them."""
    copies = [
        (name, value)
        for stage in pipeline
        for spec in stage.values()
        if isinstance(spec, dict) and "$group" not in stage
        for name, value in spec.items()
        if isinstance(value, str)
    ]
    for whole in ["_id", *(name for name, value in copies if value == "$_id")]:
        if keys := [row[whole] for row in sample if isinstance(row.get(whole), dict)]:
            return [(whole, name) for name in dict.fromkeys(name for key in keys for name in key)]
    names = [name for name, value in copies if value.startswith("$_id.")]
    groups = [stage["$group"].get("_id") for stage in pipeline if "$group" in stage]
    if not names and groups and isinstance(groups[-1], dict):  # as after `$mergeObjects`
        names = list(groups[-1])
    return [(name,) for name in dict.fromkeys(names) if any(name in row for row in sample)]


def field_name(path: Sequence[str]) -> str:
    """Return a path in dot notation. Names that would be ambiguous in it are quoted."""
    return ".".join(format_value(n) if not n or "." in n or n[0] == '"' else n for n in path)


def _leaves(row: Document, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Any, bool]]:
    for name, value in row.items():
        if isinstance(value, dict) and len(path) < _DEPTH_MAX:
            yield from _leaves(value, (*path, name))
        elif isinstance(value, list):
            yield from (((*path, name), element, True) for element in value)
        else:
            yield (*path, name), value, False


def _kind(value: Any) -> str:
    if isinstance(value, bool):
        return "text"
    if isinstance(value, int | float | Decimal128):
        return "number"
    if isinstance(value, DatetimeMS):
        return "date"
    if isinstance(value, str) and value:  # an empty cell says nothing about its column
        if _PERIOD.fullmatch(value):
            return "period"
        return "day" if _ISO_DAY.fullmatch(value) else "text"
    return ""


def chart(session: Session, request: Document) -> Document:
    """Return the label and value of each bar, and on a numeric or time axis its `start` and `end`.

    The request has a field's `path` (or its dotted name in `field`, or the `paths` of a compound
    key) and `kind`. A bar counts
    documents, unless `measure` names an accumulator for the field `ofPath` (or `of`). `skipped`
    is the number of values that have no place on the axis.
    """
    query = query_of(session, request)
    kind = request.get("kind") if request.get("kind") in _CHARTABLE else "text"
    values: Document = {"_id": 0}
    if kind == "compound":
        parts = ({"$ifNull": [_value_at(path), None]} for path in request["paths"])
        values["x"] = {f"part{at}": part for at, part in enumerate(parts)}
    else:
        values["x"] = _value_at(request.get("path") or request["field"])
    accumulator: Document = {"$sum": 1}
    of = request.get("ofPath") or request.get("of")
    if request.get("measure") in _MEASURES and of:
        values["y"] = {"$cond": [{"$isNumber": _value_at(of)}, _value_at(of), None]}
        accumulator = {f"${request['measure']}": "$y"}
    stages: list[Document] = [
        {"$project": values},
        {"$unwind": {"path": "$x", "preserveNullAndEmptyArrays": True}},
    ]
    if kind == "day":
        date = {"$convert": {"input": "$x", "to": "date", "onError": None}}
        stages.append({"$set": {"x": {"$cond": [{"$isNumber": "$x"}, None, date]}}})
    chartable = {"x": {**_CHARTABLE[str(kind)], "$not": {"$type": "array"}}}
    skipped = query.aggregate(*stages, {"$match": {"$nor": [chartable]}}, {"$count": "n"})
    grouping = _Grouping(query, [*stages, {"$match": chartable}], accumulator)
    builders = {"compound": _compounds, "number": _numbers, "period": _periods, "text": _categories}
    build = builders.get(str(kind), _times)
    return {**build(grouping), "skipped": skipped[0]["n"] if skipped else 0}


def _value_at(path: str | list[str]) -> Any:
    """Return the expression for a field. `$getField` reaches names that a field path cannot."""
    names = path.split(".") if isinstance(path, str) else [str(name) for name in path]
    if all(name and "." not in name and name[0] != "$" for name in names):
        return "$" + ".".join(names)
    expression: Any = "$$ROOT"
    for name in names:
        value = {"$getField": {"field": {"$literal": name}, "input": "$$parent"}}
        guarded = {"$cond": [{"$eq": [{"$type": "$$parent"}, "object"]}, value, None]}
        expression = {"$let": {"vars": {"parent": expression}, "in": guarded}}
    return expression


class _Grouping:
    """Groups the output of `stages`, which is the axis value `x` and the measured value `y`."""

    def __init__(self, query: Query, stages: list[Document], accumulator: Document) -> None:
        self._query = query
        self._stages = stages
        self._accumulator = accumulator

    def by(self, key: Any, limit: int, order: Document | None = None) -> list[tuple[Any, Any]]:
        """Return each group's key and value. A value that JSON cannot hold becomes None."""
        rows = self._query.aggregate(
            *self._stages,
            {"$group": {"_id": key, "value": self._accumulator}},
            {"$sort": {**(order or {}), "_id": 1}},
            {"$limit": limit},
        )
        return [
            (row["_id"], to_float(row["value"]) if is_finite_number(row["value"]) else None)
            for row in rows
        ]

    def sorted_keys(self, limit: int = BARS_MAX) -> list[Any] | None:
        """Return the axis values of a pipeline that sorts a few results, in its order."""
        if not any("$sort" in stage for stage in self._query.pipeline or ()):
            return None
        rows = self._query.aggregate(*self._stages, {"$limit": limit + 1})
        return [row["x"] for row in rows] if len(rows) <= limit else None

    def bounds(self) -> tuple[Any, Any] | None:
        group = {"_id": None, "low": {"$min": "$x"}, "high": {"$max": "$x"}}
        rows = self._query.aggregate(*self._stages, {"$group": group})
        return (rows[0]["low"], rows[0]["high"]) if rows else None


def _categories(grouping: _Grouping) -> Document:
    rows = grouping.by("$x", BARS_MAX + 1, {"value": -1})
    if (keys := grouping.sorted_keys()) is None:
        return _labeled(rows, BARS_MAX, "height")
    return _labeled(_in_order_of(keys, rows), BARS_MAX, "query")


def _in_order_of(keys: list[Any], rows: list[tuple[Any, Any]]) -> list[tuple[Any, Any]]:
    places = {format_value(key): place for place, key in reversed(list(enumerate(keys)))}
    return sorted(rows, key=lambda row: places.get(format_value(row[0]), len(keys)))


def _compounds(grouping: _Grouping) -> Document:
    """Return a bar for each combination of values, such as a year and a month."""
    rows = grouping.by("$x", _TIME_BARS_MAX + 1)
    rows = _in_order_of(grouping.sorted_keys(_TIME_BARS_MAX) or [], rows)
    labeled = [
        (", ".join(one if type(one) is str else format_value(one) for one in key.values()), value)
        for key, value in rows
    ]
    return _labeled(labeled, _TIME_BARS_MAX, "value")


def _periods(grouping: _Grouping) -> Document:
    return _labeled(grouping.by("$x", _TIME_BARS_MAX + 1), _TIME_BARS_MAX, "value")


def _labeled(rows: list[tuple[Any, Any]], limit: int, order: str) -> Document:
    # Quotation marks are needed only to distinguish a string from another type, such as "1" from 1.
    bare = all(type(key) is str for key, _ in rows)
    bars = [
        {"label": key if bare and key.strip() else format_value(key), "value": value}
        for key, value in rows[:limit]
    ]
    return {"bars": bars, "order": order, "more": len(rows) > limit, "scale": "category"}


def _numbers(grouping: _Grouping) -> Document:
    """Return a bar for each value if there are few, otherwise a histogram."""
    rows = grouping.by("$x", BARS_MAX + 1)
    step = 0.0
    if len(rows) > BARS_MAX and (bounds := grouping.bounds()):
        step = nice_step(to_float(bounds[1]) / BARS_MAX - to_float(bounds[0]) / BARS_MAX)
        # Without rounding, 0.3 / 0.1 = 2.9999999999999996 would fall into the previous bucket.
        bucket = {"$floor": {"$round": [{"$divide": ["$x", step]}, 9]}}
        rows = grouping.by(bucket, 2 * BARS_MAX)
    bars = []
    for key, value in rows:
        start = to_float(key) * (step or 1)
        label = f"{start + 0:.15g}" + (f" – {start + step:.15g}" if step else "")
        bars.append({"label": label, "value": value, "start": start, "end": start + step})
    return {"bars": bars, "order": "value", "more": False, "scale": "number"}


def _times(grouping: _Grouping) -> Document:
    low, high = grouping.bounds() or (0, 0)
    days = (int(high) - int(low)) / _DAY_MS
    unit, label = next((unit, label) for most, unit, label in _TIME_UNITS if days <= most)
    rows = grouping.by({"$dateTrunc": {"date": "$x", "unit": unit}}, _TIME_BARS_MAX + 1)
    bars = [
        {
            "label": key.as_datetime().strftime(label),
            "value": value,
            "start": int(key),
            "end": int(key) + _length_ms(key.as_datetime(), unit),
        }
        for key, value in rows[:_TIME_BARS_MAX]
    ]
    more = len(rows) > _TIME_BARS_MAX
    return {"bars": bars, "order": "value", "more": more, "scale": "time", "unit": unit}


def _length_ms(start: datetime, unit: str) -> int:
    if unit == "year":
        return (365 + calendar.isleap(start.year)) * _DAY_MS
    if unit == "month":
        return calendar.monthrange(start.year, start.month)[1] * _DAY_MS
    return {"minute": 60_000, "hour": 3_600_000, "day": _DAY_MS}[unit]


def nice_step(minimum: float) -> float:
    """Round up to 1, 2 or 5 times a power of ten."""
    power = 10.0 ** math.floor(math.log10(minimum)) if minimum > 0 else 1.0
    return next(power * factor for factor in (1, 2, 5, 10, 20) if power * factor >= minimum * 0.999)


def is_finite_number(value: Any) -> bool:
    if isinstance(value, Decimal128):
        return value.to_decimal().is_finite() and math.isfinite(to_float(value))
    return isinstance(value, int | float) and not isinstance(value, bool) and math.isfinite(value)


def to_float(value: Any) -> Any:
    """Convert a Decimal128 to a float. Other numbers are returned unchanged."""
    return float(value.to_decimal()) if isinstance(value, Decimal128) else value
