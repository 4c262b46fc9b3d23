"""String operators, by byte and by code point, and their coercion of other types."""

from __future__ import annotations

import math
from typing import Any

import pytest
from bson.code import Code
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.objectid import ObjectId
from bson.regex import Regex
from bson.timestamp import Timestamp
from hypothesis import given
from hypothesis import strategies as st

from psdb_base.documents.values import UNDEFINED, Symbol
from support.expression_kit import Case, Err, check, run, table

D = Decimal128
L = Int64


def each(name: str, *rows: tuple[Any, ...], op: str | None = None) -> list[Case]:
    """Rows of operands and result, as fields of a document and as constants."""
    cases: list[Case] = []
    for *operands, expected in rows:
        doc = dict(zip("abcdef", operands, strict=False))
        cases.append((name, doc, {op or name: [f"${letter}" for letter in doc]}, expected))
        literals = [{"$literal": operand} for operand in operands]
        cases.append((name, {}, {op or name: literals}, expected))
    return cases


CONCAT = [
    *each(
        "$concat",
        ("Pier 4", ": ", "closed", "Pier 4: closed"),
        ("a", "a"),
        ("", "", ""),
        ("é", "日", "é日"),
        ("a", None, None),
        (None, 5, None),
        ("a", 5, Err(16702, "$concat only supports strings, not int")),
        (5, None, Err(16702)),
        ("a", ["b"], Err(16702, "$concat only supports strings, not array")),
        ("a", UNDEFINED, None),
        ("a", Symbol("b"), Err(16702, "$concat only supports strings, not symbol")),
    ),
    ("$concat", {}, {"$concat": []}, ""),
    ("$concat", {"a": "x"}, {"$concat": "$a"}, "x"),
    ("$concat", {}, {"$concat": ["a", "$missing", "b"]}, None),
]

CASE = [
    *each(
        "$toLower",
        ("GATE7", "gate7"),
        ("47Kb", "47kb"),
        ("ÀÉ Ab", "ÀÉ ab"),
        ("", ""),
        (None, ""),
        (UNDEFINED, ""),
        (42, "42"),
        (L(-9_223_372_036_854_775_808), "-9223372036854775808"),
        (3.0, "3"),
        (3.14, "3.14"),
        (-0.0, "-0"),
        (123456.789, "123457"),
        (1e20, "1e+20"),
        (1_000_000.0, "1e+06"),
        (999_999.0, "999999"),
        (999_999.5, "1e+06"),
        (0.0001, "0.0001"),
        (0.00009, "9e-05"),
        (5e-324, "4.94066e-324"),
        (math.nan, "nan"),
        (math.inf, "inf"),
        (-math.inf, "-inf"),
        (D("1.500"), "1.500"),
        (D("-0"), "-0"),
        (D("NaN"), "nan"),
        (D("-Infinity"), "-infinity"),
        (D("1E-6176"), "1e-6176"),
        (D("1E+6144"), "1.000000000000000000000000000000000e+6144"),
        (DatetimeMS(1_718_454_645_123), "2024-06-15t12:30:45.123z"),
        (DatetimeMS(-1000), "1969-12-31t23:59:59.000z"),
        (Timestamp(1_704_067_200, 42), "jan  1 00:00:00:42"),
        (Timestamp(1_721_500_800, 1), "jul 20 18:40:00:1"),
        (Timestamp(2**32 - 1, 1), "feb  7 06:28:15:1"),
        (Code("Function HELLO"), "function hello"),
        (Symbol("ABC"), "abc"),
        (True, Err(16007, "can't convert from BSON type bool to String")),
        ([], Err(16007, "can't convert from BSON type array to String")),
        ({"a": 1}, Err(16007, "can't convert from BSON type object to String")),
        (ObjectId(), Err(16007, "can't convert from BSON type objectId to String")),
        (b"x", Err(16007, "can't convert from BSON type binData to String")),
        (Regex("x"), Err(16007, "can't convert from BSON type regex to String")),
        (Code("x", {}), Err(16007)),
        ("a", "b", Err(16020)),
    ),
    *each(
        "$toUpper",
        ("gate7", "GATE7"),
        ("àé ab", "àé AB"),
        (D("NaN"), "NAN"),
        (DatetimeMS(0), "1970-01-01T00:00:00.000Z"),
        (None, ""),
        (False, Err(16007)),
    ),
    *each(
        "$strcasecmp",
        ("47Kb", "47kx", -1),
        ("47Kx", "47kx", 0),
        ("52Ka", "47kx", 1),
        ("a", "B", -1),
        ("é", "É", 1),
        (None, "", 0),
        (None, "a", -1),
        (10, "1", 1),
        ("_", "a", 1),
        (True, "a", Err(16007)),
        ("a", Err(16020)),
    ),
]

LENGTHS = [
    *each(
        "$strLenCP",
        ("plank", 5),
        ("Mind the gap.", 13),
        ("proleteer", 9),
        ("impénétré", 9),
        ("", 0),
        ("$₹ßz", 4),
        ("東京", 2),
        ("😀", 1),
        (None, Err(34471, "$strLenCP requires a string argument, found: null")),
        (5, Err(34471, "$strLenCP requires a string argument, found: int")),
    ),
    (
        "$strLenCP",
        {},
        {"$strLenCP": "$missing"},
        Err(34471, "$strLenCP requires a string argument, found: missing"),
    ),
    *each(
        "$strLenBytes",
        ("plank", 5),
        ("impénétré", 12),
        ("", 0),
        ("$₹ßz", 7),
        ("東京", 6),
        ("😀", 4),
        (None, Err(34473, "$strLenBytes requires a string argument, found: null")),
        (Symbol("x"), Err(34473)),
    ),
]

SUBSTR_BYTES = [
    *each(
        "$substrBytes",
        ("impénétré", 0, 3, "imp"),
        ("impénétré", 3, 2, "é"),
        ("47Kb", 0, 2, "47"),
        ("47Kb", 2, -1, "Kb"),
        ("abc", 3, 5, ""),
        ("abc", 9, 1, ""),
        ("abc", 0, 0, ""),
        ("abc", 1, 100, "bc"),
        ("hello", 1.9, 3, "ell"),
        ("hello", -0.9, 2, "he"),
        ("hello", D("1.5"), 3, "llo"),
        ("hello", D("0.5"), 5, "hello"),
        ("hello", 0, D("NaN"), "hello"),
        ("hello", 2, math.nan, Err(31109)),
        ("hello", 0, D("1E+6144"), "hello"),
        ("hello", L(1), L(3), "ell"),
        (12345, 1, 3, "234"),
        (1.25, 0, 2, "1."),
        (None, 0, 3, ""),
        (DatetimeMS(0), 0, 4, "1970"),
        (
            "é",
            1,
            1,
            Err(
                28656, "$substrBytes:  Invalid range, starting index is a UTF-8 continuation byte."
            ),
        ),
        (
            "é",
            0,
            1,
            Err(
                28657,
                "$substrBytes:  Invalid range, ending index is in the middle of a UTF-8 character.",
            ),
        ),
        ("abc", -1, 1, Err(50752, "$substrBytes:  starting index must be non-negative (got: -1)")),
        ("abc", D("Infinity"), 1, Err(50752)),
        (
            "abc",
            "x",
            1,
            Err(
                16034, "$substrBytes:  starting index must be a numeric type (is BSON type string)"
            ),
        ),
        (
            "abc",
            0,
            None,
            Err(16035, "$substrBytes:  length must be a numeric type (is BSON type null)"),
        ),
        (["abc"], 0, 1, Err(16007)),
        (
            "abc",
            0,
            Err(16020, "Expression $substrBytes takes exactly 3 arguments. 2 were passed in."),
        ),
    ),
    *each("$substr", ("47Kb", 0, 2, "47"), ("47Kb", 2, -1, "Kb"), ("é", 1, 1, Err(28656))),
]

SUBSTR_CP = each(
    "$substrCP",
    ("impénétré", 0, 4, "impé"),
    ("impénétré", 7, 4, "ré"),
    ("東京tower", 0, 3, "東京t"),
    ("abc", 5, 1, ""),
    ("abc", 0, 0, ""),
    ("abc", 1.0, D("1"), "b"),
    ("abc", L(0), L(2), "ab"),
    (None, 0, 2, ""),
    (123, 1, 1, "2"),
    (
        "abc",
        "x",
        1,
        Err(34450, "$substrCP: starting index must be a numeric type (is BSON type string)"),
    ),
    (
        "abc",
        0.5,
        1,
        Err(
            34451, "$substrCP: starting index cannot be represented as a 32-bit integral value: 0.5"
        ),
    ),
    ("abc", L(2**31), 1, Err(34451)),
    ("abc", 0, None, Err(34452, "$substrCP: length must be a numeric type (is BSON type null)")),
    ("abc", 0, 1.5, Err(34453)),
    ("abc", 0, math.nan, Err(34453)),
    ("abc", 0, -1, Err(34454, "$substrCP: length must be a nonnegative integer.")),
    ("abc", -1, 1, Err(34455, "$substrCP: the starting index must be nonnegative integer.")),
    ([], 0, 1, Err(16007)),
)

INDEX_OF = [
    *each(
        "$indexOfBytes",
        ("proleteer", "e", 4),
        ("impénétré", "é", 3),
        ("impénétré", "é", 4, 6),
        ("impénétré", "e", -1),
        ("www.ab1.example", ".", 5, 7),
        ("www.ab1.example", ".", 5, 7, -1),
        ("shallow", "ll", 0, 12, 3),
        ("shallow", "ll", 12, -1),
        ("shallow", "ll", 5, 2, -1),
        ("shallow", "allow", 3, -1),
        ("", "", 0),
        ("abc", "", 1, 1),
        ("abc", "", 3, 3),
        ("abc", "", 4, -1),
        ("abc", "c", 0.0, D("3"), 2),
        (None, "foo", None),
        (None, 5, None),
        (5, "foo", Err(40091, "$indexOfBytes requires a string as the first argument, found: int")),
        (
            "foo",
            5,
            Err(40092, "$indexOfBytes requires a string as the second argument, found: int"),
        ),
        (
            "foo",
            None,
            Err(40092, "$indexOfBytes requires a string as the second argument, found: null"),
        ),
        (
            "foo",
            "f",
            "x",
            Err(
                40096,
                "$indexOfBytesrequires an integral starting index, found a value of type: string, "
                'with value: "x"',
            ),
        ),
        ("foo", "f", 0.5, Err(40096)),
        ("foo", "f", None, Err(40096)),
        ("foo", "f", 0, 1.5, Err(40096)),
        (
            "foo",
            "f",
            -1,
            Err(40097, "$indexOfBytes requires a nonnegative starting index, found: -1"),
        ),
        (
            "foo",
            "f",
            0,
            -1,
            Err(40097, "$indexOfBytes requires a nonnegative ending index, found: -1"),
        ),
        (
            "foo",
            Err(
                28667,
                "Expression $indexOfBytes takes at least 2 arguments, and at most 4, "
                "but 1 were passed in.",
            ),
        ),
    ),
    *each(
        "$indexOfCP",
        ("proleteer", "e", 4),
        ("impénétré", "é", 3),
        ("impénétré", "é", 4, 5),
        ("www.ab1.example", ".", 5, 7),
        ("shallow", "ll", 0, 12, 3),
        ("東京", "京", 1),
        ("abc", "", 0),
        ("abc", "c", 9, -1),
        ("hello", "llo", 0, 4, 2),
        ("hello", "lo", 0, 3, -1),
        ("hello", "lo", 4, 2, -1),
        ("hello", "", 4, 4),
        ("hello", "", 5, -1),
        ("hello", "", 2, 2, -1),
        ("hello", "", 2, 9, 2),
        ("hello", "", 9, -1),
        ("", "", 0),
        ("", "", 0, 0, 0),
        ("", "", 1, -1),
        (None, "foo", None),
        (UNDEFINED, "foo", None),
        (5, "foo", Err(40093, "$indexOfCP requires a string as the first argument, found: int")),
        ("foo", 5, Err(40094, "$indexOfCP requires a string as the second argument, found: int")),
        ("foo", "f", "x", Err(40096)),
        ("foo", "f", -1, Err(40097)),
    ),
]

TRIM_ALL = (
    "\0\t\n\x0b\f\r \u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a"
)
TRIM: list[Case] = [
    ("$trim", {"a": "  \n two  words \t  "}, {"$trim": {"input": "$a"}}, "two  words"),
    ("$trim", {}, {"$trim": {"input": " eggnogstage", "chars": "ge"}}, " eggnogsta"),
    ("$trim", {}, {"$trim": {"input": "    eggnogstage", "chars": " ge"}}, "nogsta"),
    ("$ltrim", {}, {"$ltrim": {"input": "  \n two  words \t  "}}, "two  words \t  "),
    ("$ltrim", {}, {"$ltrim": {"input": "eggnogstage", "chars": "ge"}}, "nogstage"),
    ("$rtrim", {}, {"$rtrim": {"input": "  \n two  words \t  "}}, "  \n two  words"),
    ("$rtrim", {}, {"$rtrim": {"input": " eggnogstage", "chars": "e "}}, " eggnogstag"),
    ("$trim", {}, {"$trim": {"input": TRIM_ALL + "x" + TRIM_ALL}}, "x"),
    *[
        ("$trim", {}, {"$trim": {"input": letter + "x"}}, letter + "x")
        for letter in ("\u200b", "\u2028", "\u0085", "\u3000", "\u202f", "\u205f", "\ufeff", "\x01")
    ],
    ("$trim", {}, {"$trim": {"input": ""}}, ""),
    ("$trim", {}, {"$trim": {"input": " x ", "chars": ""}}, " x "),
    ("$trim", {}, {"$trim": {"input": "éxé", "chars": "é"}}, "x"),
    ("$trim", {}, {"$trim": {"input": None}}, None),
    ("$trim", {}, {"$trim": {"input": "$missing", "chars": 5}}, None),
    ("$trim", {}, {"$trim": {"input": "x", "chars": None}}, None),
    (
        "$trim",
        {},
        {"$trim": {"input": 5}},
        Err(50699, "$trim requires its input to be a string, got 5 (of type int) instead."),
    ),
    (
        "$trim",
        {},
        {"$trim": {"input": "x", "chars": 5}},
        Err(50700, "$trim requires 'chars' to be a string, got 5 (of type int) instead."),
    ),
    (
        "$trim",
        {},
        {"$trim": " x "},
        Err(50696, "$trim only supports an object as an argument, found string"),
    ),
    (
        "$ltrim",
        {},
        {"$ltrim": [" x "]},
        Err(50696, "$ltrim only supports an object as an argument, found array"),
    ),
    (
        "$trim",
        {},
        {"$trim": {"input": "x", "y": 1}},
        Err(50694, "$trim found an unknown argument: y"),
    ),
    ("$rtrim", {}, {"$rtrim": {"chars": "x"}}, Err(50695, "$rtrim requires an 'input' field")),
]

SPLIT = [
    *each(
        "$split",
        ("ab-7-north", "-", ["ab", "7", "north"]),
        ("banana split", "a", ["b", "n", "n", " split"]),
        ("low tide", " ", ["low", "tide"]),
        ("overflow", "over", ["", "flow"]),
        ("no comma here", ",", ["no comma here"]),
        ("aaa", "a", ["", "", "", ""]),
        ("", "a", [""]),
        ("éxé", "é", ["", "x", ""]),
        (None, "a", None),
        ("a", None, None),
        (None, 5, None),
        (
            5,
            "a",
            Err(
                40085,
                "$split requires an expression that evaluates to a string as a first argument, "
                "found: int",
            ),
        ),
        (
            "a",
            7,
            Err(
                40086,
                "$split requires an expression that evaluates to a string or regular expression "
                "as a second argument, "
                "found: int",
            ),
        ),
        ("abc", "", Err(40087, "$split requires a non-empty separator")),
        ("abc", Err(16020)),
    )
]


def replacing(name: str, *rows: tuple[Any, ...]) -> list[Case]:
    return [
        (
            name,
            {"a": text},
            {name: {"input": "$a", "find": find, "replacement": replacement}},
            expected,
        )
        for text, find, replacement, expected in rows
    ]


REPLACE: list[Case] = [
    *replacing(
        "$replaceOne",
        ("cold tap", "cold tap", "hot tap", "hot tap"),
        ("cold or very cold", "cold", "x", "x or very cold"),
        ("abc", "z", "y", "abc"),
        ("abc", "", "y", "yabc"),
        ("", "", "y", "y"),
        ("abc", "b", "", "ac"),
        ("aéa", "é", "😀", "a😀a"),
        ("cafe\u0301", "é", "x", "cafe\u0301"),
        (None, "a", "b", None),
        ("a", None, "b", None),
        ("a", "a", None, None),
        ("a", "a", "$missing", None),
        (5, "a", "b", Err(10503904, "$replaceOne requires that 'input' be a string, found: 5")),
        (
            "a",
            5,
            "b",
            Err(
                10503903,
                "$replaceOne requires that 'find' be a string or regular expression, found: 5",
            ),
        ),
        (
            "a",
            "a",
            5,
            Err(10503902, "$replaceOne requires that 'replacement' be a string, found: 5"),
        ),
        (None, 5, "b", Err(10503903)),
    ),
    *replacing(
        "$replaceAll",
        ("cold tap", "cold", "hot", "hot tap"),
        ("aaa", "a", "b", "bbb"),
        ("aaaa", "aa", "b", "bb"),
        ("aaa", "aa", "b", "ba"),
        ("abc", "", "-", "-a-b-c-"),
        ("", "", "-", "-"),
        ("abab", "ab", "", ""),
        ("abc", "z", "y", "abc"),
        (None, "a", "b", None),
        ([], "a", "b", Err(10503904, "$replaceAll requires that 'input' be a string, found: []")),
    ),
    (
        "$replaceOne",
        {},
        {"$replaceOne": 1},
        Err(51751, "$replaceOne requires an object as an argument, found: int"),
    ),
    (
        "$replaceAll",
        {},
        {"$replaceAll": []},
        Err(51751, "$replaceAll requires an object as an argument, found: array"),
    ),
    (
        "$replaceOne",
        {},
        {"$replaceOne": {"x": 1}},
        Err(51750, "$replaceOne found an unknown argument: x"),
    ),
    (
        "$replaceOne",
        {},
        {"$replaceOne": {"find": "a", "replacement": "b"}},
        Err(51749, "$replaceOne requires 'input' to be specified"),
    ),
    (
        "$replaceOne",
        {},
        {"$replaceOne": {"input": "a", "replacement": "b"}},
        Err(51748, "$replaceOne requires 'find' to be specified"),
    ),
    (
        "$replaceOne",
        {},
        {"$replaceOne": {"input": "a", "find": "b"}},
        Err(51747, "$replaceOne requires 'replacement' to be specified"),
    ),
]


@pytest.mark.sweep(step=5)
@table(CONCAT + CASE + LENGTHS)
def test_text(case: Case) -> None:
    check(case)


@pytest.mark.sweep(step=5)
@table(SUBSTR_BYTES + SUBSTR_CP + INDEX_OF)
def test_positions(case: Case) -> None:
    check(case)


@pytest.mark.sweep(step=5)
@table(TRIM + SPLIT + REPLACE)
def test_pieces(case: Case) -> None:
    check(case)


HALF = 2**23
"""Two of these strings reach the document size limit, which is too long for a string."""
TOO_LONG: list[Any] = [
    {"$concat": ["$a", "$a"]},
    {"$concat": ["$umlauts", "$umlauts"]},
    {"$replaceAll": {"input": "$a", "find": "x", "replacement": "xx"}},
    {"$replaceAll": {"input": "$a", "find": "", "replacement": "x"}},
    {"$replaceOne": {"input": "$a", "find": "x", "replacement": "$long"}},
    {
        "$reduce": {
            "input": ["$a", "$a"],
            "initialValue": "",
            "in": {"$concat": ["$$value", "$$this"]},
        }
    },
    {"$convert": {"input": "$binary", "to": "string", "format": "hex"}},
    {"$convert": {"input": "$binary", "to": "string", "format": "base64"}},
    {"$toUpper": "x" * 2 * HALF},
]


@pytest.mark.parametrize("expression", TOO_LONG, ids=lambda found: next(iter(found)))
def test_string_results_are_limited_to_the_document_size(expression: Any) -> None:
    document = {
        "a": "x" * HALF,
        "long": "x" * (HALF + 1),
        "umlauts": "ü" * (HALF // 2),
        "binary": b"x" * (2 * HALF // 4 * 3),
    }
    assert run(document, expression).code == 16493


def test_the_longest_string() -> None:
    document = {"a": "x" * HALF, "short": "x" * (HALF - 1)}
    assert run(document, {"$strLenBytes": {"$concat": ["$a", "$short"]}}) == 2 * HALF - 1


@given(st.text(max_size=20), st.integers(0, 25), st.integers(-1, 25))
def test_byte_ranges_agree_with_code_points(text: str, start: int, count: int) -> None:
    by_bytes = run({"a": text}, {"$substrBytes": ["$a", start, count]})
    raw = text.encode()
    if isinstance(by_bytes, str):
        end = len(raw) if count < 0 else start + count
        assert by_bytes.encode() == raw[start:end]
    else:
        assert by_bytes.code in (28656, 28657)


@given(st.text("ab é"), st.text("ab é", min_size=1, max_size=2))
def test_splitting_and_joining_again(text: str, separator: str) -> None:
    assert separator.join(run({"a": text}, {"$split": ["$a", separator]})) == text
