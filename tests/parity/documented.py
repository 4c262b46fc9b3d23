"""Recognizes the differences that docs/reference/differences.md lists.

They count against the agreement, but the tester neither shrinks them nor fails because of them.
"""

from __future__ import annotations

from msgspec.structs import replace

from parity.reach import names_in
from psdb.compat.cases import Case, Leeway
from psdb.compat.comparison import first_difference

TRANSCENDENTAL = frozenset(
    {"$acos", "$acosh", "$asin", "$asinh", "$atan", "$atan2", "$atanh", "$cos", "$cosh", "$exp"}
    | {"$ln", "$log", "$log10", "$pow", "$sigmoid", "$sin", "$sinh", "$tan", "$tanh"}
)


def is_corrupt(answers):
    """Return whether MongoDB's `$lookup` has wrapped MinKey or MaxKey in a document."""
    text = repr(answers)
    return "{'': MinKey()}" in text or "{'': MaxKey()}" in text


def documented_reason(case, difference):
    """Return the topic under which the reference page lists a difference, or None."""
    step = case.steps[difference.position]
    names = {name for each in case.steps for _, name in names_in(each.command)}

    def vanishes_with(leeway):
        lenient = Case(case.name, (replace(step, leeway=(*step.leeway, leeway)),))
        return first_difference(lenient, [difference.expected], [difference.actual]) is None

    has_decimal = "Decimal128" in repr(difference.expected)
    if names & TRANSCENDENTAL and has_decimal and vanishes_with(Leeway.ROUNDING):
        return "last digits of transcendental functions of decimals"
    if len(step.command.get("pipeline", ())) > 1 and vanishes_with(Leeway.FIELD_ORDER):
        return "order of a field that is removed and set again"
    return None
