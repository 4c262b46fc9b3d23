"""`$serializeEJSON` and `$deserializeEJSON`, with the results of MongoDB 8.3."""

from __future__ import annotations

import pytest
from bson.binary import Binary
from bson.code import Code
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.max_key import MaxKey
from bson.min_key import MinKey
from bson.objectid import ObjectId
from bson.regex import Regex
from bson.timestamp import Timestamp

from psdb_base.documents.values import UNDEFINED, DBPointer, RawRegex, Symbol
from unit.query.expression_cases import Case, Fails, check, table

INF, NAN = float("inf"), float("nan")

CASES: list[Case] = [
    ("serializeEJSON", {"$serializeEJSON": {"input": 1}}, {}, 1),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 1, "relaxed": False}},
        {},
        {"$numberInt": "1"},
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": Int64(2)}}, {}, Int64(2)),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Int64(2), "relaxed": False}},
        {},
        {"$numberLong": "2"},
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": 1.5}}, {}, 1.5),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 1.5, "relaxed": False}},
        {},
        {"$numberDouble": "1.5"},
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": 2.0}}, {}, 2.0),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 2.0, "relaxed": False}},
        {},
        {"$numberDouble": "2"},
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": -0.0}}, {}, -0.0),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": -0.0, "relaxed": False}},
        {},
        {"$numberDouble": "-0"},
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": 1e21}}, {}, 1e21),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 1e21, "relaxed": False}},
        {},
        {"$numberDouble": "1e+21"},
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": 1e-07}}, {}, 1e-07),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 1e-07, "relaxed": False}},
        {},
        {"$numberDouble": "1e-07"},
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": NAN}}, {}, {"$numberDouble": "NaN"}),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": NAN, "relaxed": False}},
        {},
        {"$numberDouble": "NaN"},
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": INF}}, {}, {"$numberDouble": "Infinity"}),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": INF, "relaxed": False}},
        {},
        {"$numberDouble": "Infinity"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Decimal128("1.10")}},
        {},
        {"$numberDecimal": "1.10"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Decimal128("NaN")}},
        {},
        {"$numberDecimal": "NaN"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 'a"\\/\n\x01\x7fé😀'}},
        {},
        'a"\\/\n\x01\x7fé😀',
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": True}}, {}, True),
    ("serializeEJSON", {"$serializeEJSON": {"input": None}}, {}, None),
    ("serializeEJSON", {"$serializeEJSON": {"input": UNDEFINED}}, {}, {"$undefined": True}),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": DatetimeMS(1700000000123)}},
        {},
        {"$date": "2023-11-14T22:13:20.123Z"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": DatetimeMS(1700000000123), "relaxed": False}},
        {},
        {"$date": {"$numberLong": "1700000000123"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": DatetimeMS(0)}},
        {},
        {"$date": "1970-01-01T00:00:00.000Z"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": DatetimeMS(0), "relaxed": False}},
        {},
        {"$date": {"$numberLong": "0"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": DatetimeMS(-1)}},
        {},
        {"$date": {"$numberLong": "-1"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": DatetimeMS(-1), "relaxed": False}},
        {},
        {"$date": {"$numberLong": "-1"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": DatetimeMS(253402300800000)}},
        {},
        {"$date": {"$numberLong": "253402300800000"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": DatetimeMS(253402300800000), "relaxed": False}},
        {},
        {"$date": {"$numberLong": "253402300800000"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": ObjectId("61c7e0f4d09b3e5a7c18f2b6")}},
        {},
        {"$oid": "61c7e0f4d09b3e5a7c18f2b6"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": b"ab"}},
        {},
        {"$binary": {"base64": "YWI=", "subType": "0"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Binary(b"0123456789abcdef", 4)}},
        {},
        {"$uuid": "30313233-3435-3637-3839-616263646566"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Binary(b"a", 128)}},
        {},
        {"$binary": {"base64": "YQ==", "subType": "80"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Regex('a"b', "im")}},
        {},
        {"$regularExpression": {"pattern": 'a"b', "options": "im"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Timestamp(5, 7)}},
        {},
        {"$timestamp": {"t": Int64(5), "i": Int64(7)}},
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": MinKey()}}, {}, {"$minKey": 1}),
    ("serializeEJSON", {"$serializeEJSON": {"input": MaxKey()}}, {}, {"$maxKey": 1}),
    ("serializeEJSON", {"$serializeEJSON": {"input": Code("f()")}}, {}, {"$code": "f()"}),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Code("f()", {"a": 1})}},
        {},
        {"$code": "f()", "$scope": {"a": {"$numberInt": "1"}}},
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": Symbol("s")}}, {}, {"$symbol": "s"}),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": DBPointer("d.c", ObjectId("61c7e0f4d09b3e5a7c18f2b6"))}},
        {},
        {"$dbPointer": {"$ref": "d.c", "$id": "61c7e0f4d09b3e5a7c18f2b6"}},
    ),
    ("serializeEJSON", {"$serializeEJSON": {"input": {"$literal": []}}}, {}, []),
    ("serializeEJSON", {"$serializeEJSON": {"input": {"$literal": []}, "relaxed": False}}, {}, []),
    ("serializeEJSON", {"$serializeEJSON": {"input": {"$literal": {}}}}, {}, {}),
    ("serializeEJSON", {"$serializeEJSON": {"input": {"$literal": {}}, "relaxed": False}}, {}, {}),
    ("serializeEJSON", {"$serializeEJSON": {"input": {"$literal": [1, [2]]}}}, {}, [1, [2]]),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": {"$literal": [1, [2]]}, "relaxed": False}},
        {},
        [{"$numberInt": "1"}, [{"$numberInt": "2"}]],
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": {"$literal": {"a": 1, "b": {"c": []}}}}},
        {},
        {"a": 1, "b": {"c": []}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": {"$literal": {"a": 1, "b": {"c": []}}}, "relaxed": False}},
        {},
        {"a": {"$numberInt": "1"}, "b": {"c": []}},
    ),
    ("serializeEJSON", {"$serializeEJSON": 1}, {}, Fails(9)),
    ("serializeEJSON", {"$serializeEJSON": {}}, {}, Fails(9)),
    ("serializeEJSON", {"$serializeEJSON": {"input": 1, "x": 1}}, {}, Fails(9)),
    ("serializeEJSON", {"$serializeEJSON": {"input": "$no"}}, {}, None),
    ("serializeEJSON", {"$serializeEJSON": {"input": 1, "relaxed": 1}}, {}, Fails(2)),
    ("serializeEJSON", {"$serializeEJSON": {"input": 1, "onError": 2}}, {}, 1),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": {"$divide": ["$$ROOT", 0]}, "onError": 2}},
        {},
        Fails(14),
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": {"$literal": {"$numberInt": "1"}}}},
        {},
        {"$numberInt": "1"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": {"$literal": {"$numberInt": "x"}}, "onError": 2}},
        {},
        {"$numberInt": "x"},
    ),
    ("deserializeEJSON", {"$deserializeEJSON": 1}, {}, Fails(9)),
    ("deserializeEJSON", {"$deserializeEJSON": {}}, {}, Fails(9)),
    ("deserializeEJSON", {"$deserializeEJSON": {"input": 1, "x": 1}}, {}, Fails(9)),
    ("deserializeEJSON", {"$deserializeEJSON": {"input": "$no"}}, {}, None),
    ("deserializeEJSON", {"$deserializeEJSON": {"input": 1, "onError": 2}}, {}, 1),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$divide": ["$$ROOT", 0]}, "onError": 2}},
        {},
        Fails(14),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberInt": "1"}}}},
        {},
        1,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberInt": "x"}}, "onError": 2}},
        {},
        2,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberInt": 1}}}},
        {},
        Fails(241, "$numberInt value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberInt": "x"}}}},
        {},
        Fails(241, "$numberInt value must be a string specifying an integer"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberInt": "+1"}}}},
        {},
        1,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberInt": "0x10"}}}},
        {},
        16,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberInt": "010"}}}},
        {},
        8,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberLong": "1"}}}},
        {},
        Int64(1),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberLong": 1}}}},
        {},
        Fails(241, "$numberLong value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberLong": "x"}}}},
        {},
        Fails(241, "$numberLong value must be a string specifying an integer"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberLong": "0x10"}}}},
        {},
        Int64(16),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberDouble": "1"}}}},
        {},
        1.0,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberDouble": "-0.0"}}}},
        {},
        -0.0,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberDouble": "NaN"}}}},
        {},
        NAN,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberDouble": "nan"}}}},
        {},
        Fails(241),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberDouble": "-Infinity"}}}},
        {},
        -INF,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberDouble": 1.5}}}},
        {},
        Fails(241, "$numberDouble value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberDouble": "0x10"}}}},
        {},
        16.0,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberDouble": "1e-320"}}}},
        {},
        1e-320,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberDecimal": "1.10"}}}},
        {},
        Decimal128("1.10"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberDecimal": "x"}}}},
        {},
        Fails(241),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberDecimal": 1}}}},
        {},
        Fails(241, "$numberDecimal value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$numberDecimal": "1.00000000000000000000000000000000009"}}
            }
        },
        {},
        Decimal128("1.000000000000000000000000000000000"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$oid": "61c7e0f4d09b3e5a7c18f2b6"}}}},
        {},
        ObjectId("61c7e0f4d09b3e5a7c18f2b6"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$oid": "61C7E0F4D09B3E5A7C18F2B6"}}}},
        {},
        ObjectId("61c7e0f4d09b3e5a7c18f2b6"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$oid": "x"}}}},
        {},
        Fails(241, "$oid must be a 24 character hexadecimal string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$oid": 1}}}},
        {},
        Fails(241, "$oid value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$oid": "gggggggggggggggggggggggg"}}}},
        {},
        Fails(241, "$oid value must be a valid objectId"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$symbol": "a"}}}},
        {},
        Symbol("a"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$symbol": 1}}}},
        {},
        Fails(241, "$symbol value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$uuid": "30313233-3435-3637-3839-616263646566"}}
            }
        },
        {},
        Binary(b"0123456789abcdef", 4),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$uuid": "30313233343536373839616263646566"}}
            }
        },
        {},
        Fails(241, "$uuid value must be a valid UUID string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$uuid": 1}}}},
        {},
        Fails(241, "$uuid value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$undefined": True}}}},
        {},
        UNDEFINED,
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$undefined": False}}}},
        {},
        Fails(241, "$undefined value must be true"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$undefined": 1}}}},
        {},
        Fails(241, "$undefined value must be of type bool"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$minKey": 1}}}},
        {},
        MinKey(),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$minKey": 0}}}},
        {},
        Fails(241, "$minKey value must be the integer 1"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$minKey": 1.0}}}},
        {},
        Fails(241, "$minKey value must be of type int"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$maxKey": 1}}}},
        {},
        MaxKey(),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$maxKey": 2}}}},
        {},
        Fails(241, "$maxKey value must be the integer 1"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$code": "f"}}}},
        {},
        Code("f"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$code": 1}}}},
        {},
        Fails(241, "$code value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$scope": {}}}}},
        {},
        Fails(241, "$scope must be the first field in the object"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$date": "2020-01-02T03:04:05.678Z"}}}},
        {},
        DatetimeMS(1577934245678),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$date": "2020-01-02T03:04:05Z"}}}},
        {},
        DatetimeMS(1577934245000),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$date": "2020-01-02T03:04Z"}}}},
        {},
        DatetimeMS(1577934240000),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$date": "2020-01-02"}}}},
        {},
        Fails(241, "$date must be a valid ISO-8601 string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$date": "2020-01-02T03:04:05+01:00"}}}},
        {},
        DatetimeMS(1577930645000),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$date": "2020-01-02T03:04:05+0100"}}}},
        {},
        DatetimeMS(1577930645000),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$date": "2020-02-31T03:04:05.6Z"}}}},
        {},
        DatetimeMS(1583118245600),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$date": 5}}}},
        {},
        Fails(241, "$date value must be of type object or string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$date": {"$numberLong": "-5"}}}}},
        {},
        DatetimeMS(-5),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$date": {"$numberLong": 5}}}}},
        {},
        Fails(241, "$date must be a 64-bit signed integer as a string"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$binary": {"base64": "YQ==", "subType": "00"}}}
            }
        },
        {},
        b"a",
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$binary": {"subType": "80", "base64": "YQ=="}}}
            }
        },
        {},
        Binary(b"a", 128),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$binary": {"base64": "YQ==", "subType": "5"}}}
            }
        },
        {},
        Binary(b"a", 5),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$binary": {"base64": "YQ==", "subType": "04"}}}
            }
        },
        {},
        Binary(b"a", 4),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$binary": {"base64": "YQ==", "subType": "20"}}}
            }
        },
        {},
        Binary(b"a", 32),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$binary": {"base64": "YQ==", "subType": "100"}}}
            }
        },
        {},
        Fails(241, "$binary.subType must be a hex representation of a single byte"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$binary": {"base64": "YQ==", "subType": 0}}}
            }
        },
        {},
        Fails(241, "$binary.subType value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$binary": {"base64": "YQ", "subType": "0"}}}
            }
        },
        {},
        Fails(241, "$binary.base64 must be a valid base64 encoded string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$binary": {"base64": 1, "subType": "0"}}}}},
        {},
        Fails(241, "$binary.base64 value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$binary": {"base64": "YQ==", "subType": "0", "x": 1}}}
            }
        },
        {},
        Fails(241),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$binary": "YQ=="}}}},
        {},
        Fails(241, "$binary value must be of type object"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$timestamp": {"t": 1, "i": 2}}}}},
        {},
        Timestamp(1, 2),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$timestamp": {"i": Int64(2), "t": Int64(4294967295)}}}
            }
        },
        {},
        Timestamp(4294967295, 2),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$timestamp": {"t": -1, "i": 2}}}}},
        {},
        Timestamp(4294967295, 2),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$timestamp": {"t": Int64(4294967296), "i": 2}}}
            }
        },
        {},
        Timestamp(0, 2),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$timestamp": {"t": 1.0, "i": 2}}}}},
        {},
        Fails(241, "$timestamp.t value must be of type int or long"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$timestamp": {"t": 1}}}}},
        {},
        Fails(241, "$timestamp.i value must be of type int or long"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$timestamp": {"t": 1, "i": 2, "x": 1}}}}},
        {},
        Fails(241, "$timestamp object contains additional fields, expected t and i only"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$timestamp": 1}}}},
        {},
        Fails(241, "$timestamp value must be of type object"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$regularExpression": {"pattern": "a", "options": "mi"}}}
            }
        },
        {},
        RawRegex(pattern="a", options="mi"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$regularExpression": {"pattern": "a", "options": "z"}}}
            }
        },
        {},
        RawRegex(pattern="a", options="z"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$regularExpression": {"pattern": "a"}}}}},
        {},
        Fails(241, "$regularExpression.options value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$regularExpression": {"pattern": 1, "options": ""}}}
            }
        },
        {},
        Fails(241, "$regularExpression.pattern value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$regularExpression": {"pattern": "a\x00", "options": ""}}}
            }
        },
        {},
        Fails(9527900),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$regularExpression": "a"}}}},
        {},
        Fails(241, "$regularExpression value must be of type object"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {
                    "$literal": {"$dbPointer": {"$ref": "d.c", "$id": "61c7e0f4d09b3e5a7c18f2b6"}}
                }
            }
        },
        {},
        DBPointer("d.c", ObjectId("61c7e0f4d09b3e5a7c18f2b6")),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {
                    "$literal": {
                        "$dbPointer": {"$ref": "d.c", "$id": {"$oid": "61c7e0f4d09b3e5a7c18f2b6"}}
                    }
                }
            }
        },
        {},
        Fails(241, "$dbPointer.$id value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {
                    "$literal": {"$dbPointer": {"$ref": 1, "$id": "61c7e0f4d09b3e5a7c18f2b6"}}
                }
            }
        },
        {},
        Fails(241, "$dbPointer.$ref value must be of type string"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$dbPointer": 1}}}},
        {},
        Fails(241, "$dbPointer value must be of type object"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$regex": "a"}}}},
        {},
        {"$regex": "a"},
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$other": {"$numberInt": "1"}}}}},
        {},
        {"$other": 1},
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$numberInt": "1", "a": 1}}}},
        {},
        Fails(241, "$numberInt object contains additional fields"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"a": 1, "$numberInt": "1"}}}},
        {},
        Fails(241, "$numberInt must be the first field in the object"),
    ),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$code": "f", "$scope": {"a": {"$numberInt": "1"}}}}
            }
        },
        {},
        Code("f", {"a": 1}),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$scope": {}, "$code": "f"}}}},
        {},
        Code("f", {}),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$code": "f", "$scope": 1}}}},
        {},
        Fails(241, "$scope value must be of type object"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$code": "f", "a": 1}}}},
        {},
        Fails(241, "$code must be the first field in the object"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": {"$code": "f", "$scope": {}, "a": 1}}}},
        {},
        Fails(241, "$code object contains additional fields"),
    ),
    (
        "deserializeEJSON",
        {"$deserializeEJSON": {"input": {"$literal": [{"a": [{"$numberLong": "1"}]}]}}},
        {},
        [{"a": [Int64(1)]}],
    ),
    ("deserializeEJSON", {"$deserializeEJSON": {"input": DatetimeMS(1)}}, {}, Fails(241)),
    ("deserializeEJSON", {"$deserializeEJSON": {"input": Int64(1)}}, {}, Int64(1)),
    ("deserializeEJSON", {"$deserializeEJSON": {"input": NAN}}, {}, NAN),
    (
        "deserializeEJSON",
        {
            "$deserializeEJSON": {
                "input": {"$literal": {"$ref": "c", "$id": {"$oid": "61c7e0f4d09b3e5a7c18f2b6"}}}
            }
        },
        {},
        Fails(241, "$ref must be the first field in the object"),
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Binary(b"ab", 2), "relaxed": True}},
        {},
        {"$binary": {"base64": "AgAAAGFi", "subType": "2"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Binary(b"ab", 4), "relaxed": True}},
        {},
        {"$binary": {"base64": "YWI=", "subType": "4"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Binary(b"ab", 10), "relaxed": True}},
        {},
        {"$binary": {"base64": "YWI=", "subType": "a"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Binary(b"a", 171), "relaxed": True}},
        {},
        {"$binary": {"base64": "YQ==", "subType": "ab"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": DatetimeMS(253402300799999), "relaxed": True}},
        {},
        {"$date": {"$numberLong": "253402300799999"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": DatetimeMS(32535215999000), "relaxed": True}},
        {},
        {"$date": {"$numberLong": "32535215999000"}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Timestamp(4294967295, 2147483648), "relaxed": True}},
        {},
        {"$timestamp": {"t": Int64(4294967295), "i": Int64(2147483648)}},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": -INF, "relaxed": False}},
        {},
        {"$numberDouble": "-Infinity"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": Decimal128("-Infinity"), "relaxed": True}},
        {},
        {"$numberDecimal": "-Infinity"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 123456789.125, "relaxed": False}},
        {},
        {"$numberDouble": "123456789.125"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 1000000000000000.0, "relaxed": False}},
        {},
        {"$numberDouble": "1000000000000000"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 1e16, "relaxed": False}},
        {},
        {"$numberDouble": "1e+16"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 1e17, "relaxed": False}},
        {},
        {"$numberDouble": "1e+17"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 0.0001, "relaxed": False}},
        {},
        {"$numberDouble": "0.0001"},
    ),
    (
        "serializeEJSON",
        {"$serializeEJSON": {"input": 1e-05, "relaxed": False}},
        {},
        {"$numberDouble": "1e-05"},
    ),
]


@pytest.mark.sweep(step=5)
@table(CASES)
def test_result_matches_mongodb(case: Case) -> None:
    check(case)
