"""Bar charts of a collection: field discovery and the aggregation pipelines that group values."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterable
from datetime import datetime
from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from pymongo.collection import Collection

from psdb_base.values import Document

BARS_MAX: Final = 24
_DEPTH_MAX: Final = 3
_ISO_DAY: Final = re.compile(r"\d{4}-\d\d-\d\d([T ].*)?")
_SPANS: Final = (  # (maximum range in days, bucket format, length of a formatted bucket)
    (3, "%Y-%m-%d %H:00", 13),
    (75, "%Y-%m-%d", 10),
    (1500, "%Y-%m", 7),
    (math.inf, "%Y", 4),
)
_MEASURES: Final = ("avg", "max", "min", "sum")


def fields_of(rows: Iterable[Document]) -> list[Document]:
    """Return the name, kind and number of distinct values of each field that can be charted."""
    kinds: dict[str, Counter[str]] = {}
    values: dict[str, set[str]] = {}
    lists = set()
    for row in rows:
        for name, value, in_list in _leaves(row, "", 0):
            kind = _kind(value)
            if in_list:
                lists.add(name)
            if kind:
                kinds.setdefault(name, Counter())[kind] += 1
                values.setdefault(name, set()).add(str(value)[:100])
    return [
        {
            "name": name,
            "kind": counts.most_common(1)[0][0],
            "distinct": len(values[name]),
            "seen": counts.total(),
            "list": name in lists,
        }
        for name, counts in kinds.items()
    ]


def _leaves(row: Document, path: str, depth: int) -> Iterable[tuple[str, Any, bool]]:
    for name, value in row.items():
        if "." in name or name.startswith("$"):
            continue
        if isinstance(value, dict) and depth < _DEPTH_MAX:
            yield from _leaves(value, f"{path}{name}.", depth + 1)
        elif isinstance(value, list):
            yield from ((f"{path}{name}", element, True) for element in value)
        else:
            yield f"{path}{name}", value, False


def _kind(value: Any) -> str:
    if isinstance(value, bool):
        return "text"
    if isinstance(value, int | float | Decimal128):
        return "number"
    if isinstance(value, datetime | DatetimeMS):
        return "date"
    if isinstance(value, str):
        return "day" if _ISO_DAY.fullmatch(value) else "text"
    return ""


def chart(
    collection: Collection[Document], request: Document, query_filter: Document, limit_ms: int
) -> Document:
    """Return the label and value of each bar.

    The request has `field`, `kind`, `list` and `distinct` as returned by `fields_of`. A bar counts
    documents, unless `measure` names an accumulator to apply to the numeric field `of`.
    """
    path = f"${request['field']}"
    stages: list[Document] = [{"$match": query_filter}] if query_filter else []
    if request.get("list"):
        stages.append({"$unwind": path})
    key, order, step = _key(collection, stages, request, limit_ms)
    group: Document = {"_id": key, "value": _measure(request)}
    by_height = order == "height"
    rows = list(
        collection.aggregate(
            [
                *stages,
                {"$group": group},
                {"$sort": {"value": -1, "_id": 1} if by_height else {"_id": 1}},
                {"$limit": (BARS_MAX if by_height else 500) + 1},
            ],
            maxTimeMS=limit_ms,
        )
    )
    more = by_height and len(rows) > BARS_MAX
    return {
        "bars": [
            {"label": _label(row["_id"], step), "value": _to_float(row["value"])}
            for row in rows[: BARS_MAX if by_height else 500]
            if row["_id"] is not None
        ],
        "order": order,
        "more": more,
    }


def _measure(request: Document) -> Document:
    measure, of = request.get("measure"), request.get("of")
    if measure in _MEASURES and of:
        return {f"${measure}": f"${of}"}
    return {"$sum": 1}


def _key(
    collection: Collection[Document], stages: list[Document], request: Document, limit_ms: int
) -> tuple[Any, str, float]:
    """Return the `$group` key, the order of the bars, and the bucket width of a numeric field."""
    path, kind = f"${request['field']}", request.get("kind")
    if kind not in ("date", "day", "number"):
        return path, "height", 0.0
    if kind == "number" and request.get("distinct", 0) <= BARS_MAX:
        return path, "value", 0.0
    bounds = next(
        iter(
            collection.aggregate(
                [*stages, {"$group": {"_id": None, "low": {"$min": path}, "high": {"$max": path}}}],
                maxTimeMS=limit_ms,
            )
        ),
        None,
    )
    if bounds is None or bounds["low"] is None:
        return path, "value", 0.0
    low, high = bounds["low"], bounds["high"]
    if kind == "day" and isinstance(low, str) and isinstance(high, str):
        days = (datetime.fromisoformat(high[:10]) - datetime.fromisoformat(low[:10])).days
        size = next(size for max_days, _format, size in _SPANS if days <= max_days)
        return {"$substrCP": [path, 0, size]}, "value", 0.0
    if kind == "date" and isinstance(low, datetime | DatetimeMS):
        days = int((_ms(high) - _ms(low)) / 86_400_000)
        date_format = next(
            date_format for max_days, date_format, _size in _SPANS if days <= max_days
        )
        return {"$dateToString": {"date": path, "format": date_format}}, "value", 0.0
    if not all(isinstance(bound, int | float | Decimal128) for bound in (low, high)):
        return path, "value", 0.0
    step = nice_step((float(_to_float(high)) - float(_to_float(low))) / BARS_MAX)
    return {"$multiply": [{"$floor": {"$divide": [path, step]}}, step]}, "value", step


def nice_step(minimum: float) -> float:
    """Round up to 1, 2 or 5 times a power of ten."""
    power = 10.0 ** math.floor(math.log10(minimum)) if minimum > 0 else 1.0
    return next(power * factor for factor in (1, 2, 5, 10, 20) if power * factor >= minimum * 0.999)


def _ms(value: datetime | DatetimeMS) -> int:
    return int(value if isinstance(value, DatetimeMS) else DatetimeMS(value))


def _to_float(value: Any) -> Any:
    return float(value.to_decimal()) if isinstance(value, Decimal128) else value


def _label(value: Any, step: float) -> str:
    value = _to_float(value)
    if isinstance(value, float):
        return f"{value:.10g}" + (f" – {value + step:.10g}" if step else "")
    return str(value)
