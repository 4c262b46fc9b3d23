"""Formatting of index bounds for `explain`, such as `[1, 5)` or `[MinKey, MaxKey]`."""

from __future__ import annotations

import math
from typing import Any

from psdb_base.scheduling.pausing import paced
from psdb_query.bounds.intervals import FieldBounds, Interval
from psdb_query.describe import text_of


def bounds_text(bounds: FieldBounds, *, descending: bool = False) -> list[str]:
    """Format the intervals of a field in scan order."""
    intervals = reversed(bounds.intervals) if descending else bounds.intervals
    return [interval_text(interval, descending=descending) for interval in paced(intervals, 4)]


def interval_text(interval: Interval, *, descending: bool = False) -> str:
    """Format one interval. A bracket includes its endpoint and a parenthesis excludes it."""
    low = ("(" if interval.low[1] else "[", value_text(interval.low_value))
    high = ("]" if interval.high[1] else ")", value_text(interval.high_value))
    if not descending:
        return f"{low[0]}{low[1]}, {high[1]}{high[0]}"
    opening = "[" if interval.high[1] else "("
    closing = ")" if interval.low[1] else "]"
    return f"{opening}{high[1]}, {low[1]}{closing}"


def value_text(value: Any) -> str:
    """Format an endpoint. Doubles always have a decimal point, even `inf.0`."""
    if type(value) is float and not math.isfinite(value):
        return f"{value}.0"
    return text_of(value)
