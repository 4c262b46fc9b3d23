"""The comparison must see every specified difference, and only those."""

from __future__ import annotations

import pytest
from bson import Decimal128, Int64

from psdb.compat.answers import answer_of
from psdb.compat.cases import Case, Leeway, Step, Topology, View
from psdb.compat.comparison import first_difference, with_approximate_functions
from psdb.compat.report import describe, percentage

NAN = float("nan")


def agree(expected, actual, *leeway, view=View.REPLY):
    case = Case("c", (Step({"find": "c"}, view=view, leeway=leeway),))
    return first_difference(case, [expected], [actual]) is None


def found(*documents):
    return {"documents": list(documents)}


@pytest.mark.parametrize(
    ("expected", "actual", "leeway"),
    [
        (found({"a": 1}), found({"a": Int64(1)}), Leeway.NUMBER_TYPE),
        (found({"a": 1}), found({"a": 1.0}), Leeway.NUMBER_TYPE),
        (found({"a": 0.0}), found({"a": -0.0}), Leeway.NUMBER_TYPE),
        (found(Decimal128("1.0")), found(Decimal128("1.00")), Leeway.NUMBER_TYPE),
        (found({"a": 1, "b": 2}), found({"b": 2, "a": 1}), Leeway.FIELD_ORDER),
        (found({"a": 1}, {"a": 2}), found({"a": 2}, {"a": 1}), Leeway.ORDER),
        (found(1.16), found(1.1600000000000001), Leeway.ROUNDING),
        (
            {"error": {"code": 1}, "duringExecution": True},
            {"error": {"code": 2}},
            Leeway.SCAN_ORDER,
        ),
    ],
)
def test_only_the_matching_leeway_hides_a_difference(expected, actual, leeway):
    assert agree(expected, actual, leeway)
    assert not agree(expected, actual)
    if leeway is not Leeway.NUMBER_TYPE:
        others = set(Leeway) - {leeway}
        assert not agree(expected, actual, *others)


@pytest.mark.parametrize(
    ("expected", "actual"),
    [
        (found(1), found(True)),
        (found(1, 1, 2), found(1, 2, 2)),
        (found([1, 2]), found([2, 1])),
        (found(10**12), found(10**12 + 1)),
        (found(1.0), found(NAN)),
        (found({"a": None}), found({})),
        ({"error": {"code": 1}}, {"error": {"code": 2}}),
        ({"error": {"code": 1}, "duringExecution": True}, found()),
        ({"error": {"code": 112, "errorLabels": ["Transient"]}}, {"error": {"code": 112}}),
    ],
)
def test_no_leeway_hides_wrong_data_or_errors(expected, actual):
    assert not agree(expected, actual, *Leeway)


def test_nans_are_equal():
    assert agree(found(NAN), found(-NAN))


def test_the_events_of_one_document_stay_in_order():
    first, second, other = ({"documentKey": {"_id": key}, "n": n} for n, key in enumerate("aab"))
    expected = found(first, second, other)
    assert agree(expected, found(other, first, second), Leeway.ORDER, view=View.EVENTS)
    assert not agree(expected, found(second, first, other), Leeway.ORDER, view=View.EVENTS)


def test_an_index_must_not_be_used_where_mongodb_scans_the_collection():
    collection, whole, bounded = (
        {"scan": scan, "nReturned": 1} for scan in ("collection", "whole index", "range")
    )
    assert agree(whole, collection, view=View.PLAN)
    assert not agree(collection, whole, view=View.PLAN)
    assert not agree(bounded, collection, view=View.PLAN)


def test_only_transcendental_functions_become_approximate():
    exact, inexact = (Case("c", (Step({"e": {name: 2}}),)) for name in ("$sqrt", "$atanh"))
    assert with_approximate_functions(exact) is exact
    assert with_approximate_functions(inexact).steps[0].leeway == (Leeway.ROUNDING,)


def test_an_answer_omits_messages_and_times():
    error = {"index": 0, "code": 11000, "keyValue": {"a": 1}, "errmsg": "E11000"}
    reply = {"n": 0, "writeErrors": [error], "ok": 1.0, "operationTime": 5}
    assert answer_of(Step({"insert": "c"}), reply, Topology.REPLICA_SET) == {
        "n": 0,
        "writeErrors": [{"index": 0, "code": 11000, "keyValue": {"a": 1}}],
    }


def test_a_report_shows_only_the_parts_that_differ():
    case = Case("name", (Step({"find": "c"}),))
    expected, actual = (found({"_id": 1}, {"_id": 2, "a": a}) for a in (Int64(1), 1))
    assert describe(case, first_difference(case, [expected], [actual])) == [
        "name",
        '  {"find": "c"}',
        '  expected: {"documents": [{"a": {"$numberLong": "1"}}]}',
        '  actual:   {"documents": [{"a": 1}]}',
    ]


def test_a_score_is_rounded_down():
    assert percentage(99_999, 100_000) == "99.99%"
