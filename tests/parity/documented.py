"""Recognizes the differences that docs/reference/differences.md and its appendix list.

They count against the agreement, but the tester neither shrinks them nor fails because of them.
"""

from __future__ import annotations

import re

from msgspec.structs import replace

from parity.raw_connection import SEQUENCES
from psdb.compat.cases import Case, Leeway, View
from psdb.compat.comparison import first_difference, with_approximate_functions
from psdb_base.errors import Code

_SORT_BY_POSITION = re.compile(r"'\$sort': \{[^}]*\.\d")


def is_corrupt(answers):
    """Return whether MongoDB has wrapped MinKey or MaxKey, or has failed to write an `errInfo`."""
    text = repr(answers)
    return any(mark in text for mark in ("{'': MinKey()", "{'': MaxKey()", "'code': 4994600"))


def documented_reason(case, difference):
    """Return the topic under which the reference page lists a difference, or None."""
    step = case.steps[difference.position]

    def vanishes_in(lenient):
        single = Case(case.name, (lenient.steps[difference.position],))
        return first_difference(single, [difference.expected], [difference.actual]) is None

    both_fail = "error" in difference.expected and "error" in difference.actual
    if both_fail and len(step.command.get("indexes", ())) > 1:
        return "which of several mistakes is reported"
    later = case.steps[0].command.get("updates", [])[1:]
    stages = [stage for each in later if type(each.get("u")) is list for stage in each["u"]]
    if difference.position and any(len(stage) > 1 for stage in stages):
        return "a malformed stage in a later statement of an update"
    if both_fail and difference.actual["error"].get("code") == Code.OPTION_NOT_SUPPORTED_ON_VIEW:
        if SEQUENCES in step.command and "collation" in step.command:
            return "which of several mistakes is reported"
    if "getDefaultRWConcern" in step.command and "error" in difference.expected:
        return "default read and write concerns on a standalone server"
    has_transaction = any("startTransaction" in each.command for each in case.steps)
    if step.view is View.OPLOG and not has_transaction:
        expected, actual = (_ungrouped(each) for each in (difference.expected, difference.actual))
        if first_difference(Case(case.name, (step,)), [expected], [actual]) is None:
            return "grouping of inserts in the oplog"
    if "fields" in step.command and "txnNumber" in step.command and not has_transaction:
        if "error" not in difference.actual and _unprojected(difference):
            return "projection of a findAndModify that moves its document"
    if "Decimal128" in repr(difference.expected) and vanishes_in(with_approximate_functions(case)):
        return "last digits of transcendental functions of decimals"
    if _SORT_BY_POSITION.search(repr(step.command.get("pipeline"))) and not both_fail:
        if sorted(repr(difference.expected)) == sorted(repr(difference.actual)):
            return "sorting by array position in a later stage"
    any_order = replace(step, leeway=(*step.leeway, Leeway.FIELD_ORDER))
    if len(step.command.get("pipeline", ())) > 1 or "$setField" in repr(step.command):
        if vanishes_in(replace(case, steps=(any_order,) * len(case.steps))):
            return "order of a field that is removed and set again"
    return None


def _unprojected(difference):
    """Return whether only the returned documents differ, and MongoDB's has more fields."""
    expected, actual = (dict(each) for each in (difference.expected, difference.actual))
    whole, projected = (each.pop("value", None) or {} for each in (expected, actual))
    return expected == actual and len(whole) > len(projected) > 0


def _ungrouped(answer):
    entries = answer.get("documents", ())
    return {"documents": [one for each in entries for one in each["o"].get("applyOps", [each])]}
