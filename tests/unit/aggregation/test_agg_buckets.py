"""The `$bucket`, `$bucketAuto` and `$facet` stages."""

from __future__ import annotations

from typing import Any

import pytest
from bson.decimal128 import Decimal128
from bson.int64 import Int64

from support.agg_kit import Case, Fails, case, check, params

Doc = dict[str, Any]
D = Decimal128
HUTS: list[Doc] = [
    {"_id": n, "name": name, "height": height}
    for n, (name, height) in enumerate(
        [
            ("Larch", 900),
            ("Scree", 2400),
            ("Tarn", 1499),
            ("Ford", 310),
            ("Col", 2050),
            ("Moss", 1200),
        ]
    )
]
LEVELS = [900, 1200, 1500, 2000, 2400]


def v(*found: Any) -> list[Doc]:
    return [{"v": value} for value in found]


def counts(**found: int) -> list[Doc]:
    return [{"_id": int(name[1:]), "count": count} for name, count in found.items()]


B = "bucket"
INFINITY = float("inf")


def bucket(expected: Any, docs: list[Doc] = HUTS, **fields: Any) -> Case:
    spec = {"groupBy": "$height", "boundaries": LEVELS, "default": "rest", **fields}
    spec = {name: value for name, value in spec.items() if value != "absent"}
    return case(B, docs, [{"$bucket": spec}], expected)


BUCKET = [
    bucket(
        [
            {"_id": 900, "count": 1},
            {"_id": 1200, "count": 2},
            {"_id": 2000, "count": 1},
            {"_id": "rest", "count": 2},
        ]
    ),
    bucket(
        [
            {"_id": 900, "n": 1, "who": ["Larch"]},
            {"_id": 1200, "n": 2, "who": ["Tarn", "Moss"]},
            {"_id": 2000, "n": 1, "who": ["Col"]},
            {"_id": "rest", "n": 2, "who": ["Scree", "Ford"]},
        ],
        output={"n": {"$sum": 1}, "who": {"$push": "$name"}},
    ),
    bucket([{"_id": 0, "count": 6}], boundaries=[0, 5000], default="absent"),
    bucket([{"_id": -1, "count": 6}], boundaries=[0, 1], default=-1),
    bucket(
        [{"_id": 0, "count": 2}, {"_id": "x", "count": 2}],
        docs=v(0, 5, 10, None),
        groupBy="$v",
        boundaries=[0, 10],
        default="x",
    ),
    bucket(
        [{"_id": "a", "count": 1}, {"_id": "m", "count": 2}],
        docs=v("b", "m", "y"),
        groupBy="$v",
        boundaries=["a", "m", "z"],
        default="absent",
    ),
    bucket(
        [{"_id": 0, "count": 1}, {"_id": 1.5, "count": 1}],
        docs=v(1, D("1.5")),
        groupBy="$v",
        boundaries=[0, 1.5, Int64(3)],
        default="absent",
    ),
    bucket(
        [{"_id": 1900, "count": 6}],
        groupBy={"$subtract": ["$height", "$height"]},
        boundaries=[1, 2],
        default=1900,
    ),
    bucket([{"_id": 0, "count": 6}], boundaries=[{"$subtract": [1, 1]}, 9999], default="absent"),
    bucket(Fails(7158303), default="absent"),
    bucket(Fails(7158303), docs=[{"x": 1}], default="absent"),
    case(B, [], [{"$bucket": {"groupBy": "$v", "boundaries": [1, 2]}}], []),
    case(B, HUTS, [{"$bucket": 1}], Fails(40201)),
    bucket(Fails(40202), groupBy="height"),
    bucket(Fails(40202), groupBy={"a": "$height"}),
    bucket(Fails(40200), boundaries=5),
    bucket(Fails(40191), boundaries=["$height", 5]),
    bucket(Fails(40192), boundaries=[5]),
    bucket(Fails(40193), boundaries=[5, "x"]),
    bucket(Fails(40194), boundaries=[5, 5]),
    bucket(Fails(40195), default="$height"),
    bucket(Fails(40199), boundaries=[0, 5], default=3),
    bucket(Fails(40196), output=1),
    bucket(Fails(40197), x=1),
    bucket(Fails(40198), boundaries="absent"),
    bucket(Fails(40198), groupBy="absent"),
    bucket(Fails(40234), output={"n": 1}),
]

A = "bucketAuto"


def auto(expected: Any, *found: Any, **fields: Any) -> Case:
    spec = {"groupBy": "$v", "buckets": 3, **fields}
    spec = {name: value for name, value in spec.items() if value != "absent"}
    return case(A, v(*found), [{"$bucketAuto": spec}], expected)


def ranges(*found: tuple[Any, Any, int]) -> list[Doc]:
    return [{"_id": {"min": least, "max": most}, "count": count} for least, most, count in found]


AUTO = [
    auto(
        ranges((D("0.08"), D("3.20"), 2), (D("3.20"), D("7"), 2), (D("7"), D("41.00"), 3)),
        *map(D, ["0.75", "12.5", "3.20", "0.08", "7", "41.00", "3.25"]),
    ),
    auto(ranges((0, 2, 2), (2, 4, 2), (4, 5, 2)), 0, 1, 2, 3, 4, 5),
    auto(ranges((1, 1, 5)), 1, 1, 1, 1, 1),
    auto(ranges((1, 2, 3), (2, 3, 2)), 1, 1, 1, 2, 3),
    auto(ranges((0, 4, 4), (4, 6, 3)), 0, 1, 2, 3, 4, 5, 6, buckets=2),
    auto(ranges((5, 5, 1)), 5),
    auto([], buckets=1),
    auto(ranges((None, 1, 1), (1, "a", 1), ("a", "a", 1)), "a", None, 1),
    auto(
        [
            {"_id": {"min": 1, "max": 3}, "s": 3, "l": [1, 2]},
            {"_id": {"min": 3, "max": 4}, "s": 7, "l": [3, 4]},
        ],
        1,
        2,
        3,
        4,
        buckets=2,
        output={"s": {"$sum": "$v"}, "l": {"$push": "$v"}},
    ),
    auto(ranges((1, 3, 2)), 3, 1, buckets=1.0),
    # Granularities.
    auto(
        ranges((0, 18.0, 18), (18.0, 35.5, 18), (35.5, 56.0, 20), (56.0, 71.0, 14)),
        *range(70),
        buckets=4,
        granularity="R20",
    ),
    auto(
        ranges((0, 50.0, 50), (50.0, 100.0, 50), (100.0, 200.0, 30)),
        *range(130),
        buckets=4,
        granularity="1-2-5",
    ),
    auto(
        ranges((0, 16, 16), (16, 32, 16), (32, 64, 13)),
        *range(45),
        buckets=4,
        granularity="POWERSOF2",
    ),
    auto(
        ranges((0, 15.0, 15), (15.0, 30.0, 15), (30.0, 47.0, 17), (47.0, 62.0, 11)),
        *range(58),
        buckets=4,
        granularity="E24",
    ),
    auto(ranges((0.63, 1.6, 2), (1.6, 2.5, 1)), 1, 1.5, 2, buckets=2, granularity="R5"),
    auto(
        ranges((D("0.800000000000000"), D("1.60000000000000"), 2)),
        D("1"),
        D("1.5"),
        buckets=1,
        granularity="R10",
    ),
    auto(ranges((0, 2.5, 2), (2.5, 6.300000000000001, 1)), 0, 0, 4, buckets=2, granularity="R5"),
    # Powers of two where a double has none.
    auto(ranges((D("4." + "0" * 33), D("16." + "0" * 32), 1)), D("8"), granularity="POWERSOF2"),
    auto(
        ranges(
            (
                D("6.742851245919004137586305494278000E+5999"),
                D("1.348570249183800827517261098855600E+6000"),
                1,
            )
        ),
        D("1E+6000"),
        granularity="POWERSOF2",
    ),
    auto(ranges((8.98846567431158e307, INFINITY, 1)), 1e308, granularity="POWERSOF2"),
    auto(ranges((INFINITY, INFINITY, 1)), INFINITY, granularity="POWERSOF2"),
    auto(Fails(40258), "a", granularity="R5"),
    auto(Fails(40259), float("nan"), granularity="R5"),
    auto(Fails(40260), -1, granularity="R5"),
    auto(Fails(40257), 1, granularity="R7"),
    auto(Fails(40261), 1, granularity=7),
    auto(Fails(40239), 1, groupBy="v"),
    auto(Fails(40241), 1, buckets="x"),
    auto(Fails(40242), 1, buckets=1.5),
    auto(Fails(40242), 1, buckets=Int64(2**40)),
    auto(Fails(40243), 1, buckets=0),
    auto(Fails(40244), 1, output=[]),
    auto(Fails(40245), 1, x=1),
    auto(Fails(40246), 1, buckets="absent"),
    case(A, [], [{"$bucketAuto": 1}], Fails(40240)),
]

F = "facet"
FACET = [
    case(
        F,
        v(1, 2, 3),
        [{"$facet": {"a": [{"$limit": 1}], "b": [{"$count": "n"}], "c": []}}],
        [{"a": v(1), "b": [{"n": 3}], "c": v(1, 2, 3)}],
    ),
    case(F, [], [{"$facet": {"a": [{"$limit": 1}], "b": [{"$count": "n"}]}}], [{"a": [], "b": []}]),
    case(
        F,
        v(*range(40)),
        [
            {
                "$facet": {
                    "first": [{"$limit": 2}],
                    "last": [{"$sort": {"v": -1}}, {"$limit": 2}],
                    "none": [{"$match": {"v": 99}}],
                }
            },
            {"$project": {"first": 1, "last": 1}},
        ],
        [{"first": v(0, 1), "last": v(39, 38)}],
    ),
    case(
        F,
        v(1, 2),
        [{"$facet": {"a": [{"$match": {"v": 2}}]}}, {"$unwind": "$a"}, {"$replaceWith": "$a"}],
        v(2),
    ),
    case(
        F,
        v(1, 2),
        [{"$facet": {"a": [{"$set": {"x": "$$k"}}, {"$limit": 1}]}}],
        [{"a": [{"v": 1, "x": 7}]}],
        let={"k": 7},
    ),
    case(
        F,
        v(1, 2),
        [{"$facet": {"a": [{"$lookup": {"from": "o", "pipeline": [], "as": "o"}}]}}],
        [{"a": [{"v": 1, "o": v(9)}, {"v": 2, "o": v(9)}]}],
        others={"o": v(9)},
    ),
    case(F, v(1), [{"$facet": {}}], Fails(40169)),
    case(F, v(1), [{"$facet": 1}], Fails(40169)),
    case(F, v(1), [{"$facet": {"a": 1}}], Fails(40170)),
    case(F, v(1), [{"$facet": {"a": [1]}}], Fails(40171)),
    case(F, v(1), [{"$facet": {"a.b": []}}], Fails(16412)),
    case(F, v(1), [{"$facet": {"$a": []}}], Fails(16410)),
    case(
        F,
        v(1),
        [{"$facet": {"a": [{"$facet": {"b": []}}]}}],
        Fails(40600, "$facet is not allowed to be used within a $facet stage"),
    ),
    case(F, v(1), [{"$facet": {"a": [{"$out": "x"}]}}], Fails(40600)),
    case(F, v(1), [{"$facet": {"a": [{"$merge": "x"}]}}], Fails(40600)),
    case(F, v(1), [{"$facet": {"a": [{"$collStats": {}}]}}], Fails(40600)),
    case(
        F,
        v(1),
        [{"$facet": {"a": [{"$geoNear": {"near": [0, 0], "distanceField": "d"}}]}}],
        Fails(40600),
    ),
    case(F, v(1), [{"$facet": {"a": [{"$nope": 1}]}}], Fails(40324)),
    case(
        F,
        v("x"),
        [{"$facet": {"a": [{"$limit": 1}], "b": [{"$set": {"y": {"$add": ["$v", 1]}}}]}}],
        Fails(14),
    ),
]
CASES = BUCKET + AUTO + FACET


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("one", params(CASES))
def test_case(one: Case) -> None:
    check(one)
