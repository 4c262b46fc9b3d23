"""Compares a server's answers with MongoDB's: values, BSON types, field order and errors."""

from __future__ import annotations

import math
import re
from decimal import Decimal
from typing import Any, Final

import bson
from bson import Decimal128
from msgspec import Struct
from msgspec.structs import replace

from psdb.compat.cases import Answers, Case, Leeway, Scan, Step, View
from psdb_base.documents.values import Document

_ROUNDING_TOLERANCE: Final = 1e-9
_RESULT_LISTS: Final = ("documents", "results", "values")
_TRANSCENDENTAL: Final = re.compile(
    r"'\$(a?(sin|cos|tan)h?|atan2|exp|ln|log|log10|pow|sigmoid|similarity\w+|geoNear)'"
)


class Difference(Struct, frozen=True):
    """The first step of a case whose answers disagree."""

    position: int
    expected: Document
    actual: Document


def first_difference(case: Case, expected: Answers, actual: Answers) -> Difference | None:
    """Compare the answers to a case. `expected` holds MongoDB's."""
    for position, (step, wanted, got) in enumerate(zip(case.steps, expected, actual, strict=True)):
        if Leeway.SCAN_ORDER in step.leeway and _both_fail_on_a_document(wanted, got):
            return None  # the later steps see an unspecified state
        if not _agree(step, wanted, got):
            return Difference(position, wanted, got)
    return None


def with_approximate_functions(case: Case) -> Case:
    """Tolerate the last digits of transcendental functions, which depend on the math library."""
    if not _TRANSCENDENTAL.search(repr(case.steps)):
        return case
    steps = (replace(step, leeway=(*step.leeway, Leeway.ROUNDING)) for step in case.steps)
    return replace(case, steps=tuple(steps))


def _both_fail_on_a_document(expected: Document, actual: Document) -> bool:
    if "duringExecution" in expected:
        return "error" in actual
    return any(expected.get(name) and actual.get(name) for name in ("writeErrors", "nErrors"))


def _agree(step: Step, expected: Document, actual: Document) -> bool:
    if bson.encode(expected) == bson.encode(actual):
        return True
    if "error" in expected and "error" in actual:
        return _same(expected["error"], actual["error"], ())
    if list(expected) != list(actual):
        return False
    if "listCollections" in step.command or "listIndexes" in step.command:
        expected, actual = _without_icu_version(expected), _without_icu_version(actual)
    if step.view in (View.EVENTS, View.OPLOG):
        expected, actual = _with_sorted_removals(expected), _with_sorted_removals(actual)
    if step.view is View.EVENTS and Leeway.INTERNAL_SESSION in step.leeway:
        expected, actual = _without_sessions(expected), _without_sessions(actual)
    if step.view is View.PLAN and expected["scan"] == Scan.WHOLE_INDEX:
        # Such a plan is only one of the eligible ones, and no better than a collection scan.
        return bool(expected["nReturned"] == actual["nReturned"])
    return all(
        _same_in_any_order(step, value, actual[name])
        if name in _RESULT_LISTS and Leeway.ORDER in step.leeway
        else _same(value, actual[name], step.leeway)
        for name, value in expected.items()
    )


def _without_icu_version(value: Any) -> Any:
    """Mask the version in collations, which is that of the ICU library in a build of MongoDB."""
    if isinstance(value, list):
        return [_without_icu_version(item) for item in value]
    if not isinstance(value, dict):
        return value
    if value.keys() >= {"locale", "version"}:
        return value | {"version": ""}
    return {name: _without_icu_version(field) for name, field in value.items()}


def _without_sessions(answer: Document) -> Document:
    events = [
        {name: value for name, value in event.items() if name not in ("lsid", "txnNumber")}
        for event in answer["documents"]
    ]
    return {"documents": events}


def _with_sorted_removals(value: Any) -> Any:
    """Sort the removed fields and deleted documents in a log, whose order varies in MongoDB."""
    if isinstance(value, list):
        return [_with_sorted_removals(item) for item in value]
    if not isinstance(value, dict):
        return value
    result = {name: _with_sorted_removals(field) for name, field in value.items()}
    if "removedFields" in result:
        result["removedFields"].sort()
    if isinstance(result.get("d"), dict) and all(flag is False for flag in result["d"].values()):
        result["d"] = dict(sorted(result["d"].items()))  # the deletions of an update's diff
    if all(entry["op"] == "d" for entry in result.get("applyOps", ())) and "applyOps" in result:
        result["applyOps"].sort(key=repr)
    return result


def _same_in_any_order(step: Step, expected: list[Any], actual: list[Any]) -> bool:
    if len(expected) != len(actual):
        return False
    if step.view is View.EVENTS:  # the events of each document are still in order
        expected, actual = (
            sorted(events, key=lambda event: repr(event.get("documentKey")))
            for events in (expected, actual)
        )
        return _same(expected, actual, step.leeway)
    # Sorting puts most partners at the same position, which keeps the search short.
    unmatched = sorted(actual, key=repr, reverse=True)
    for value in sorted(expected, key=repr):
        positions = reversed(range(len(unmatched)))
        partner = next((n for n in positions if _same(value, unmatched[n], step.leeway)), None)
        if partner is None:
            return False
        del unmatched[partner]
    return True


def _same(expected: Any, actual: Any, leeway: tuple[Leeway, ...]) -> bool:
    if _is_number(expected) and _is_number(actual):
        return _same_number(expected, actual, leeway)
    if type(expected) is not type(actual):
        return False
    if isinstance(expected, dict):
        names = sorted if Leeway.FIELD_ORDER in leeway else list
        return names(expected) == names(actual) and all(
            _same(value, actual[name], leeway) for name, value in expected.items()
        )
    if isinstance(expected, list):
        return len(expected) == len(actual) and all(
            _same(left, right, leeway) for left, right in zip(expected, actual, strict=True)
        )
    return bool(expected == actual)


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float | Decimal128) and not isinstance(value, bool)


def _same_number(expected: Any, actual: Any, leeway: tuple[Leeway, ...]) -> bool:
    same_type = type(expected) is type(actual)
    if same_type and str(expected) == str(actual):  # distinguishes -0.0 from 0.0, but not NaNs
        return True
    if not same_type and Leeway.NUMBER_TYPE not in leeway:
        return False
    left, right = _as_decimal(expected), _as_decimal(actual)
    if left.is_nan() or right.is_nan():
        return left.is_nan() and right.is_nan()
    if Leeway.ROUNDING in leeway and not isinstance(expected, int):
        return math.isclose(left, right, rel_tol=_ROUNDING_TOLERANCE, abs_tol=_ROUNDING_TOLERANCE)
    return Leeway.NUMBER_TYPE in leeway and left == right


def _as_decimal(number: Any) -> Decimal:
    return number.to_decimal() if isinstance(number, Decimal128) else Decimal(number)
