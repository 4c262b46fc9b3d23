"""Aggregation expressions, by result type. A few operands have the wrong type on purpose."""

from __future__ import annotations

from bson import Int64

from parity.generators.filters import TYPE_NAMES
from parity.generators.grammar import Constant, Recursive, Repeat, Weighted

INT, NUMBER, STRING = "~intExpression", "~numberExpression", "~stringExpression"
DATE, BOOL, ARRAY = "~dateExpression", "~boolExpression", "~arrayExpression"
OBJECT, ANY = "~objectExpression", "~anyExpression"

UNITS = ("year", "quarter", "month", "week", "day", "hour", "minute", "second", "millisecond")
ZONES = ("UTC", "America/New_York", "Europe/London", "Asia/Kolkata", "+05:30", "-08", "+0245")
FORMATS = ("%Y-%m-%d", "%H:%M:%S.%L", "%G-W%V-%u", "%j %U %w", "%d/%m/%Y %z %Z", "%b %B %%")
DATE_TEXTS = (
    *("2024-02-29", "2021-03-14T02:30:00", "2020-11-01T01:30:00.5Z", "2017-02-08T12:10:40+0530"),
    *("March 3, 2019", "2019-13-01", "12/31/1999", "1969-12-31 23:59:59", "20200101"),
)
WEEKDAYS = ("mon", "Sunday", "FRI")
DATE_PARTS = (
    *("$year", "$month", "$dayOfMonth", "$dayOfWeek", "$dayOfYear", "$hour", "$minute"),
    *("$second", "$millisecond", "$week", "$isoWeek", "$isoWeekYear", "$isoDayOfWeek"),
)
TOTAL_FUNCTIONS = (
    *("$abs", "$ceil", "$floor", "$round", "$trunc", "$atan", "$asinh", "$tanh", "$sigmoid"),
    *("$degreesToRadians", "$radiansToDegrees", "$toDouble", "$toDecimal"),
)
PARTIAL_FUNCTIONS = ("$exp", "$sin", "$cos", "$tan", "$sinh", "$cosh", "$toLong", "$toInt")
POSITIVE = Weighted((8, {"$add": [{"$abs": NUMBER}, 1]}), (1, NUMBER))
FRACTION = Weighted((8, {"$divide": ["$i", 9]}), (1, NUMBER))
DIVISOR = Weighted((8, Constant(2, 3, -4, 0.5, Int64(7))), (1, NUMBER))
PRESENT_ARRAY = Weighted((8, {"$ifNull": [ARRAY, []]}), (1, ARRAY))
PRESENT_STRING = Weighted((8, {"$ifNull": [STRING, ""]}), (1, STRING))
SORT_BY = (1, -1, {"x": 1}, {"x": -1, "y": 1})
REGEX_ARGUMENTS = (
    {"input": STRING, "regex": "~regex"},
    {"input": STRING, "regex": "~pattern", "options?": ("i", "m", "sx")},
)


def each(operators, operands):
    return tuple({operator: operands} for operator in operators)


def in_order(array):
    """Sort the result of a set operator, whose order is unspecified."""
    return {"$sortArray": {"input": array, "sortBy": 1}}


def choices(kind):
    """Return the operators that produce a value of any requested type."""
    branches = [Repeat({"case": BOOL, "then": kind}, 1, 2)]
    return (
        {"$cond": ([BOOL, kind, kind], {"if": ANY, "then": kind, "else": kind})},
        {"$ifNull": [Repeat(kind, 2, 3)]},
        {"$switch": {"branches": branches, "default": kind}},
        {"$let": {"vars": {"t": kind}, "in": ("$$t", {"$ifNull": ["$$t", kind]})}},
    )


def typed(name, leaves, operators):
    leaf = Weighted((60, leaves), (1, (None, "$q")), (1, ("$v", "$w", {"$literal": "~value"})))
    return Recursive(leaf, Weighted((12, operators), (1, choices(name))))


INT_OPERATORS = (
    each(DATE_PARTS, (DATE, [DATE], {"date": DATE, "timezone": ZONES})),
    each(DATE_PARTS, {"date": DATE, "timezone?": ZONES}),
    each(("$bitAnd", "$bitOr", "$bitXor"), [Repeat((INT, "~long"), 0, 3)]),
    {"$bitNot": INT},
    {"$size": PRESENT_ARRAY},
    {"$cmp": [ANY, ANY]},
    {"$strcasecmp": [STRING, STRING]},
    each(("$strLenBytes", "$strLenCP", "$binarySize"), PRESENT_STRING),
    {"$bsonSize": OBJECT},
    {"$indexOfArray": [ARRAY, (INT, ANY), Repeat("~count", 0, 2)]},
    each(("$indexOfBytes", "$indexOfCP"), [STRING, "~string", Repeat("~count", 0, 2)]),
    each(("$add", "$subtract", "$multiply"), [INT, INT]),
    {"$mod": [INT, "~count"]},
)
NUMBER_OPERATORS = (
    INT,
    each(("$add", "$multiply"), [Repeat(NUMBER, 0, 3)]),
    each(("$add", "$subtract", "$multiply"), [NUMBER, NUMBER]),
    each(("$divide", "$mod"), [NUMBER, DIVISOR]),
    each(TOTAL_FUNCTIONS, NUMBER),
    each(TOTAL_FUNCTIONS, NUMBER),
    each(PARTIAL_FUNCTIONS, NUMBER),
    each(("$sqrt", "$ln", "$log10", "$acosh"), POSITIVE),
    each(("$asin", "$acos", "$atanh"), FRACTION),
    ({"$log": [POSITIVE, (2, 10, 0.5)]}, {"$atan2": [NUMBER, NUMBER]}),
    {"$pow": [NUMBER, (2, 3, 0, 0.5, INT)]},
    each(("$round", "$trunc"), [NUMBER, Constant(-2, -1, 0, 1, 2, 5)]),
    each(("$sum", "$avg", "$min", "$max"), (ARRAY, [NUMBER, NUMBER], ["$v", NUMBER])),
    each(("$stdDevPop", "$stdDevSamp"), ("$a", [INT, INT, "~double"])),
    {"$median": {"input": (ARRAY, [INT, INT]), "method": "approximate"}},
    {
        "$dateDiff": {
            "startDate": DATE,
            "endDate": DATE,
            "unit": UNITS,
            "timezone?": ZONES,
            "startOfWeek?": WEEKDAYS,
        }
    },
    (
        each(("$tsSecond", "$tsIncrement"), "~timestamp"),
        {"$toHashedIndexKey": ANY},
        {"$subtype": "~binary"},
        each(
            ("$similarityCosine", "$similarityDotProduct", "$similarityEuclidean"),
            [[{"$ifNull": ["$i", 1]}, "~double"], ["~count", "~int"]],
        ),
    ),
)
STRING_OPERATORS = (
    {"$concat": [Repeat(STRING, 0, 3)]},
    each(("$toLower", "$toUpper"), (STRING, STRING, NUMBER, DATE)),
    each(("$trim", "$ltrim", "$rtrim"), {"input": STRING, "chars?": STRING}),
    each(("$substrCP", "$substrCP", "$substrBytes", "$substr"), [STRING, "~id", "~count"]),
    each(
        ("$replaceOne", "$replaceAll"),
        {"input": STRING, "find": ("a", "b", ",", "é", "~regex"), "replacement": STRING},
    ),
    {"$toString": (NUMBER, DATE, BOOL, ANY)},
    {"$type": ANY},
    {"$dateToString": {"date": DATE, "format": FORMATS, "timezone?": ZONES, "onNull?": STRING}},
    (
        {"$dateToString": {"date": DATE}},
        {"$hexHash": {"input": STRING, "algorithm": ("md5", "sha256", "xxh64")}},
        {"$convert": {"input": INT, "to": "string", "base": (2, 8, 16)}},
        {"$convert": {"input": "~binary", "to": "string", "format": ("hex", "base64", "auto")}},
    ),
)
DATE_OPERATORS = (
    each(
        ("$dateAdd", "$dateSubtract"),
        {"startDate": DATE, "unit": UNITS, "amount": ("$i", "~int"), "timezone?": ZONES},
    ),
    {
        "$dateTrunc": {
            "date": DATE,
            "unit": UNITS,
            "binSize?": "~count",
            "timezone?": ZONES,
            "startOfWeek?": WEEKDAYS,
        }
    },
    {
        "$dateFromParts": (
            {"year": (2024, 1970), "month?": INT, "day?": INT, "hour?": INT, "timezone?": ZONES},
            {"isoWeekYear": 2021, "isoWeek?": INT, "isoDayOfWeek?": INT, "millisecond?": INT},
        )
    },
    {
        "$dateFromString": {
            "dateString": Constant(*DATE_TEXTS),
            "timezone?": ZONES,
            "format?": ("%Y-%m-%d", "%m/%d/%Y"),
            "onError": "~date",
        }
    },
    each(("$add", "$subtract"), [DATE, (INT, "~double", "~long", "~decimal")]),
    {"$toDate": ("~long", "~double", "~objectId", "~timestamp", DATE)},
)
BOOL_OPERATORS = (
    each(("$eq", "$ne", "$gt", "$gte", "$lt", "$lte"), ([ANY, ANY], [NUMBER, NUMBER])),
    each(("$eq", "$ne", "$gt", "$gte", "$lt", "$lte"), ([INT, INT], [STRING, STRING])),
    each(("$and", "$or"), [Repeat((BOOL, "~fieldReference"), 0, 3)]),
    each(("$not", "$isArray", "$isNumber", "$toBool"), [ANY]),
    {"$in": [(INT, ANY), PRESENT_ARRAY]},
    each(("$allElementsTrue", "$anyElementTrue"), [PRESENT_ARRAY]),
    each(("$setEquals", "$setIsSubset"), [PRESENT_ARRAY, PRESENT_ARRAY]),
    {"$regexMatch": REGEX_ARGUMENTS},
)
ARRAY_OPERATORS = (
    [Repeat(ANY, 0, 3)],
    {"$concatArrays": [Repeat(ARRAY, 0, 3)]},
    {"$slice": ([ARRAY, "~int"], [ARRAY, ("~int", -3), "~count"])},
    {"$reverseArray": [ARRAY]},
    {"$range": ["~int", {"$ifNull": ["$i", 3]}, Repeat((1, 2, -1), 0, 1)]},
    {"$map": {"input": ARRAY, "in": ("$$this.x", ["$$this", ANY], {"$type": "$$this"}, "$$IDX")}},
    {"$map": {"input": "$a", "as": "e", "arrayIndexAs": "j", "in": {"$add": ["$$e", "$$j", INT]}}},
    {"$filter": {"input": ARRAY, "cond": ({"$gt": ["$$this", INT]}, "$$this"), "limit?": "~count"}},
    {"$zip": {"inputs": [ARRAY, ARRAY], "...": ({}, {"useLongestLength": True})}},
    {"$zip": {"inputs": [ARRAY, ARRAY], "useLongestLength": True, "defaults": [INT, STRING]}},
    in_order(each(("$setUnion", "$setIntersection", "$setDifference"), [ARRAY, ARRAY])),
    {"$sortArray": {"input": ARRAY, "sortBy": SORT_BY}},
    each(("$firstN", "$lastN", "$minN", "$maxN"), {"input": PRESENT_ARRAY, "n": "~count"}),
    each(("$topN", "$bottomN"), {"input": "$a", "n": "~count", "sortBy": "~direction"}),
    {"$split": [STRING, (",", " ", "a", "é", "~regex")]},
    {"$objectToArray": OBJECT},
    {"$regexFindAll": REGEX_ARGUMENTS},
    {"$percentile": {"input": "$a", "p": [0.25, (0.5, 0.9)], "method": "approximate"}},
)
OBJECT_OPERATORS = (
    {"x": ANY, "y?": ANY},
    {"$mergeObjects": ([Repeat(OBJECT, 0, 3)], "$r")},
    {"$arrayToObject": ({"$objectToArray": OBJECT}, [[[("x", "y"), ANY], ["x", INT]]])},
    {"$setField": {"field": ("x", "a.b", "new"), "input": OBJECT, "value": (ANY, "$$REMOVE")}},
    {"$unsetField": {"field": ("x", "y", "none"), "input": OBJECT}},
    {"$dateToParts": {"date": DATE, "timezone?": ZONES, "iso8601?": "~bool"}},
    {"$regexFind": REGEX_ARGUMENTS},
)
OTHER_OPERATORS = (
    {"$arrayElemAt": [ARRAY, ("~int", -2)]},
    each(("$first", "$last"), [ARRAY]),
    each(("$min", "$max"), [ANY, ANY]),
    {"$getField": (("i", "v"), {"field": ("x", "y", "z"), "input": OBJECT})},
    {
        "$reduce": {
            "input": ARRAY,
            "initialValue": ANY,
            "in": (["$$value", "$$this"], {"$max": ["$$value", "$$this"]}),
        }
    },
    {"$convert": {"input": ANY, "to": TYPE_NAMES[:-3], "onError": "failed", "onNull?": "none"}},
    {"$convert": {"input": ANY, "to": ("int", "long", "double", "decimal"), "onError": "failed"}},
    (
        each(("$top", "$bottom"), {"input": "$a", "sortBy": "~direction"}),
        {"$serializeEJSON": {"input": ANY, "relaxed?": "~bool"}},
        {"$deserializeEJSON": {"input": {"$serializeEJSON": {"input": ANY}}}},
        {"$hash": {"input": STRING, "algorithm": ("md5", "sha256", "xxh64")}},
        {"$toObjectId": ("65e07a70abababababababab", "~objectId")},
        {"$toUUID": "01234567-89ab-4def-8123-456789abcdef"},
        ({"$toArray": '[1, 2.5, "a", null]'}, {"$toObject": '{"x": {"y": [true]}}'}),
        {"$type": each(("$rand", "$createObjectId", "$createUUID", "$currentDate"), {})},
        {"$function": {"body": "function(x) { return [x] }", "args": ["$s"], "lang": "js"}},
        ({"$const": "~value"}, {"$expr": BOOL}),
    ),
)
REFERENCES = ("$k", "$i", "$n", "$s", "$d", "$b", "$a", "$o", "$v", "$w", "$v.x", "$r.x", "$o.z")

RULES = {
    "fieldReference": REFERENCES,
    "intExpression": typed(INT, ("$i", "$k", "$o.x", "~int"), INT_OPERATORS),
    "numberExpression": typed(NUMBER, ("$n", "$n", "$i", "~number"), NUMBER_OPERATORS),
    "stringExpression": typed(STRING, ("$s", "$s", "$o.y", "~string"), STRING_OPERATORS),
    "dateExpression": typed(DATE, ("$d", "$d", "~date"), DATE_OPERATORS),
    "boolExpression": typed(BOOL, ("$b", {"$gt": ["$i", "~int"]}), BOOL_OPERATORS),
    "arrayExpression": typed(
        ARRAY, ("$a", "$a", "$r", "$r.x", "$r.z", "~ints", ["$v", "$n", "$s"]), ARRAY_OPERATORS
    ),
    "objectExpression": typed(OBJECT, ("$o", "$o", {"x": "$v", "q": "$i"}), OBJECT_OPERATORS),
    "anyExpression": Weighted(
        (3, "~fieldReference"),
        (1, {"$literal": "~value"}),
        (12, (INT, NUMBER, NUMBER, STRING, DATE, BOOL, ARRAY, ARRAY, OBJECT)),
        (3, Recursive("~fieldReference", OTHER_OPERATORS)),
    ),
}
