"""Edge cases of stages and window functions, with the results of MongoDB 8.3."""

from __future__ import annotations

from typing import Any

import pytest
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.regex import Regex

from psdb_base.documents.values import UNDEFINED
from psdb_base.errors import MongoError
from support.agg_kit import Case, Doc, Fails, case, encoded, params, run_case

INF, NAN = float("inf"), float("nan")
TARGETS = [
    {"n": None},
    {},
    {"n": [None]},
    {"n": []},
    {"n": UNDEFINED},
    {"n": [{"x": None}]},
    {"n": [{}]},
    {"n": {"x": None}},
    {"n": {}},
    {"n": 1},
    {"n": [{"x": 1}, {}]},
    {"n": [[None]]},
    {"n": [1]},
    {"n": "a"},
    {"n": Regex("a")},
    {"n": [[1]]},
    {"n": {"x": []}},
]
SORT_INPUT = [
    {"a": ["b", "c"]},
    {"a": ["c", "a"]},
    {"a": []},
    {"a": 7},
    {"a": {"x": [3, 0]}},
    {"a": {"x": [1, 2]}},
    {"a": [{"x": 5}]},
    {"a": None},
]
COVARIANCE_INPUT = [
    {"x": Decimal128("23.31")},
    {"x": Decimal128("23.31")},
    {"x": Decimal128("23.31")},
]
MERGEOBJECTS_INPUT = [
    {"o": {"a": 1, "b": 1}},
    {"o": None},
    {},
    {"o": {"c": 1, "a": 2}},
    {"o": {"b": 3}},
]
TOP_INPUT = [
    {"a": []},
    {},
    {"a": [{"q": 3}, {"q": 0}]},
    {"a": {"q": 1}},
    {"a": {"q": [2, -1]}},
    {"a": [5]},
    {"a": {"q": None}},
    {"a": {"q": []}},
]


def numbered(docs: list[Any]) -> list[Doc]:
    return [{"_id": number} | doc for number, doc in enumerate(docs)]


def windowed(function: Doc, documents: list[Any] | None = None) -> list[Doc]:
    """Return a pipeline that collects the results of a window function in one array."""
    output = function | ({"window": {"documents": documents}} if documents else {})
    return [
        {"$setWindowFields": {"sortBy": {"_id": 1}, "output": {"r": output}}},
        {"$group": {"_id": 0, "r": {"$push": "$r"}}},
    ]


def grouped_by(key: Any) -> list[Doc]:
    return [{"$group": {"_id": key}}]


def rounded(granularity: str) -> list[Doc]:
    """Return a pipeline that outputs the bounds of a single bucket."""
    spec = {"groupBy": "$v", "buckets": 1, "granularity": granularity}
    return [{"$bucketAuto": spec}, {"$replaceWith": "$_id"}]


def generated(options: Doc) -> list[Doc]:
    """Return a pipeline that outputs only the documents that `$densify` generates."""
    return [
        {"$densify": {"field": "v"} | options},
        {"$match": {"_id": {"$exists": False}}},
        {"$sort": {"b": 1, "v": 1}},
    ]


CASES = [
    case(
        "bucketAuto",
        numbered([{"v": 11}]),
        rounded("R40"),
        [{"min": 10.600000000000001, "max": 11.200000000000001}],
    ),
    case(
        "bucketAuto",
        numbered([{"v": 1234567}]),
        rounded("R40"),
        [{"min": 1180000.0, "max": 1250000.0}],
    ),
    case("bucketAuto", numbered([{"v": Int64(5)}]), rounded("R40"), [{"min": 4.75, "max": 5.3}]),
    case(
        "bucketAuto",
        numbered([{"v": Decimal128("0.003")}]),
        rounded("R40"),
        [{"min": Decimal128("0.00280000000000000"), "max": Decimal128("0.00315000000000000")}],
    ),
    case(
        "bucketAuto",
        numbered([{"v": Decimal128("1")}]),
        rounded("R40"),
        [{"min": Decimal128("0.950000000000000"), "max": Decimal128("1.06000000000000")}],
    ),
    case("bucketAuto", numbered([{"v": 0.003}]), rounded("R5"), [{"min": 0.0025, "max": 0.004}]),
    case(
        "bucketAuto",
        numbered([{"v": 1e-09}]),
        rounded("R5"),
        [{"min": 6.300000000000002e-10, "max": 1.0000000000000003e-09}],
    ),
    case(
        "bucketAuto",
        numbered([{"v": Decimal128("100.5")}]),
        rounded("R5"),
        [{"min": Decimal128("100.0000000000000"), "max": Decimal128("160.0000000000000")}],
    ),
    case(
        "bucketAuto",
        numbered([{"v": Decimal128("1E+7")}]),
        rounded("R5"),
        [{"min": Decimal128("6300000.0000000000000"), "max": Decimal128("16000000.0000000000000")}],
    ),
    case("bucketAuto", numbered([{"v": 11}]), rounded("1-2-5"), [{"min": 10.0, "max": 20.0}]),
    case(
        "bucketAuto",
        numbered([{"v": 1234567}]),
        rounded("1-2-5"),
        [{"min": 1000000.0, "max": 2000000.0}],
    ),
    case("bucketAuto", numbered([{"v": Int64(5)}]), rounded("1-2-5"), [{"min": 2.0, "max": 10.0}]),
    case(
        "bucketAuto",
        numbered([{"v": Decimal128("0.003")}]),
        rounded("1-2-5"),
        [{"min": Decimal128("0.00200000000000000"), "max": Decimal128("0.00500000000000000")}],
    ),
    case(
        "bucketAuto",
        numbered([{"v": Decimal128("1")}]),
        rounded("1-2-5"),
        [{"min": Decimal128("0.500000000000000"), "max": Decimal128("2.00000000000000")}],
    ),
    case("bucketAuto", numbered([{"v": 0.003}]), rounded("E12"), [{"min": 0.0027, "max": 0.0033}]),
    case(
        "bucketAuto",
        numbered([{"v": 1e-09}]),
        rounded("E12"),
        [{"min": 8.200000000000002e-10, "max": 1.0000000000000003e-09}],
    ),
    case(
        "bucketAuto",
        numbered([{"v": Decimal128("100.5")}]),
        rounded("E12"),
        [{"min": Decimal128("100.0000000000000"), "max": Decimal128("120.0000000000000")}],
    ),
    case(
        "bucketAuto",
        numbered([{"v": Decimal128("1E+7")}]),
        rounded("E12"),
        [{"min": Decimal128("8200000.0000000000000"), "max": Decimal128("12000000.0000000000000")}],
    ),
    case("bucketAuto", numbered([{"v": 11}]), rounded("POWERSOF2"), [{"min": 8, "max": 16}]),
    case(
        "bucketAuto",
        numbered([{"v": 1234567}]),
        rounded("POWERSOF2"),
        [{"min": 1048576, "max": 2097152}],
    ),
    case("bucketAuto", numbered([{"v": Int64(5)}]), rounded("POWERSOF2"), [{"min": 4, "max": 8}]),
    case(
        "bucketAuto",
        numbered([{"v": Decimal128("0.003")}]),
        rounded("POWERSOF2"),
        [
            {
                "min": Decimal128("0.001953125000000000000000000000000000"),
                "max": Decimal128("0.003906250000000000000000000000000000"),
            }
        ],
    ),
    case(
        "bucketAuto",
        numbered([{"v": Decimal128("1")}]),
        rounded("POWERSOF2"),
        [
            {
                "min": Decimal128("0.5000000000000000000000000000000000"),
                "max": Decimal128("2.000000000000000000000000000000000"),
            }
        ],
    ),
    case(
        "covariance",
        numbered([{"x": 1}, {"x": 2}, {"x": Decimal128("10")}]),
        windowed({"$covarianceSamp": ["$x", "$x"]}, [0, 1]),
        [{"_id": 0, "r": [0.5, 32.0, None]}],
    ),
    case(
        "covariance",
        numbered([{"x": 1}, {"x": 2}, {"x": Decimal128("10")}]),
        windowed({"$covarianceSamp": ["$x", "$x"]}, [0, "unbounded"]),
        [{"_id": 0, "r": [Decimal128("24.33333333333333333333333333333334"), 32.0, None]}],
    ),
    case(
        "covariance",
        numbered([{"x": 1}, {"x": 2}, {"x": Decimal128("10")}]),
        windowed({"$covarianceSamp": ["$x", "$x"]}, ["unbounded", 0]),
        [{"_id": 0, "r": [None, 0.5, Decimal128("24.33333333333333333333333333333334")]}],
    ),
    case(
        "covariance",
        numbered([{"x": 1}, {"x": 2}, {"x": Decimal128("10")}]),
        windowed({"$covariancePop": ["$x", "$_id"]}, [0, 1]),
        [{"_id": 0, "r": [0.25, 2.0, 0.0]}],
    ),
    case(
        "covariance",
        numbered([{"x": 1}, {"x": 2}, {"x": Decimal128("10")}]),
        windowed({"$covariancePop": ["$x", "$_id"]}, [0, "unbounded"]),
        [{"_id": 0, "r": [Decimal128("3.00000000000000"), 2.0, 0.0]}],
    ),
    case(
        "covariance",
        numbered([{"x": 1}, {"x": 2}, {"x": Decimal128("10")}]),
        windowed({"$covariancePop": ["$x", "$_id"]}, ["unbounded", 0]),
        [{"_id": 0, "r": [0.0, 0.25, Decimal128("3.00000000000000")]}],
    ),
    case(
        "covariance",
        numbered([{"x": Decimal128("1")}, {"x": 2}, {"x": 3}, {"x": 4}]),
        windowed({"$covariancePop": ["$x", "$_id"]}, [0, "unbounded"]),
        [
            {
                "_id": 0,
                "r": [
                    Decimal128("1.25"),
                    Decimal128("0.6666666666666666666666666666666667"),
                    Decimal128("0.25000000000000"),
                    0.0,
                ],
            }
        ],
    ),
    case(
        "covariance",
        numbered([{"x": 1.5}, {"x": Decimal128("2.5")}, {"x": 3}, {"x": 4.25}, {"x": 5}]),
        windowed({"$covariancePop": ["$x", "$_id"]}, [0, 1]),
        [
            {
                "_id": 0,
                "r": [
                    Decimal128("0.250000000000000"),
                    Decimal128("0.125000000000000"),
                    Decimal128("0.312500000000000"),
                    Decimal128("0.187500000000000"),
                    0.0,
                ],
            }
        ],
    ),
    case(
        "covariance",
        numbered([{"x": 1}, {"x": Decimal128("NaN")}, {"x": 2}, {"x": 3}, {"x": 4}]),
        windowed({"$covarianceSamp": ["$x", "$x"]}, ["unbounded", 0]),
        [{"_id": 0, "r": [None, None, NAN, NAN, NAN]}],
    ),
    case(
        "covariance",
        numbered(COVARIANCE_INPUT),
        windowed({"$covarianceSamp": ["$x", "$x"]}, [0, "unbounded"]),
        [{"_id": 0, "r": [Decimal128("0E+10"), Decimal128("0E+10"), None]}],
    ),
    case(
        "covariance",
        numbered([{"x": 1}, {"x": 1}, {"x": 1}]),
        windowed({"$covarianceSamp": ["$x", "$x"]}, [0, 1]),
        [{"_id": 0, "r": [0.0, 0.0, None]}],
    ),
    case(
        "covariance",
        numbered([{"x": 1}, {"x": 1}, {"x": 1}]),
        windowed({"$covariancePop": ["$x", "$_id"]}, ["unbounded", 0]),
        [{"_id": 0, "r": [0.0, 0.0, 0.0]}],
    ),
    case(
        "covariance",
        numbered([{"x": 0.1}, {"x": 0.1}, {"x": 0.1}, {"x": 0.1}]),
        windowed({"$covariancePop": ["$x", "$_id"]}, [0, "unbounded"]),
        [
            {
                "_id": 0,
                "r": [
                    -5.204170427930421e-18,
                    -1.3877787807814457e-17,
                    -2.0816681711721685e-17,
                    0.0,
                ],
            }
        ],
    ),
    case(
        "covariance",
        numbered([{"x": Int64(5)}, {"x": Int64(5)}, {"x": 7}]),
        windowed({"$covariancePop": ["$x", "$_id"]}, [0, 1]),
        [{"_id": 0, "r": [0.0, 0.5, 0.0]}],
    ),
    case(
        "densify",
        numbered([{"v": 1}]),
        generated({"partitionByFields": ["m.s.t", "k"], "range": {"step": 1, "bounds": [0, 2]}}),
        [{"m": {"s": {}}, "v": 0}],
    ),
    case(
        "densify",
        numbered([{"v": 1, "m": 5}]),
        generated({"partitionByFields": ["m.s"], "range": {"step": 1, "bounds": [0, 2]}}),
        [{"m": {}, "v": 0}],
    ),
    case(
        "densify",
        numbered([{"v": 1, "k": 1, "m": {"b": 1}}]),
        generated(
            {"partitionByFields": ["m.a", "k", "m.b"], "range": {"step": 1, "bounds": [0, 2]}}
        ),
        [{"m": {"b": 1}, "k": 1, "v": 0}],
    ),
    case(
        "densify",
        numbered([{"v": 3}, {"v": 10, "b": 1}]),
        generated({"partitionByFields": ["b"], "range": {"step": 2.5, "bounds": "full"}}),
        [{"v": 5.5}, {"v": 8.0}, {"b": 1, "v": 3.0}, {"b": 1, "v": 5.5}, {"b": 1, "v": 8.0}],
    ),
    case(
        "densify",
        numbered([{"v": 3}, {"v": 10, "b": 1}]),
        generated({"partitionByFields": ["b"], "range": {"step": 4.0, "bounds": "full"}}),
        [{"v": 7.0}, {"b": 1, "v": 3.0}, {"b": 1, "v": 7.0}],
    ),
    case(
        "densify",
        numbered([{"v": 3}, {"v": 10, "b": 1}]),
        generated({"partitionByFields": ["b"], "range": {"step": Int64(4), "bounds": "full"}}),
        [{"v": Int64(7)}, {"b": 1, "v": Int64(3)}, {"b": 1, "v": Int64(7)}],
    ),
    case(
        "densify",
        numbered([{"v": 3}, {"v": 10, "b": 1}]),
        generated(
            {"partitionByFields": ["b"], "range": {"step": Decimal128("4"), "bounds": "full"}}
        ),
        [{"v": Decimal128("7")}, {"b": 1, "v": Decimal128("3")}, {"b": 1, "v": Decimal128("7")}],
    ),
    case(
        "densify",
        numbered([{"v": 3}, {"v": 10, "b": 1}]),
        generated({"partitionByFields": ["b"], "range": {"step": 4, "bounds": "full"}}),
        [{"v": 7}, {"b": 1, "v": 3}, {"b": 1, "v": 7}],
    ),
    case(
        "densify",
        numbered([{"v": 3.0}, {"v": 10, "b": 1}]),
        generated({"partitionByFields": ["b"], "range": {"step": 4, "bounds": "full"}}),
        [{"v": 7.0}, {"b": 1, "v": 3.0}, {"b": 1, "v": 7.0}],
    ),
    case(
        "densify",
        numbered([{"v": 0.1}, {"v": 0.5, "b": 1}]),
        generated({"partitionByFields": ["b"], "range": {"step": 0.3, "bounds": "full"}}),
        [{"v": 0.4}, {"b": 1, "v": 0.1}, {"b": 1, "v": 0.4}],
    ),
    case(
        "graphLookup",
        numbered([{}]),
        [
            {
                "$graphLookup": {
                    "from": "f",
                    "startWith": None,
                    "connectFromField": "z",
                    "connectToField": "n",
                    "as": "r",
                }
            },
            {"$project": {"_id": 0, "r": {"$sortArray": {"input": "$r._id", "sortBy": 1}}}},
        ],
        [{"r": [0, 2]}],
        others={"f": numbered(TARGETS)},
    ),
    case(
        "graphLookup",
        numbered([{}]),
        [
            {
                "$graphLookup": {
                    "from": "f",
                    "startWith": [None, 1],
                    "connectFromField": "z",
                    "connectToField": "n",
                    "as": "r",
                }
            },
            {"$project": {"_id": 0, "r": {"$sortArray": {"input": "$r._id", "sortBy": 1}}}},
        ],
        [{"r": [0, 2, 9, 12]}],
        others={"f": numbered(TARGETS)},
    ),
    case(
        "graphLookup",
        numbered([{}]),
        [
            {
                "$graphLookup": {
                    "from": "f",
                    "startWith": None,
                    "connectFromField": "z",
                    "connectToField": "n.x",
                    "as": "r",
                }
            },
            {"$project": {"_id": 0, "r": {"$sortArray": {"input": "$r._id", "sortBy": 1}}}},
        ],
        [{"r": [5, 7, 10]}],
        others={"f": numbered(TARGETS)},
    ),
    case(
        "graphLookup",
        numbered([{}]),
        [
            {
                "$graphLookup": {
                    "from": "f",
                    "startWith": [None, 1],
                    "connectFromField": "z",
                    "connectToField": "n.x",
                    "as": "r",
                }
            },
            {"$project": {"_id": 0, "r": {"$sortArray": {"input": "$r._id", "sortBy": 1}}}},
        ],
        [{"r": [5, 7, 10]}],
        others={"f": numbered(TARGETS)},
    ),
    case(
        "graphLookup",
        numbered([{}]),
        [
            {
                "$graphLookup": {
                    "from": "f",
                    "startWith": None,
                    "connectFromField": "z",
                    "connectToField": "n.0",
                    "as": "r",
                }
            },
            {"$project": {"_id": 0, "r": {"$sortArray": {"input": "$r._id", "sortBy": 1}}}},
        ],
        [{"r": [2, 5, 6, 10]}],
        others={"f": numbered(TARGETS)},
    ),
    case(
        "graphLookup",
        numbered([{}]),
        [
            {
                "$graphLookup": {
                    "from": "f",
                    "startWith": [None, 1],
                    "connectFromField": "z",
                    "connectToField": "n.0",
                    "as": "r",
                }
            },
            {"$project": {"_id": 0, "r": {"$sortArray": {"input": "$r._id", "sortBy": 1}}}},
        ],
        [{"r": [2, 5, 6, 10, 12]}],
        others={"f": numbered(TARGETS)},
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$atan2": ["$s", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$atan2": ["$no", "$s"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$abs": "$m"}),
        Fails(7157701),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$arrayToObject": [[{"k": "a", "v": "$no"}]]}),
        Fails(5153210),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$arrayToObject": [[{"k": "$i", "v": 1}]]}),
        Fails(5153213),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$arrayToObject": [[{"x": "$s", "v": 1}]]}),
        Fails(5153212),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$arrayToObject": [[{"k": "$s", "x": 1}]]}),
        Fails(5153212),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$arrayToObject": [[{"k": "$s", "v": 1, "x": 1}]]}),
        Fails(5153211),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$arrayToObject": [[["$s"]]]}),
        Fails(5153205),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$arrayToObject": [[["$s", 1, 2]]]}),
        Fails(5153206),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$arrayToObject": [[["$s", 1], {"k": "a", "v": 1}]]}),
        Fails(5153202),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$arrayToObject": [[{"k": "a", "v": 1}, ["$s", 1]]]}),
        Fails(5153208),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$zip": {"inputs": ["$s"]}}),
        Fails(5156500),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$dateDiff": {"startDate": "$d", "endDate": "$s", "unit": "day"}}),
        Fails(7157922),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$dateDiff": {"startDate": "$s", "endDate": "$d", "unit": "day"}}),
        Fails(7157921),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$split": ["$i", "a"]}),
        Fails(40085),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$split": ["$s", "$i"]}),
        Fails(40086),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$split": ["$s", ""]}),
        Fails(40087),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$replaceOne": {"input": "$i", "find": "a", "replacement": "a"}}),
        Fails(10503904),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$replaceOne": {"input": "$s", "find": "$i", "replacement": "a"}}),
        Fails(10503903),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$replaceOne": {"input": "$s", "find": "a", "replacement": "$i"}}),
        Fails(10503902),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$replaceAll": {"input": "$i", "find": "a", "replacement": "a"}}),
        Fails(10503904),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$strLenCP": "$i"}),
        Fails(5155900),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$size": "$i"}),
        Fails(17124),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$sigmoid": "$s"}),
        Fails(7157721),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$subtype": "$s"}),
        Fails(10389300),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$top": {"input": "$s", "sortBy": 1}}),
        Fails(11274612),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$pow": ["$s", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$divide": ["$s", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$mod": ["$s", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$round": ["$s", "$no"]}),
        Fails(5155300),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$subtract": ["$s", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$add": ["$s", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$multiply": ["$s", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$concat": ["$i", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$concatArrays": ["$i", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": Int64(-9223372036854775808), "d": DatetimeMS(0)}]),
        grouped_by({"$setUnion": ["$i", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$arrayToObject": [[{"k": "$no"}]]}),
        Fails(5153209),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$arrayToObject": ["$e"]}),
        Fails(5153203),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$topN": {"input": "$s", "sortBy": 1, "n": 1}}),
        Fails(11274611),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$bottomN": {"input": "$s", "sortBy": 1, "n": 1}}),
        Fails(11274611),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$bottom": {"input": "$s", "sortBy": 1}}),
        Fails(11274612),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$topN": {"input": "$e", "sortBy": 1, "n": "$s"}}),
        Fails(1127469),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$topN": {"input": "$e", "sortBy": 1, "n": "$m"}}),
        Fails(11274610),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$bottomN": {"input": "$e", "sortBy": 1, "n": "$s"}}),
        Fails(1127469),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$bottomN": {"input": "$e", "sortBy": 1, "n": "$m"}}),
        Fails(11274610),
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$setIntersection": ["$s", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$add": ["$i", "$s", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$multiply": ["$i", "$s", "$no"]}),
        [{"_id": None}],
    ),
    case(
        "group",
        numbered([{"s": "x", "i": 1, "m": -1, "e": [[]]}]),
        grouped_by({"$add": ["$s", "$i"]}),
        Fails(7157723),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [{"$match": {"$expr": {"$toInt": "$v"}}}, {"$limit": 1}],
        [{"_id": 0, "v": "1"}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [{"$set": {"i": {"$toInt": "$v"}}}, {"$match": {"i": 1}}, {"$limit": 1}],
        [{"_id": 0, "v": "1", "i": 1}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [{"$set": {"i": [{"$toInt": "$v"}]}}, {"$unwind": "$i"}, {"$limit": 1}],
        [{"_id": 0, "v": "1", "i": 1}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [{"$redact": {"$cond": [{"$toInt": "$v"}, "$$KEEP", "$$PRUNE"]}}, {"$limit": 1}],
        [{"_id": 0, "v": "1"}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [{"$group": {"_id": 0, "r": {"$first": {"$toInt": "$v"}}}}],
        [{"_id": 0, "r": 1}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [{"$group": {"_id": 0, "r": {"$firstN": {"n": 1, "input": {"$toInt": "$v"}}}}}],
        [{"_id": 0, "r": [1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "a"}, {"v": "a"}, {"v": 1}]),
        [{"$group": {"_id": 0, "r": {"$firstN": {"n": 2, "input": {"$split": ["$v", "a"]}}}}}],
        Fails(40085),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [{"$project": {"r": {"$let": {"vars": {"u": {"$toInt": "$v"}}, "in": 1}}}}],
        [{"_id": 0, "r": 1}, {"_id": 1, "r": 1}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [{"$project": {"r": {"$let": {"vars": {"u": {"$toInt": "$v"}}, "in": "$v"}}}}],
        [{"_id": 0, "r": "1"}, {"_id": 1, "r": "x"}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [
            {
                "$project": {
                    "r": {
                        "$let": {
                            "vars": {"u": {"$toInt": "$v"}},
                            "in": {"$cond": [{"$eq": ["$v", "1"]}, "$$u", 0]},
                        }
                    }
                }
            }
        ],
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        windowed({"$sum": {"$toInt": "$v"}}, ["unbounded", -1]),
        [{"_id": 0, "r": [0, 1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        windowed({"$sum": {"$toInt": "$v"}}, [-1, -1]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        windowed({"$first": {"$toInt": "$v"}}),
        [{"_id": 0, "r": [1, 1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        windowed({"$push": {"$toInt": "$v"}}, [5, 6]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        windowed({"$shift": {"output": {"$toInt": "$v"}, "by": -1}}),
        [{"_id": 0, "r": [None, 1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [{"$set": {"i": {"$toInt": "$v"}}}, {"$project": {"v": 1}}],
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [{"$set": {"i": {"$toInt": "$v"}}}, {"$count": "n"}],
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [{"$facet": {"f": [{"$match": {"$expr": {"$toInt": "$v"}}}, {"$limit": 1}]}}],
        [{"f": [{"_id": 0, "v": "1"}]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "x"}]),
        [
            {"$limit": 1},
            {
                "$lookup": {
                    "from": "c",
                    "pipeline": [{"$match": {"$expr": {"$toInt": "$v"}}}, {"$limit": 1}],
                    "as": "r",
                }
            },
        ],
        [{"_id": 0, "v": "1", "r": [{"_id": 0, "v": "1"}]}],
        others={"c": numbered([{"v": "1"}, {"v": "x"}])},
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$sum": {"$toInt": "$v"}}, [-2, -1]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$sum": {"$toInt": "$v"}}, ["unbounded", -1]),
        [{"_id": 0, "r": [0, 1, 2]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$sum": {"$toInt": "$v"}}, ["unbounded", 0]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$first": {"$toInt": "$v"}}, [-2, -1]),
        [{"_id": 0, "r": [None, 1, 1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$first": {"$toInt": "$v"}}, ["unbounded", -1]),
        [{"_id": 0, "r": [None, 1, 1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$first": {"$toInt": "$v"}}, ["unbounded", 0]),
        [{"_id": 0, "r": [1, 1, 1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$last": {"$toInt": "$v"}}, [-2, -1]),
        [{"_id": 0, "r": [None, 1, 1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$last": {"$toInt": "$v"}}, ["unbounded", -1]),
        [{"_id": 0, "r": [None, 1, 1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$last": {"$toInt": "$v"}}, ["unbounded", 0]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$min": {"$toInt": "$v"}}, [-2, -1]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$min": {"$toInt": "$v"}}, ["unbounded", -1]),
        [{"_id": 0, "r": [None, 1, 1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$min": {"$toInt": "$v"}}, ["unbounded", 0]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$firstN": {"n": 1, "input": {"$toInt": "$v"}}}, [-2, -1]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$firstN": {"n": 1, "input": {"$toInt": "$v"}}}, ["unbounded", -1]),
        [{"_id": 0, "r": [[], [1], [1]]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$firstN": {"n": 1, "input": {"$toInt": "$v"}}}, ["unbounded", 0]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$top": {"output": {"$toInt": "$v"}, "sortBy": {"_id": 1}}}, [-2, -1]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$top": {"output": {"$toInt": "$v"}, "sortBy": {"_id": 1}}}, ["unbounded", -1]),
        [{"_id": 0, "r": [None, 1, 1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "1"}, {"v": "1"}, {"v": "x"}]),
        windowed({"$top": {"output": {"$toInt": "$v"}, "sortBy": {"_id": 1}}}, ["unbounded", 0]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "x"}, {"v": "1"}, {"v": "1"}]),
        windowed({"$last": {"$toInt": "$v"}}),
        [{"_id": 0, "r": [1, 1, 1]}],
    ),
    case(
        "laziness",
        numbered([{"v": "x"}, {"v": "1"}, {"v": "1"}]),
        windowed({"$sum": {"$toInt": "$v"}}, [1, 2]),
        Fails(241),
    ),
    case(
        "laziness",
        numbered([{"v": "x"}, {"v": "1"}, {"v": "1"}]),
        windowed({"$shift": {"output": {"$toInt": "$v"}, "by": 1}}),
        [{"_id": 0, "r": [1, 1, None]}],
    ),
    case(
        "mergeObjects",
        numbered(MERGEOBJECTS_INPUT),
        windowed({"$mergeObjects": "$o"}),
        [
            {
                "_id": 0,
                "r": [
                    {"a": 2, "b": 3, "c": 1},
                    {"a": 2, "b": 3, "c": 1},
                    {"a": 2, "b": 3, "c": 1},
                    {"a": 2, "b": 3, "c": 1},
                    {"a": 2, "b": 3, "c": 1},
                ],
            }
        ],
    ),
    case(
        "mergeObjects",
        numbered(MERGEOBJECTS_INPUT),
        windowed({"$mergeObjects": "$o"}, ["unbounded", 0]),
        [
            {
                "_id": 0,
                "r": [
                    {"a": 1, "b": 1},
                    {"a": 1, "b": 1},
                    {"a": 1, "b": 1},
                    {"a": 2, "b": 1, "c": 1},
                    {"a": 2, "b": 3, "c": 1},
                ],
            }
        ],
    ),
    case(
        "mergeObjects",
        numbered(MERGEOBJECTS_INPUT),
        windowed({"$mergeObjects": "$o"}, ["unbounded", -1]),
        [
            {
                "_id": 0,
                "r": [
                    {},
                    {"a": 1, "b": 1},
                    {"a": 1, "b": 1},
                    {"a": 1, "b": 1},
                    {"a": 2, "b": 1, "c": 1},
                ],
            }
        ],
    ),
    case(
        "mergeObjects",
        numbered(MERGEOBJECTS_INPUT),
        windowed({"$mergeObjects": "$o"}, [-1, 0]),
        Fails(5461500),
    ),
    case(
        "mergeObjects",
        numbered(MERGEOBJECTS_INPUT),
        windowed({"$mergeObjects": "$o"}, [0, "unbounded"]),
        Fails(5461500),
    ),
    case(
        "mergeObjects",
        numbered(MERGEOBJECTS_INPUT),
        windowed({"$mergeObjects": "$o"}, [5, 6]),
        Fails(5461500),
    ),
    case("mergeObjects", numbered([{"o": 1}]), windowed({"$mergeObjects": "$o"}), Fails(40400)),
    case(
        "mergeObjects",
        numbered([{"o": {}}]),
        windowed({"$mergeObjects": ["$o", "$o"]}),
        Fails(40400),
    ),
    case(
        "mergeObjects",
        numbered([{"o": {}}]),
        [
            {
                "$setWindowFields": {
                    "sortBy": {"_id": 1},
                    "output": {"r": {"$mergeObjects": "$o", "window": {"range": [-1, 0]}}},
                }
            }
        ],
        Fails(5461500),
    ),
    case(
        "meta",
        numbered([{"a": 3, "b": "x"}, {"a": [5, 1]}, {"a": []}, {}]),
        [{"$sort": {"a": 1}}, {"$project": {"r": {"$meta": "sortKey"}}}],
        [
            {"_id": 2, "r": [UNDEFINED]},
            {"_id": 3, "r": [None]},
            {"_id": 1, "r": [1]},
            {"_id": 0, "r": [3]},
        ],
    ),
    case(
        "meta",
        numbered([{"a": 3, "b": "x"}, {"a": [5, 1]}, {"a": []}, {}]),
        [{"$sort": {"a": -1, "b": 1}}, {"$project": {"r": {"$meta": "sortKey"}}}],
        [
            {"_id": 1, "r": [5, None]},
            {"_id": 0, "r": [3, "x"]},
            {"_id": 3, "r": [None, None]},
            {"_id": 2, "r": [UNDEFINED, None]},
        ],
    ),
    case(
        "meta",
        numbered([{"a": 3, "b": "x"}, {"a": [5, 1]}, {"a": []}, {}]),
        [{"$sort": {"a": 1}}, {"$limit": 2}, {"$project": {"r": {"$meta": "sortKey"}}}],
        [{"_id": 2, "r": [UNDEFINED]}, {"_id": 3, "r": [None]}],
    ),
    case(
        "meta",
        numbered([{"a": 3, "b": "x"}, {"a": [5, 1]}, {"a": []}, {}]),
        [{"$sort": {"a": 1}}, {"$group": {"_id": 0}}, {"$project": {"r": {"$meta": "sortKey"}}}],
        [{"_id": 0}],
    ),
    case(
        "meta",
        numbered([{"a": 3, "b": "x"}, {"a": [5, 1]}, {"a": []}, {}]),
        [{"$sort": {"a": 1}}, {"$unwind": "$a"}, {"$project": {"r": {"$meta": "sortKey"}}}],
        [{"_id": 1, "r": [1]}, {"_id": 1, "r": [1]}, {"_id": 0, "r": [3]}],
    ),
    case(
        "meta",
        numbered([{"a": 3, "b": "x"}, {"a": [5, 1]}, {"a": []}, {}]),
        [{"$sort": {"a": 1}}, {"$group": {"_id": 0, "r": {"$push": {"$meta": "sortKey"}}}}],
        [{"_id": 0, "r": [[UNDEFINED], [None], [1], [3]]}],
    ),
    case(
        "meta",
        numbered([{"a": 3, "b": "x"}, {"a": [5, 1]}, {"a": []}, {}]),
        [
            {"$sort": {"a": 1}},
            {"$replaceWith": {"z": 1}},
            {"$project": {"r": {"$meta": "sortKey"}}},
        ],
        [{"r": [UNDEFINED]}, {"r": [None]}, {"r": [1]}, {"r": [3]}],
    ),
    case(
        "meta",
        numbered([{"a": 3, "b": "x"}, {"a": [5, 1]}, {"a": []}, {}]),
        [{"$sort": {"a": 1}}, {"$facet": {"f": [{"$project": {"r": {"$meta": "sortKey"}}}]}}],
        [
            {
                "f": [
                    {"_id": 2, "r": [UNDEFINED]},
                    {"_id": 3, "r": [None]},
                    {"_id": 1, "r": [1]},
                    {"_id": 0, "r": [3]},
                ]
            }
        ],
    ),
    case(
        "meta",
        numbered([{"a": 3, "b": "x"}, {"a": [5, 1]}, {"a": []}, {}]),
        [{"$sort": {"a": 1}}, {"$match": {"$expr": {"$eq": [{"$meta": "sortKey"}, [3]]}}}],
        [],
    ),
    case(
        "meta",
        numbered([{"a": 3, "b": "x"}, {"a": [5, 1]}, {"a": []}, {}]),
        [
            {"$setWindowFields": {"sortBy": {"a": 1}, "output": {"n": {"$count": {}}}}},
            {"$project": {"r": {"$meta": "sortKey"}}},
        ],
        [
            {"_id": 2, "r": [UNDEFINED]},
            {"_id": 3, "r": [None]},
            {"_id": 1, "r": [1]},
            {"_id": 0, "r": [3]},
        ],
    ),
    case(
        "meta",
        numbered([{"a": 3, "b": "x"}, {"a": [5, 1]}, {"a": []}, {}]),
        [{"$project": {"r": {"$meta": "randVal"}}}],
        [{"_id": 0}, {"_id": 1}, {"_id": 2}, {"_id": 3}],
    ),
    case(
        "percentile",
        numbered([{"x": NAN}, {"x": 1}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "r": {
                        "$percentile": {"input": "$x", "p": [0, 0.5, 0.9], "method": "approximate"}
                    },
                }
            }
        ],
        [{"_id": 0, "r": [1.0, 1.0, 1.0]}],
    ),
    case(
        "percentile",
        numbered([{"x": NAN}, {"x": 1}]),
        windowed(
            {"$percentile": {"input": "$x", "p": [0, 0.5, 0.9], "method": "approximate"}},
            ["unbounded", 0],
        ),
        [{"_id": 0, "r": [[None, None, None], [1.0, 1.0, 1.0]]}],
    ),
    case(
        "percentile",
        numbered([{"x": NAN}]),
        windowed(
            {"$percentile": {"input": "$x", "p": [0, 0.5, 0.9], "method": "approximate"}}, [0, 1]
        ),
        [{"_id": 0, "r": [[NAN, NAN, NAN]]}],
    ),
    case(
        "percentile",
        numbered([{"x": Decimal128("NaN")}, {"x": 1}, {"x": 2}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "r": {
                        "$percentile": {"input": "$x", "p": [0, 0.5, 0.9], "method": "approximate"}
                    },
                }
            }
        ],
        [{"_id": 0, "r": [1.0, 1.0, 2.0]}],
    ),
    case(
        "percentile",
        numbered([{"x": Decimal128("NaN")}, {"x": 1}, {"x": 2}]),
        windowed(
            {"$percentile": {"input": "$x", "p": [0, 0.5, 0.9], "method": "approximate"}},
            ["unbounded", 0],
        ),
        [{"_id": 0, "r": [[None, None, None], [1.0, 1.0, 1.0], [1.0, 1.0, 2.0]]}],
    ),
    case(
        "percentile",
        numbered([{"x": INF}, {"x": -INF}, {"x": 1}]),
        windowed(
            {"$percentile": {"input": "$x", "p": [0, 0.5, 0.9], "method": "approximate"}}, [0, 1]
        ),
        [{"_id": 0, "r": [[-INF, -INF, INF], [-INF, -INF, 1.0], [1.0, 1.0, 1.0]]}],
    ),
    case(
        "percentile",
        numbered([{"x": INF}, {"x": INF}, {"x": 1}]),
        windowed(
            {"$percentile": {"input": "$x", "p": [0, 0.5, 0.9], "method": "approximate"}}, [0, 1]
        ),
        [{"_id": 0, "r": [[INF, INF, INF], [1.0, 1.0, INF], [1.0, 1.0, 1.0]]}],
    ),
    case(
        "percentile",
        numbered([{"x": NAN}, {"x": NAN}, {"x": 3}, {"x": 1}, {"x": 2}]),
        windowed(
            {"$percentile": {"input": "$x", "p": [0, 0.5, 0.9], "method": "approximate"}}, [0, 1]
        ),
        [
            {
                "_id": 0,
                "r": [
                    [NAN, NAN, NAN],
                    [NAN, NAN, 3.0],
                    [1.0, 1.0, 3.0],
                    [1.0, 1.0, 2.0],
                    [2.0, 2.0, 2.0],
                ],
            }
        ],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$group": {"_id": "$a", "i": {"$min": "$_id"}, "j": {"$first": "$a"}}},
            {"$sort": {"_id": 1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [7, 3, 5, 4, 2, 0, 1, 6]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$project": {"i": "$_id", "_id": "$a", "j": "$a"}},
            {"$sort": {"_id": 1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [7, 3, 5, 4, 2, 0, 1, 6]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$group": {"_id": "$a", "i": {"$min": "$_id"}, "j": {"$first": "$a"}}},
            {"$sort": {"_id": -1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [6, 1, 0, 2, 4, 5, 3, 7]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$project": {"i": "$_id", "_id": "$a", "j": "$a"}},
            {"$sort": {"_id": -1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [6, 1, 0, 2, 4, 5, 3, 7]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$group": {"_id": "$a", "i": {"$min": "$_id"}, "j": {"$first": "$a"}}},
            {"$sort": {"_id": 1, "k": 1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [2, 7, 3, 1, 0, 6, 5, 4]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$project": {"i": "$_id", "_id": "$a", "j": "$a"}},
            {"$sort": {"_id": 1, "k": 1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [2, 7, 3, 1, 0, 6, 5, 4]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$group": {"_id": "$a", "i": {"$min": "$_id"}, "j": {"$first": "$a"}}},
            {"$sort": {"k": 1, "_id": 1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [2, 7, 3, 1, 0, 6, 5, 4]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$project": {"i": "$_id", "_id": "$a", "j": "$a"}},
            {"$sort": {"k": 1, "_id": 1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [2, 7, 3, 1, 0, 6, 5, 4]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$group": {"_id": "$a", "i": {"$min": "$_id"}, "j": {"$first": "$a"}}},
            {"$sort": {"_id.x": 1, "i": 1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [0, 1, 2, 3, 7, 4, 5, 6]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$project": {"i": "$_id", "_id": "$a", "j": "$a"}},
            {"$sort": {"_id.x": 1, "i": 1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [0, 1, 2, 3, 7, 4, 5, 6]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$group": {"_id": "$a", "i": {"$min": "$_id"}, "j": {"$first": "$a"}}},
            {"$sort": {"j": 1, "i": 1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [2, 7, 3, 1, 0, 6, 5, 4]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$project": {"i": "$_id", "_id": "$a", "j": "$a"}},
            {"$sort": {"j": 1, "i": 1}},
            {"$group": {"_id": 0, "r": {"$push": "$i"}}},
        ],
        [{"_id": 0, "r": [2, 7, 3, 1, 0, 6, 5, 4]}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$project": {"i": "$_id", "_id": "$a"}},
            {"$sort": {"_id": 1}},
            {"$limit": 3},
            {"$project": {"_id": 0}},
        ],
        [{"i": 7}, {"i": 3}, {"i": 5}],
    ),
    case(
        "sort",
        numbered(SORT_INPUT),
        [
            {"$project": {"i": "$_id", "_id": "$a"}},
            {"$setWindowFields": {"sortBy": {"_id": 1}, "output": {"r": {"$rank": {}}}}},
            {"$project": {"_id": 0}},
        ],
        [
            {"i": 7, "r": 1},
            {"i": 3, "r": 2},
            {"i": 5, "r": 3},
            {"i": 4, "r": 4},
            {"i": 2, "r": 5},
            {"i": 0, "r": 6},
            {"i": 1, "r": 7},
            {"i": 6, "r": 8},
        ],
    ),
    case(
        "stdDev",
        numbered([{"x": 1}, {"x": 2}, {"x": Decimal128("10")}]),
        windowed({"$stdDevSamp": "$x"}, [0, 1]),
        [{"_id": 0, "r": [0.7071067811865476, 5.65685424949238, None]}],
    ),
    case(
        "stdDev",
        numbered([{"x": 1}, {"x": 2}, {"x": Decimal128("10")}]),
        windowed({"$stdDevPop": "$x"}, ["unbounded", 0]),
        [{"_id": 0, "r": [0.0, 0.5, 4.0276819911981905]}],
    ),
    case(
        "stdDev",
        numbered([{"x": Decimal128("1")}, {"x": 2}, {"x": 3}, {"x": 4}]),
        windowed({"$stdDevPop": "$x"}, [0, "unbounded"]),
        [{"_id": 0, "r": [1.118033988749895, 0.816496580927726, 0.5, 0]}],
    ),
    case(
        "stdDev",
        numbered([{"x": 1.5}, {"x": Decimal128("2.5")}, {"x": 3}, {"x": 4.25}, {"x": 5}]),
        windowed({"$stdDevPop": "$x"}, [0, 1]),
        [{"_id": 0, "r": [0.5, 0.25, 0.625, 0.375, 0]}],
    ),
    case(
        "stdDev",
        numbered([{"x": 1}, {"x": Decimal128("NaN")}, {"x": 2}, {"x": 3}, {"x": 4}]),
        windowed({"$stdDevSamp": "$x"}, ["unbounded", 0]),
        [{"_id": 0, "r": [None, NAN, NAN, NAN, NAN]}],
    ),
    case(
        "stdDev",
        numbered(COVARIANCE_INPUT),
        windowed({"$stdDevSamp": "$x"}, [0, 1]),
        [{"_id": 0, "r": [0.0, 0.0, None]}],
    ),
    case(
        "stdDev",
        numbered(COVARIANCE_INPUT),
        windowed({"$stdDevSamp": "$x"}, [0, "unbounded"]),
        [{"_id": 0, "r": [0.0, 0.0, None]}],
    ),
    case(
        "stdDev",
        numbered(COVARIANCE_INPUT),
        windowed({"$stdDevSamp": "$x"}, ["unbounded", 0]),
        [{"_id": 0, "r": [None, 0.0, 0.0]}],
    ),
    case(
        "stdDev",
        numbered(COVARIANCE_INPUT),
        windowed({"$stdDevPop": "$x"}, [0, 1]),
        [{"_id": 0, "r": [0.0, 0.0, 0]}],
    ),
    case(
        "stdDev",
        numbered(COVARIANCE_INPUT),
        windowed({"$stdDevPop": "$x"}, [0, "unbounded"]),
        [{"_id": 0, "r": [0.0, 0.0, 0]}],
    ),
    case(
        "stdDev",
        numbered(COVARIANCE_INPUT),
        windowed({"$stdDevPop": "$x"}, ["unbounded", 0]),
        [{"_id": 0, "r": [0.0, 0.0, 0.0]}],
    ),
    case(
        "stdDev",
        numbered([{"x": 1}, {"x": 1}, {"x": 1}]),
        windowed({"$stdDevSamp": "$x"}, [0, 1]),
        [{"_id": 0, "r": [0.0, 0.0, None]}],
    ),
    case(
        "stdDev",
        numbered([{"x": 1}, {"x": 1}, {"x": 1}]),
        windowed({"$stdDevPop": "$x"}, ["unbounded", 0]),
        [{"_id": 0, "r": [0.0, 0.0, 0.0]}],
    ),
    case(
        "stdDev",
        numbered([{"x": 0.1}, {"x": 0.1}, {"x": 0.1}, {"x": 0.1}]),
        windowed({"$stdDevPop": "$x"}, [0, "unbounded"]),
        [{"_id": 0, "r": [0.0, 0.0, 0.0, 0]}],
    ),
    case(
        "stdDev",
        numbered([{"x": Int64(5)}, {"x": Int64(5)}, {"x": 7}]),
        windowed({"$stdDevPop": "$x"}, [0, 1]),
        [{"_id": 0, "r": [0.0, 1.0, 0]}],
    ),
    case(
        "top",
        numbered(SORT_INPUT),
        [
            {"$project": {"i": "$_id", "_id": "$a"}},
            {"$group": {"_id": 0, "r": {"$topN": {"n": 9, "output": "$i", "sortBy": {"_id": 1}}}}},
        ],
        [{"_id": 0, "r": [2, 7, 3, 1, 0, 6, 5, 4]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            *windowed({"$topN": {"n": 9, "output": "$_id", "sortBy": {"a.q": 1, "_id": -1}}}),
            {"$project": {"r": {"$first": "$r"}}},
        ],
        [{"_id": 0, "r": [7, 5, 0, 6, 1, 4, 2, 3]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            *windowed(
                {"$topN": {"n": 9, "output": "$_id", "sortBy": {"a.q": 1, "_id": -1}}}, [-9, 9]
            ),
            {"$project": {"r": {"$first": "$r"}}},
        ],
        [{"_id": 0, "r": [7, 5, 0, 6, 1, 4, 2, 3]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            {
                "$group": {
                    "_id": 0,
                    "r": {"$topN": {"n": 9, "output": "$_id", "sortBy": {"a.q": 1, "_id": -1}}},
                }
            }
        ],
        [{"_id": 0, "r": [7, 6, 5, 1, 0, 4, 2, 3]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            {
                "$group": {
                    "_id": 0,
                    "r": {"$topN": {"n": 9, "output": "$_id", "sortBy": {"a.q": 1, "_id": -1}}},
                    "m": {"$median": {"input": 1, "method": "approximate"}},
                }
            }
        ],
        [{"_id": 0, "r": [7, 5, 0, 6, 1, 4, 2, 3], "m": 1.0}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            *windowed({"$topN": {"n": 9, "output": "$_id", "sortBy": {"a.q": -1, "_id": 1}}}),
            {"$project": {"r": {"$first": "$r"}}},
        ],
        [{"_id": 0, "r": [2, 4, 3, 1, 6, 0, 5, 7]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            *windowed(
                {"$topN": {"n": 9, "output": "$_id", "sortBy": {"a.q": -1, "_id": 1}}}, [-9, 9]
            ),
            {"$project": {"r": {"$first": "$r"}}},
        ],
        [{"_id": 0, "r": [2, 4, 3, 1, 6, 0, 5, 7]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            {
                "$group": {
                    "_id": 0,
                    "r": {"$topN": {"n": 9, "output": "$_id", "sortBy": {"a.q": -1, "_id": 1}}},
                }
            }
        ],
        [{"_id": 0, "r": [2, 4, 3, 0, 1, 5, 6, 7]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            {
                "$group": {
                    "_id": 0,
                    "r": {"$topN": {"n": 9, "output": "$_id", "sortBy": {"a.q": -1, "_id": 1}}},
                    "m": {"$median": {"input": 1, "method": "approximate"}},
                }
            }
        ],
        [{"_id": 0, "r": [2, 4, 3, 1, 6, 0, 5, 7], "m": 1.0}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            *windowed({"$topN": {"n": 9, "output": "$_id", "sortBy": {"a": 1, "_id": 1}}}),
            {"$project": {"r": {"$first": "$r"}}},
        ],
        [{"_id": 0, "r": [0, 1, 5, 6, 2, 3, 7, 4]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            *windowed({"$topN": {"n": 9, "output": "$_id", "sortBy": {"a": 1, "_id": 1}}}, [-9, 9]),
            {"$project": {"r": {"$first": "$r"}}},
        ],
        [{"_id": 0, "r": [0, 1, 5, 6, 2, 3, 7, 4]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            {
                "$group": {
                    "_id": 0,
                    "r": {"$topN": {"n": 9, "output": "$_id", "sortBy": {"a": 1, "_id": 1}}},
                }
            }
        ],
        [{"_id": 0, "r": [0, 1, 5, 6, 2, 3, 7, 4]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            {
                "$group": {
                    "_id": 0,
                    "r": {"$topN": {"n": 9, "output": "$_id", "sortBy": {"a": 1, "_id": 1}}},
                    "m": {"$median": {"input": 1, "method": "approximate"}},
                }
            }
        ],
        [{"_id": 0, "r": [0, 1, 5, 6, 2, 3, 7, 4], "m": 1.0}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            *windowed({"$topN": {"n": 9, "output": "$_id", "sortBy": {"a.0": 1, "_id": 1}}}),
            {"$project": {"r": {"$first": "$r"}}},
        ],
        [{"_id": 0, "r": [0, 2, 5, 1, 3, 4, 6, 7]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            *windowed(
                {"$topN": {"n": 9, "output": "$_id", "sortBy": {"a.0": 1, "_id": 1}}}, [-9, 9]
            ),
            {"$project": {"r": {"$first": "$r"}}},
        ],
        [{"_id": 0, "r": [0, 2, 5, 1, 3, 4, 6, 7]}],
    ),
    case(
        "top",
        numbered(TOP_INPUT),
        [
            {
                "$group": {
                    "_id": 0,
                    "r": {"$topN": {"n": 9, "output": "$_id", "sortBy": {"a.0": 1, "_id": 1}}},
                    "m": {"$median": {"input": 1, "method": "approximate"}},
                }
            }
        ],
        [{"_id": 0, "r": [0, 2, 5, 1, 3, 4, 6, 7], "m": 1.0}],
    ),
    case(
        "top",
        numbered([{"a": [1, 2], "b": [1, 2]}]),
        windowed({"$top": {"output": 1, "sortBy": {"a": 1, "b": 1}}}),
        Fails(2),
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "a": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "n": {"$sum": 1},
                    "b": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                }
            }
        ],
        [{"_id": 0, "n": 1, "a": 0, "b": 0}],
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "a": {"$bottom": {"output": "$_id", "sortBy": {"x": 1}}},
                    "b": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "n": {"$sum": 1},
                    "c": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "d": {"$bottom": {"output": "$_id", "sortBy": {"x": 1}}},
                    "e": {"$top": {"output": "$_id", "sortBy": {"y": 1}}},
                }
            }
        ],
        [{"_id": 0, "n": 1, "e": 0, "a": 0, "d": 0, "b": 0, "c": 0}],
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "a": {"$topN": {"output": "$_id", "sortBy": {"x": 1}, "n": 2}},
                    "b": {"$topN": {"output": "$_id", "sortBy": {"x": 1}, "n": 2}},
                    "c": {"$topN": {"output": "$_id", "sortBy": {"x": 1}, "n": 3}},
                    "n": {"$sum": 1},
                }
            }
        ],
        [{"_id": 0, "n": 1, "c": [0], "a": [0], "b": [0]}],
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "a": {"$top": {"output": "$_id", "sortBy": {"y": 1}}},
                    "b": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "c": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "d": {"$top": {"output": "$_id", "sortBy": {"y": 1}}},
                    "n": {"$sum": 1},
                }
            }
        ],
        [{"_id": 0, "n": 1, "a": 0, "d": 0, "b": 0, "c": 0}],
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "b": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "a": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "n": {"$sum": 1},
                }
            }
        ],
        [{"_id": 0, "n": 1, "b": 0, "a": 0}],
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "a": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "n": {"$sum": 1},
                }
            }
        ],
        [{"_id": 0, "a": 0, "n": 1}],
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "a": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "b": {"$top": {"output": "$_id", "sortBy": {"y": 1}}},
                    "n": {"$sum": 1},
                }
            }
        ],
        [{"_id": 0, "a": 0, "b": 0, "n": 1}],
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "e": {"$top": {"output": "$_id", "sortBy": {"y": 1}}},
                    "a": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "b": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "n": {"$sum": 1},
                }
            }
        ],
        [{"_id": 0, "n": 1, "e": 0, "a": 0, "b": 0}],
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "a": {"$topN": {"output": "$_id", "sortBy": {"x": 1}, "n": 2}},
                    "b": {"$topN": {"output": "$_id", "sortBy": {"x": 1}, "n": 3}},
                    "n": {"$sum": 1},
                }
            }
        ],
        [{"_id": 0, "a": [0], "b": [0], "n": 1}],
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "e": {"$bottom": {"output": "$_id", "sortBy": {"x": 1}}},
                    "a": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "b": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "n": {"$sum": 1},
                }
            }
        ],
        [{"_id": 0, "n": 1, "e": 0, "a": 0, "b": 0}],
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "a": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "b": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "e": {"$top": {"output": "$_id", "sortBy": {"y": 1}}},
                    "n": {"$sum": 1},
                }
            }
        ],
        [{"_id": 0, "n": 1, "e": 0, "a": 0, "b": 0}],
    ),
    case(
        "top",
        numbered([{}]),
        [
            {
                "$group": {
                    "_id": 0,
                    "a": {"$topN": {"output": "$_id", "sortBy": {"x": 1}, "n": 1}},
                    "b": {"$top": {"output": "$_id", "sortBy": {"x": 1}}},
                    "n": {"$sum": 1},
                }
            }
        ],
        [{"_id": 0, "a": [0], "b": 0, "n": 1}],
    ),
    case(
        "top",
        numbered([{"a": [{"x": 1, "y": 2}, {"x": 2, "y": 1}]}]),
        windowed({"$top": {"output": 1, "sortBy": {"a.x": 1, "a.y": 1}}}),
        Fails(2),
    ),
    case(
        "top",
        numbered([{"a": [3, 1]}, {"a": [2]}]),
        [
            {"$project": {"_id": "$a"}},
            {"$group": {"_id": 0, "r": {"$top": {"output": "$_id", "sortBy": {"_id": 1}}}}},
        ],
        [{"_id": 0, "r": [3, 1]}],
    ),
    case(
        "top",
        numbered([{"a": [3, 1]}, {"a": [2]}]),
        [
            {"$replaceWith": {"_id": "$a"}},
            {"$group": {"_id": 0, "r": {"$top": {"output": "$_id", "sortBy": {"_id": 1}}}}},
        ],
        [{"_id": 0, "r": [3, 1]}],
    ),
]


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("batch", [1, 7])
@pytest.mark.parametrize("one", params(CASES))
def test_result_matches_mongodb(one: Case, batch: int) -> None:
    if isinstance(one.expected, Fails):
        with pytest.raises(MongoError) as caught:
            run_case(one, batch=batch)
        assert caught.value.code == one.expected.code, caught.value
    else:
        found = run_case(one, batch=batch, indexed=batch == 1)
        assert encoded(found) == encoded(one.expected), found
