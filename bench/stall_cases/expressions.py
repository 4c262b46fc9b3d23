"""Cases for expression operators, accumulators and window functions."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from bson import Binary

from stall_cases.model import (
    ARRAY,
    ELEMENTS_MAX,
    NESTED,
    ROWS,
    START,
    TEXT,
    WIDE,
    Case,
    Data,
    Document,
    aggregate,
    fields,
    numbers,
    operand,
)


def _same(names: str, argument: Any) -> Document:
    return {f"${name}": argument for name in names.split()}


_PER_DOCUMENT = {
    **_same(
        "abs acos asin asinh atan atanh ceil cos cosh degreesToRadians exp floor isNumber ln log10 "
        "not radiansToDegrees round sigmoid sin sinh sqrt tan tanh toBool toDecimal toDouble toInt "
        "toLong trunc type isArray expr",
        "$x",
    ),
    **_same("atan2 divide log mod pow subtract", ["$x", 2]),
    **_same("bitAnd bitOr bitXor", ["$n", 5]),
    **_same("acosh", {"$add": ["$x", 1]}),
    **_same("bitNot", "$n"),
    **_same(
        "dayOfMonth dayOfWeek dayOfYear hour isoDayOfWeek isoWeek isoWeekYear millisecond minute "
        "month second toDate week year",
        "$d",
    ),
    **_same("dateAdd dateSubtract", {"startDate": "$d", "unit": "month", "amount": 1}),
    **_same("createObjectId createUUID currentDate rand", {}),
    **_same("tsIncrement tsSecond", "$ts"),
    "$cond": ["$g", 1, 2],
    "$dateDiff": {"startDate": START, "endDate": "$d", "unit": "day"},
    "$dateFromParts": {"year": 2025, "minute": "$g"},
    "$dateFromString": {"dateString": {"$toString": "$d"}},
    "$dateToParts": {"date": "$d"},
    "$dateToString": {"date": "$d"},
    "$dateTrunc": {"date": "$d", "unit": "week"},
    "$subtype": {"$ifNull": ["$none", Binary(b"x", 128)]},
    "$toObjectId": {"$ifNull": ["$none", "0" * 24]},
    "$toUUID": {"$ifNull": ["$none", "00000000-0000-4000-8000-000000000000"]},
}
_ON_ARRAY = {
    **_same(
        "avg first last max min reverseArray size stdDevPop "
        "stdDevSamp sum toHashedIndexKey toString",
        "$a",
    ),
    **_same("allElementsTrue anyElementTrue", ["$a"]),
    **_same("cmp eq gt gte lt lte ne", ["$a", {"$slice": ["$a", ELEMENTS_MAX]}]),
    **_same(
        "concatArrays setDifference setEquals setIntersection setIsSubset setUnion "
        "similarityCosine similarityDotProduct similarityEuclidean",
        ["$a", "$a"],
    ),
    **_same("firstN lastN maxN minN", {"input": "$a", "n": 1000}),
    **_same("top bottom", {"input": "$a", "sortBy": 1}),
    **_same("topN bottomN", {"input": "$a", "sortBy": 1, "n": 1000}),
    "$arrayElemAt": ["$a", -1],
    "$convert": {"input": "$a", "to": "string"},
    "$filter": {"input": "$a", "cond": {"$gt": ["$$this", 5]}},
    "$function": {"body": "function (a) { return a.length }", "args": ["$a"], "lang": "js"},
    "$in": [-1, "$a"],
    "$indexOfArray": ["$a", -1],
    "$map": {"input": "$a", "in": {"$add": ["$$this", 1]}},
    "$median": {"input": "$a", "method": "approximate"},
    "$percentile": {"input": "$a", "p": [0.9], "method": "approximate"},
    "$range": [0, {"$size": "$a"}],
    "$reduce": {"input": "$a", "initialValue": 0, "in": {"$add": ["$$this", "$$value"]}},
    "$slice": ["$a", 1, ELEMENTS_MAX],
    "$sortArray": {"input": "$a", "sortBy": 1},
    "$toArray": {"$toString": "$a"},
    "$zip": {"inputs": ["$a"]},
}
_ON_SUBDOCUMENTS = {
    **_same("serializeEJSON deserializeEJSON", {"input": "$a"}),
    "$mergeObjects": "$a",
    "$setUnion": ["$a"],
    "$sortArray": {"input": "$a", "sortBy": {"name": 1, "n": -1}},
    "$sum": "$a.n",
}
_ON_FIELDS = {
    **_same("bsonSize objectToArray", "$o"),
    "$arrayToObject": {"$objectToArray": "$o"},
    "$getField": {"field": "f1", "input": "$o"},
    "$setField": {"field": "f1", "input": "$o", "value": 2},
    "$toObject": {"$toString": "$o"},
    "$unsetField": {"field": "f1", "input": "$o"},
}
_ON_STRING = {
    **_same("binarySize strLenBytes strLenCP toLower toUpper", "$s"),
    **_same("hash hexHash", {"input": "$s", "algorithm": "sha256"}),
    **_same("indexOfBytes indexOfCP", ["$s", "absent"]),
    **_same("ltrim rtrim trim", {"input": "$s", "chars": "loremipsud "}),
    **_same("regexFind regexMatch", {"input": "$s", "regex": r"\w+\d"}),
    **_same("replaceAll replaceOne", {"input": "$s", "find": "ipsum", "replacement": "x"}),
    **_same("substr substrBytes substrCP", ["$s", 5, 10**8]),
    "$regexFindAll": {"input": "$s", "regex": r"(lorem ipsum dolor s ){10}\Klorem"},
    "$split": ["$s", " s "],
    "$strcasecmp": ["$s", "$s"],
}
_OPERANDS = {
    **_same("add and multiply or", (lambda n: ["$x"] * n, 1_000_000)),
    **_same("const literal", (numbers, ELEMENTS_MAX)),
    "$concat": (lambda n: ["$s"] * n, 1_000_000),
    "$ifNull": (lambda n: ["$z"] * n, 1_000_000),
    "$in": (lambda n: ["$n", numbers(n)], ELEMENTS_MAX),
    "$let": (lambda n: {"vars": fields(n, "$n"), "in": "$$f0"}, 1_000_000),
    "$switch": (lambda n: {"branches": [{"case": "$z", "then": 1}] * n, "default": 0}, 400_000),
}

_ACCUMULATED = {
    **_same("addToSet avg first last max min push stdDevPop stdDevSamp sum", "$n"),
    **_same("concatArrays setUnion", "$a"),
    **_same("firstN lastN maxN minN", {"input": "$n", "n": 100}),
    **_same("top bottom", {"output": "$s", "sortBy": {"n": 1}}),
    **_same("topN bottomN", {"output": "$s", "sortBy": {"n": 1}, "n": 100}),
    "$count": {},
    "$median": {"input": "$n", "method": "approximate"},
    "$mergeObjects": "$o",
    "$percentile": {"input": "$n", "p": [0.9], "method": "approximate"},
}
_ACCUMULATOR = {
    "init": "function () { return 0 }",
    "accumulate": "function (sum, n) { return sum + n }",
    "accumulateArgs": ["$n"],
    "merge": "function (a, b) { return a + b }",
    "lang": "js",
}
_WINDOWED = {
    **{name: argument for name, argument in _ACCUMULATED.items() if name != "$mergeObjects"},
    **_same("covariancePop covarianceSamp", ["$n", "$x"]),
    **_same("derivative integral minMaxScaler", {"input": "$n"}),
}
_WITHOUT_WINDOW = {
    **_same("denseRank documentNumber rank", {}),
    **_same("linearFill locf", "$n"),
    "$expMovingAvg": {"input": "$n", "N": 5},
    "$mergeObjects": "$o",
    "$shift": {"output": "$n", "by": 1},
}


def _evaluate(expression: Document) -> Document:
    return aggregate({"$project": {"r": {"$type": [expression]}}}, {"$group": {"_id": "$r"}})


def _fixed(table: str, name: str, data: Data, command: Document, variant: str = "") -> Case:
    return Case(table, name, data, lambda _: command, variant or data.name)


def cases() -> Iterator[Case]:
    for data, arguments in (
        (ROWS, _PER_DOCUMENT),
        (ARRAY, _ON_ARRAY),
        (NESTED, _ON_SUBDOCUMENTS),
        (WIDE, _ON_FIELDS),
        (TEXT, _ON_STRING),
    ):
        for name, argument in arguments.items():
            yield _fixed("expression", name, data, _evaluate({name: argument}))
    with_key = aggregate({"$sort": {"n": 1}}, {"$set": {"r": {"$meta": "sortKey"}}})
    yield _fixed("expression", "$meta", ROWS, with_key)
    for name, (make, limit) in _OPERANDS.items():
        yield operand(
            "expression", name, lambda n, name=name, make=make: _evaluate({name: make(n)}), limit
        )
    for name, argument in {**_ACCUMULATED, "$accumulator": _ACCUMULATOR}.items():
        group = {"$group": {"_id": None, "r": {name: argument}}}
        yield _fixed("accumulator", name, ROWS, aggregate(group))
    for name in ("$addToSet", "$concatArrays", "$max", "$push", "$setUnion"):
        group = {"$group": {"_id": None, "r": {name: "$a"}}}
        yield _fixed("accumulator", name, ARRAY, aggregate(group))
    for arguments, window in (
        (_WINDOWED, {"window": {"documents": [-20, 0]}}),
        (_WITHOUT_WINDOW, {}),
    ):
        for name, argument in arguments.items():
            output = {"r": {name: argument, **window}}
            stage = {"$setWindowFields": {"sortBy": {"_id": 1}, "output": output}}
            yield _fixed("window", name, ROWS, aggregate(stage))
