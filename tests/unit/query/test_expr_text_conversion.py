"""Conversions with JSON text, number bases and binary vectors, with the results of MongoDB 8.3."""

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

from psdb_base.documents.values import UNDEFINED, DBPointer, Symbol
from unit.query.expression_cases import Case, Fails, check, table

INF, NAN = float("inf"), float("nan")

CASES: list[Case] = [
    ("toString", {"$toString": 1}, {}, "1"),
    ("toString", {"$toString": {"$literal": [1]}}, {}, "[1]"),
    ("toString", {"$toString": Int64(2)}, {}, "2"),
    ("toString", {"$toString": {"$literal": [Int64(2)]}}, {}, "[2]"),
    ("toString", {"$toString": 1.5}, {}, "1.5"),
    ("toString", {"$toString": {"$literal": [1.5]}}, {}, "[1.5]"),
    ("toString", {"$toString": 2.0}, {}, "2"),
    ("toString", {"$toString": {"$literal": [2.0]}}, {}, "[2]"),
    ("toString", {"$toString": -0.0}, {}, "-0"),
    ("toString", {"$toString": {"$literal": [-0.0]}}, {}, "[-0]"),
    ("toString", {"$toString": 1e21}, {}, "1e+21"),
    ("toString", {"$toString": {"$literal": [1e21]}}, {}, "[1e+21]"),
    ("toString", {"$toString": 1e-07}, {}, "1e-07"),
    ("toString", {"$toString": {"$literal": [1e-07]}}, {}, "[1e-07]"),
    ("toString", {"$toString": NAN}, {}, "NaN"),
    ("toString", {"$toString": {"$literal": [NAN]}}, {}, '["NaN"]'),
    ("toString", {"$toString": INF}, {}, "Infinity"),
    ("toString", {"$toString": {"$literal": [INF]}}, {}, '["Infinity"]'),
    ("toString", {"$toString": Decimal128("1.10")}, {}, "1.10"),
    ("toString", {"$toString": {"$literal": [Decimal128("1.10")]}}, {}, "[1.10]"),
    ("toString", {"$toString": Decimal128("NaN")}, {}, "NaN"),
    ("toString", {"$toString": {"$literal": [Decimal128("NaN")]}}, {}, '["NaN"]'),
    ("toString", {"$toString": 'a"\\/\n\x01\x7fé😀'}, {}, 'a"\\/\n\x01\x7fé😀'),
    (
        "toString",
        {"$toString": {"$literal": ['a"\\/\n\x01\x7fé😀']}},
        {},
        '["a\\"\\\\/\\n\\u0001\\u007fé😀"]',
    ),
    ("toString", {"$toString": True}, {}, "true"),
    ("toString", {"$toString": {"$literal": [True]}}, {}, "[true]"),
    ("toString", {"$toString": None}, {}, None),
    ("toString", {"$toString": {"$literal": [None]}}, {}, "[null]"),
    ("toString", {"$toString": UNDEFINED}, {}, None),
    ("toString", {"$toString": {"$literal": [UNDEFINED]}}, {}, "[null]"),
    ("toString", {"$toString": DatetimeMS(1700000000123)}, {}, "2023-11-14T22:13:20.123Z"),
    (
        "toString",
        {"$toString": {"$literal": [DatetimeMS(1700000000123)]}},
        {},
        '["2023-11-14T22:13:20.123Z"]',
    ),
    ("toString", {"$toString": DatetimeMS(0)}, {}, "1970-01-01T00:00:00.000Z"),
    ("toString", {"$toString": {"$literal": [DatetimeMS(0)]}}, {}, '["1970-01-01T00:00:00.000Z"]'),
    ("toString", {"$toString": DatetimeMS(-1)}, {}, "1969-12-31T23:59:59.999Z"),
    ("toString", {"$toString": {"$literal": [DatetimeMS(-1)]}}, {}, '["1969-12-31T23:59:59.999Z"]'),
    ("toString", {"$toString": DatetimeMS(253402300800000)}, {}, Fails(18537)),
    (
        "toString",
        {"$toString": ObjectId("61c7e0f4d09b3e5a7c18f2b6")},
        {},
        "61c7e0f4d09b3e5a7c18f2b6",
    ),
    (
        "toString",
        {"$toString": {"$literal": [ObjectId("61c7e0f4d09b3e5a7c18f2b6")]}},
        {},
        '["61c7e0f4d09b3e5a7c18f2b6"]',
    ),
    ("toString", {"$toString": b"ab"}, {}, "YWI="),
    ("toString", {"$toString": {"$literal": [b"ab"]}}, {}, '["YWI="]'),
    (
        "toString",
        {"$toString": Binary(b"0123456789abcdef", 4)},
        {},
        "30313233-3435-3637-3839-616263646566",
    ),
    (
        "toString",
        {"$toString": {"$literal": [Binary(b"0123456789abcdef", 4)]}},
        {},
        '["30313233-3435-3637-3839-616263646566"]',
    ),
    ("toString", {"$toString": Binary(b"a", 128)}, {}, "YQ=="),
    ("toString", {"$toString": {"$literal": [Binary(b"a", 128)]}}, {}, '["YQ=="]'),
    ("toString", {"$toString": Regex('a"b', "im")}, {}, '/a"b/im'),
    ("toString", {"$toString": {"$literal": [Regex('a"b', "im")]}}, {}, '["/a\\"b/im"]'),
    ("toString", {"$toString": Timestamp(5, 7)}, {}, "Timestamp(5, 7)"),
    ("toString", {"$toString": {"$literal": [Timestamp(5, 7)]}}, {}, '["Timestamp(5, 7)"]'),
    ("toString", {"$toString": MinKey()}, {}, "MinKey"),
    ("toString", {"$toString": {"$literal": [MinKey()]}}, {}, '["MinKey"]'),
    ("toString", {"$toString": MaxKey()}, {}, "MaxKey"),
    ("toString", {"$toString": {"$literal": [MaxKey()]}}, {}, '["MaxKey"]'),
    ("toString", {"$toString": Code("f()")}, {}, "f()"),
    ("toString", {"$toString": {"$literal": [Code("f()")]}}, {}, '["f()"]'),
    ("toString", {"$toString": Code("f()", {"a": 1})}, {}, 'CodeWScope("f()", { a: 1 })'),
    (
        "toString",
        {"$toString": {"$literal": [Code("f()", {"a": 1})]}},
        {},
        '["CodeWScope(\\"f()\\", { a: 1 })"]',
    ),
    ("toString", {"$toString": Symbol("s")}, {}, "s"),
    ("toString", {"$toString": {"$literal": [Symbol("s")]}}, {}, '["s"]'),
    (
        "toString",
        {"$toString": DBPointer("d.c", ObjectId("61c7e0f4d09b3e5a7c18f2b6"))},
        {},
        'DBRef("d.c", 61c7e0f4d09b3e5a7c18f2b6)',
    ),
    (
        "toString",
        {"$toString": {"$literal": [DBPointer("d.c", ObjectId("61c7e0f4d09b3e5a7c18f2b6"))]}},
        {},
        '["DBRef(\\"d.c\\", 61c7e0f4d09b3e5a7c18f2b6)"]',
    ),
    ("toString", {"$toString": {"$literal": []}}, {}, "[]"),
    ("toString", {"$toString": {"$literal": [[]]}}, {}, "[[]]"),
    ("toString", {"$toString": {"$literal": {}}}, {}, "{}"),
    ("toString", {"$toString": {"$literal": [{}]}}, {}, "[{}]"),
    ("toString", {"$toString": {"$literal": [1, [2]]}}, {}, "[1,[2]]"),
    ("toString", {"$toString": {"$literal": [[1, [2]]]}}, {}, "[[1,[2]]]"),
    ("toString", {"$toString": {"$literal": {"a": 1, "b": {"c": []}}}}, {}, '{"a":1,"b":{"c":[]}}'),
    (
        "toString",
        {"$toString": {"$literal": [{"a": 1, "b": {"c": []}}]}},
        {},
        '[{"a":1,"b":{"c":[]}}]',
    ),
    ("subtype", {"$subtype": 1}, {}, Fails(10389300)),
    ("subtype", {"$subtype": None}, {}, None),
    ("subtype", {"$subtype": "$no"}, {}, None),
    ("subtype", {"$subtype": b"ab"}, {}, 0),
    ("subtype", {"$subtype": Binary(b"a", 128)}, {}, 128),
    ("subtype", {"$subtype": [b"a"]}, {}, 0),
    ("subtype", {"$subtype": [1, 2]}, {}, Fails(16020)),
    ("subtype", {"$subtype": UNDEFINED}, {}, None),
    ("convert", {"$convert": {"input": 255, "to": "string", "base": 2}}, {}, "11111111"),
    ("convert", {"$convert": {"input": -255, "to": "string", "base": 2}}, {}, "-11111111"),
    (
        "convert",
        {"$convert": {"input": Int64(-9223372036854775808), "to": "string", "base": 2}},
        {},
        "-1000000000000000000000000000000000000000000000000000000000000000",
    ),
    ("convert", {"$convert": {"input": 3.0, "to": "string", "base": 2}}, {}, "11"),
    ("convert", {"$convert": {"input": 2.5, "to": "string", "base": 2}}, {}, Fails(241)),
    ("convert", {"$convert": {"input": Decimal128("12"), "to": "string", "base": 2}}, {}, "1100"),
    ("convert", {"$convert": {"input": True, "to": "string", "base": 2}}, {}, "true"),
    ("convert", {"$convert": {"input": 255, "to": "string", "base": 8}}, {}, "377"),
    ("convert", {"$convert": {"input": 255, "to": "string", "base": 10}}, {}, "255"),
    ("convert", {"$convert": {"input": 255, "to": "string", "base": 16}}, {}, "FF"),
    ("convert", {"$convert": {"input": -255, "to": "string", "base": 16}}, {}, "-FF"),
    (
        "convert",
        {"$convert": {"input": Int64(-9223372036854775808), "to": "string", "base": 16}},
        {},
        "-8000000000000000",
    ),
    ("convert", {"$convert": {"input": 3.0, "to": "string", "base": 16}}, {}, "3"),
    ("convert", {"$convert": {"input": Decimal128("12"), "to": "string", "base": 16}}, {}, "C"),
    ("convert", {"$convert": {"input": True, "to": "string", "base": 16}}, {}, "true"),
    ("convert", {"$convert": {"input": "11", "to": "int", "base": 3}}, {}, Fails(3501301)),
    ("convert", {"$convert": {"input": "11", "to": "int", "base": None}}, {}, 11),
    ("convert", {"$convert": {"input": "11", "to": "int", "base": "$no"}}, {}, 11),
    ("convert", {"$convert": {"input": "11", "to": "int", "base": "2"}}, {}, Fails(3501300)),
    ("convert", {"$convert": {"input": "11", "to": "int", "base": 2.0}}, {}, 3),
    ("convert", {"$convert": {"input": "11", "to": "int", "base": Int64(16)}}, {}, 17),
    ("convert", {"$convert": {"input": "11", "to": "int", "base": Decimal128("8")}}, {}, 9),
    ("convert", {"$convert": {"input": None, "to": "int", "base": 3}}, {}, None),
    ("convert", {"$convert": {"input": 1, "to": None, "base": 3}}, {}, None),
    ("convert", {"$convert": {"input": 1.5, "to": "int", "base": 2}}, {}, 1),
    ("convert", {"$convert": {"input": -0.0, "to": "string", "base": 2}}, {}, "0"),
    (
        "convert",
        {"$convert": {"input": Decimal128("1E+3"), "to": "string", "base": 10}},
        {},
        "1000",
    ),
    ("convert", {"$convert": {"input": "fF", "to": "int", "base": 16}}, {}, 255),
    ("convert", {"$convert": {"input": "-ff", "to": "int", "base": 16}}, {}, -255),
    ("convert", {"$convert": {"input": "+7", "to": "int", "base": 8}}, {}, 7),
    (
        "convert",
        {"$convert": {"input": "0xff", "to": "int", "base": 16}},
        {},
        Fails(241, "Illegal hexadecimal input in $convert with no onError value: 0xff"),
    ),
    ("convert", {"$convert": {"input": "12", "to": "int", "base": 2}}, {}, Fails(241)),
    ("convert", {"$convert": {"input": "ffffffff", "to": "int", "base": 16}}, {}, Fails(241)),
    ("convert", {"$convert": {"input": "fF", "to": "long", "base": 16}}, {}, Int64(255)),
    ("convert", {"$convert": {"input": "-ff", "to": "long", "base": 16}}, {}, Int64(-255)),
    ("convert", {"$convert": {"input": "+7", "to": "long", "base": 8}}, {}, Int64(7)),
    (
        "convert",
        {"$convert": {"input": "ffffffff", "to": "long", "base": 16}},
        {},
        Int64(4294967295),
    ),
    ("convert", {"$convert": {"input": "fF", "to": "double", "base": 16}}, {}, 255.0),
    ("convert", {"$convert": {"input": "-ff", "to": "double", "base": 16}}, {}, -255.0),
    ("convert", {"$convert": {"input": "+7", "to": "double", "base": 8}}, {}, 7.0),
    ("convert", {"$convert": {"input": "ffffffff", "to": "double", "base": 16}}, {}, 4294967295.0),
    ("convert", {"$convert": {"input": "fF", "to": "decimal", "base": 16}}, {}, Decimal128("255")),
    (
        "convert",
        {"$convert": {"input": "-ff", "to": "decimal", "base": 16}},
        {},
        Decimal128("-255"),
    ),
    ("convert", {"$convert": {"input": "+7", "to": "decimal", "base": 8}}, {}, Decimal128("7")),
    (
        "convert",
        {"$convert": {"input": "ffffffff", "to": "decimal", "base": 16}},
        {},
        Decimal128("4294967295"),
    ),
    ("toArray", {"$toArray": "[]"}, {}, []),
    ("toArray", {"$toArray": "{}"}, {}, Fails(241, "Input doesn't match expected type 'array'")),
    (
        "toArray",
        {"$toArray": "1"},
        {},
        Fails(241, "Input doesn't represent valid JSON: Unexpected standalone value"),
    ),
    ("toArray", {"$toArray": " [1] "}, {}, [1]),
    ("toArray", {"$toArray": '[true,null,"\\u00e9\\ud83d\\ude00"]'}, {}, [True, None, "é😀"]),
    ("toArray", {"$toArray": '["\\u0000"]'}, {}, ["\x00"]),
    ("toArray", {"$toArray": '[{"a":1,"b":2,"a":3}]'}, {}, [{"a": 3, "b": 2}]),
    (
        "toArray",
        {"$toArray": '[{"$oid":"61c7e0f4d09b3e5a7c18f2b6"},{"a.b":1,"":2}]'},
        {},
        [{"$oid": "61c7e0f4d09b3e5a7c18f2b6"}, {"a.b": 1, "": 2}],
    ),
    ("toArray", {"$toArray": "\ufeff[1]"}, {}, [1]),
    ("toObject", {"$toObject": "{}"}, {}, {}),
    ("toObject", {"$toObject": "[]"}, {}, Fails(241, "Input doesn't match expected type 'object'")),
    ("toObject", {"$toObject": '{"a":{"b":[1]}}'}, {}, {"a": {"b": [1]}}),
    ("toObject", {"$toObject": "{a:1}"}, {}, Fails(241, "Input doesn't represent valid JSON")),
    ("toArray", {"$toArray": 1}, {}, Fails(241)),
    ("toObject", {"$toObject": 1}, {}, Fails(241)),
    ("toArray", {"$toArray": {"$literal": [1]}}, {}, Fails(241)),
    ("toObject", {"$toObject": {"$literal": [1]}}, {}, Fails(241)),
    ("toArray", {"$toArray": {"$literal": {"a": 1}}}, {}, Fails(241)),
    ("toObject", {"$toObject": {"$literal": {"a": 1}}}, {}, Fails(241)),
    ("toArray", {"$toArray": None}, {}, None),
    ("toObject", {"$toObject": None}, {}, None),
    ("toArray", {"$toArray": b"ab"}, {}, Fails(241)),
    ("toObject", {"$toObject": b"ab"}, {}, Fails(241)),
    ("toArray", {"$toArray": True}, {}, Fails(241)),
    ("toObject", {"$toObject": True}, {}, Fails(241)),
    ("toArray", {"$toArray": [1, 2]}, {}, Fails(50723)),
    ("convert", {"$convert": {"input": "[", "to": "array", "onError": 1}}, {}, 1),
    ("convert", {"$convert": {"input": '{"a":1}', "to": 3}}, {}, {"a": 1}),
    (
        "convert",
        {"$convert": {"input": {"$literal": []}, "to": {"type": "binData", "subtype": 9}}},
        {},
        Binary(b"\x10\x00", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [0, 1, 1]}, "to": {"type": "binData", "subtype": 9}}},
        {},
        Binary(b"\x10\x05`", 9),
    ),
    (
        "convert",
        {
            "$convert": {
                "input": {"$literal": [True, False, True]},
                "to": {"type": "binData", "subtype": 9},
            }
        },
        {},
        Binary(b"\x10\x05\xa0", 9),
    ),
    (
        "convert",
        {
            "$convert": {
                "input": {"$literal": [True, True, True, True, True, True, True, True]},
                "to": {"type": "binData", "subtype": 9},
            }
        },
        {},
        Binary(b"\x10\x00\xff", 9),
    ),
    (
        "convert",
        {
            "$convert": {
                "input": {"$literal": [True, True, True, True, True, True, True, True, True]},
                "to": {"type": "binData", "subtype": 9},
            }
        },
        {},
        Binary(b"\x10\x07\xff\x80", 9),
    ),
    (
        "convert",
        {
            "$convert": {
                "input": {"$literal": [1, 2, -128, 127]},
                "to": {"type": "binData", "subtype": 9},
            }
        },
        {},
        Binary(b"\x03\x00\x01\x02\x80\x7f", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [1, 128]}, "to": {"type": "binData", "subtype": 9}}},
        {},
        Fails(241),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [1.0, 2.0]}, "to": {"type": "binData", "subtype": 9}}},
        {},
        Binary(b"\x03\x00\x01\x02", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [1.5, 2]}, "to": {"type": "binData", "subtype": 9}}},
        {},
        Binary(b"'\x00\x00\x00\xc0?\x00\x00\x00@", 9),
    ),
    (
        "convert",
        {
            "$convert": {
                "input": {"$literal": [Int64(1), Int64(2)]},
                "to": {"type": "binData", "subtype": 9},
            }
        },
        {},
        Fails(241),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [True, 2]}, "to": {"type": "binData", "subtype": 9}}},
        {},
        Fails(16003),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [1e300]}, "to": {"type": "binData", "subtype": 9}}},
        {},
        Binary(b"'\x00\x00\x00\x80\x7f", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [NAN, INF]}, "to": {"type": "binData", "subtype": 9}}},
        {},
        Binary(b"'\x00\x00\x00\xc0\x7f\x00\x00\x80\x7f", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [0.1]}, "to": {"type": "binData", "subtype": 9}}},
        {},
        Binary(b"'\x00\xcd\xcc\xcc=", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [1.5, True]}, "to": {"type": "binData", "subtype": 9}}},
        {},
        Fails(16005),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [0.0, 1.0]}, "to": {"type": "binData", "subtype": 9}}},
        {},
        Binary(b"\x03\x00\x00\x01", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [1, 2]}, "to": "binData"}},
        {},
        Binary(b"\x03\x00\x01\x02", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [1, 2]}, "to": {"type": "binData", "subtype": 0}}},
        {},
        Binary(b"\x03\x00\x01\x02", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [1, 2]}, "to": {"type": "binData", "subtype": 128}}},
        {},
        Binary(b"\x03\x00\x01\x02", 9),
    ),
    (
        "convert",
        {
            "$convert": {
                "input": {"$literal": [1.5]},
                "to": {"type": "binData", "subtype": 9},
                "byteOrder": "big",
            }
        },
        {},
        Binary(b"'\x00?\xc0\x00\x00", 9),
    ),
    (
        "convert",
        {
            "$convert": {
                "input": {"$literal": [1.5]},
                "to": {"type": "binData", "subtype": 9},
                "byteOrder": "little",
            }
        },
        {},
        Binary(b"'\x00\x00\x00\xc0?", 9),
    ),
    (
        "convert",
        {
            "$convert": {
                "input": {"$literal": [1, 2]},
                "to": {"type": "binData", "subtype": 9},
                "format": "hex",
            }
        },
        {},
        Binary(b"\x03\x00\x01\x02", 9),
    ),
    (
        "convert",
        {
            "$convert": {
                "input": {"$literal": ["a"]},
                "to": {"type": "binData", "subtype": 9},
                "onError": 1,
            }
        },
        {},
        1,
    ),
    ("convert", {"$convert": {"input": Binary(b"", 9), "to": "array"}}, {}, []),
    ("convert", {"$convert": {"input": Binary(b"\x03", 9), "to": "array"}}, {}, Fails(10506601)),
    ("convert", {"$convert": {"input": Binary(b"\x03\x00", 9), "to": "array"}}, {}, []),
    (
        "convert",
        {"$convert": {"input": Binary(b"\x03\x00\x01\xff", 9), "to": "array"}},
        {},
        [1, -1],
    ),
    (
        "convert",
        {"$convert": {"input": Binary(b"\x10\x00\xa1", 9), "to": "array"}},
        {},
        [True, False, True, False, False, False, False, True],
    ),
    (
        "convert",
        {"$convert": {"input": Binary(b"\x10\x05\xa0", 9), "to": "array"}},
        {},
        [True, False, True],
    ),
    (
        "convert",
        {"$convert": {"input": Binary(b"\x10\x05\xa1", 9), "to": "array"}},
        {},
        [True, False, True],
    ),
    (
        "convert",
        {"$convert": {"input": Binary(b"\x10\x08\xa0", 9), "to": "array"}},
        {},
        Fails(10506606),
    ),
    ("convert", {"$convert": {"input": Binary(b"\x10\x01", 9), "to": "array"}}, {}, []),
    (
        "convert",
        {"$convert": {"input": Binary(b"'\x00\x00\x00\xc0?", 9), "to": "array"}},
        {},
        [1.5],
    ),
    (
        "convert",
        {"$convert": {"input": Binary(b"'\x00\x00\x00\xc0", 9), "to": "array"}},
        {},
        Fails(10506602),
    ),
    (
        "convert",
        {"$convert": {"input": Binary(b"U\x00\x01", 9), "to": "array"}},
        {},
        Fails(10506600),
    ),
    ("convert", {"$convert": {"input": Binary(b"'\x00", 9), "to": "array"}}, {}, []),
    (
        "convert",
        {
            "$convert": {
                "input": Binary(b"'\x00?\xc0\x00\x00", 9),
                "to": "array",
                "byteOrder": "big",
            }
        },
        {},
        [1.5],
    ),
    ("convert", {"$convert": {"input": b"\x03\x00\x01", "to": "array"}}, {}, Fails(241)),
    (
        "convert",
        {"$convert": {"input": {"$literal": [b"ab"]}, "to": "string", "format": "hex"}},
        {},
        '["YWI="]',
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": {"a": b"ab"}}, "to": "string"}},
        {},
        '{"a":"YWI="}',
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [1, 2]}, "to": "string", "base": 2}},
        {},
        "[1,2]",
    ),
    ("convert", {"$convert": {"input": 1, "to": "null"}}, {}, Fails(241)),
    ("convert", {"$convert": {"input": "a", "to": "regex"}}, {}, Fails(241)),
    ("convert", {"$convert": {"input": Regex("a"), "to": "regex"}}, {}, Fails(241)),
    ("convert", {"$convert": {"input": Timestamp(1, 1), "to": "timestamp"}}, {}, Fails(241)),
    ("convert", {"$convert": {"input": Timestamp(1, 1), "to": "long"}}, {}, Fails(241)),
    (
        "convert",
        {"$convert": {"input": {"$literal": [True, 0]}, "to": "binData"}},
        {},
        Binary(b"\x10\x06\x80", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [1.0, 300.0]}, "to": "binData"}},
        {},
        Binary(b"'\x00\x00\x00\x80?\x00\x00\x96C", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [-0.0]}, "to": "binData"}},
        {},
        Binary(b"\x03\x00\x00", 9),
    ),
    (
        "convert",
        {"$convert": {"input": {"$literal": [1]}, "to": {"type": "binData", "subtype": 77}}},
        {},
        Binary(b"\x10\x07\x80", 9),
    ),
    (
        "toInt",
        {"$toInt": "0XFF"},
        {},
        Fails(241, "Illegal hexadecimal input in $convert with no onError value: 0XFF"),
    ),
    (
        "toDouble",
        {"$toDouble": "0XFF"},
        {},
        Fails(241, "Illegal hexadecimal input in $convert with no onError value: 0XFF"),
    ),
    ("toDouble", {"$toDouble": "-0xFF"}, {}, -255.0),
    ("convert", {"$convert": {"input": "-0xFF", "to": "int", "base": 16}}, {}, -255),
]


@pytest.mark.sweep(step=5)
@table(CASES)
def test_result_matches_mongodb(case: Case) -> None:
    check(case)
