"""Formats scores and differences for the terminal."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from bson import Int64, json_util

from psdb.compat.cases import Case
from psdb.compat.comparison import Difference
from psdb.compat.replay import Score
from psdb.terminal.columns import columns
from psdb_base.documents.values import UNDEFINED, Symbol

_LINE_LENGTH_MAX: Final = 1200


def score_table(scores: Sequence[Score]) -> list[str]:
    total = Score(
        "total",
        passed=sum(score.passed for score in scores),
        skipped=sum(score.skipped for score in scores),
        failures=[failure for score in scores for failure in score.failures],
    )
    rows = [
        (row.area, row.passed, row.total, percentage(row.passed, row.total), row.skipped)
        for row in (*scores, total)
    ]
    return columns(("area", "passed", "cases", "score", "skipped"), rows)


def percentage(part: int, whole: int) -> str:
    """Format a ratio, rounded down so that only a perfect score reads 100%."""
    return f"{part * 10_000 // whole / 100:.2f}%" if whole else "-"


def describe(case: Case, difference: Difference) -> list[str]:
    """Return the commands of a case up to its first difference, and the parts that differ."""
    lines = [case.name]
    for step in case.steps[: difference.position + 1]:
        session = f"session {step.session}: " if step.session else ""
        lines.append(f"  {session}{as_text(step.command)}")
    expected, actual = _without_common_parts(difference.expected, difference.actual)
    return [*lines, f"  expected: {as_text(expected)}", f"  actual:   {as_text(actual)}"]


def _without_common_parts(expected: Any, actual: Any) -> tuple[Any, Any]:
    """Omit the equal fields and elements of two values, unless only their order differs."""
    left: Any
    right: Any
    if isinstance(expected, list) and isinstance(actual, list):
        left, right = (
            [item for item in one if _json(item) not in others]
            for one, others in (
                (expected, {*map(_json, actual)}),
                (actual, {*map(_json, expected)}),
            )
        )
        if len(left) == len(right) == 1:
            left[0], right[0] = _without_common_parts(left[0], right[0])
    elif isinstance(expected, dict) and isinstance(actual, dict) and list(expected) == list(actual):
        left, right = {}, {}
        for name in expected:
            if _json(expected[name]) != _json(actual[name]):
                left[name], right[name] = _without_common_parts(expected[name], actual[name])
    else:
        return expected, actual
    return (left, right) if left or right else (expected, actual)


def as_text(value: Any) -> str:
    """Return one line of Extended JSON that distinguishes the numeric types."""
    text = _json(value)
    return text if len(text) <= _LINE_LENGTH_MAX else f"{text[:_LINE_LENGTH_MAX]}…"


def _json(value: Any) -> str:
    return json_util.dumps(with_explicit_types(value), ensure_ascii=False)


def with_explicit_types(value: Any) -> Any:
    if value is UNDEFINED:
        return {"$undefined": True}
    if isinstance(value, Symbol):
        return {"$symbol": value.name}
    if isinstance(value, dict):
        return {name: with_explicit_types(field) for name, field in value.items()}
    if isinstance(value, list):
        return [with_explicit_types(item) for item in value]
    return {"$numberLong": str(int(value))} if isinstance(value, Int64) else value
