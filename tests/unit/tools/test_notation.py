"""The parser for JSON, Extended JSON and mongosh notation."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime

import pytest
from bson.binary import Binary
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.json_util import dumps
from bson.objectid import ObjectId
from bson.regex import Regex
from hypothesis import given
from hypothesis import strategies as st

from psdb.tools.notation import NotationError, parse

OID = "65f0c0ffee0123456789abcd"


@pytest.mark.parametrize(("text", "value"), [
    ("{}", {}), (" { age : { $gt: 30 }, } ", {"age": {"$gt": 30}}),
    ("{'a.b': \"x\", 'c': 'it\\'s'}", {"a.b": "x", "c": "it's"}),
    ("[{$match: {a: null}}, {$limit: 1}]", [{"$match": {"a": None}}, {"$limit": 1}]),
    ("-1.5e3", -1500.0), (".5", 0.5), ("12345678901234567890", 12345678901234567890.0),
    (f'ObjectId("{OID}")', ObjectId(OID)), (f'{{"$oid": "{OID}"}}', ObjectId(OID)),
    ('new Date("2024-02-29")', datetime(2024, 2, 29, tzinfo=UTC)),
    ("ISODate('2024-02-29T12:00:00Z')", datetime(2024, 2, 29, 12, tzinfo=UTC)),
    ("{a: /^x[/]y/i}", {"a": Regex("^x[/]y", "i")}), ("NumberLong('5')", Int64(5)),
    ("NumberDecimal('1.10')", Decimal128("1.10")), ("BinData(0, 'YQ==')", b"a"),
    ("UUID('00112233-4455-6677-8899-aabbccddeeff')",
     Binary(bytes.fromhex("00112233445566778899aabbccddeeff"), 4)),
    ("// all\n{a: 1 /* one */}", {"a": 1}),
])  # fmt: skip
def test_values(text: str, value: object) -> None:
    found = parse(text)
    assert found == value
    assert type(found) is type(value)


@pytest.mark.parametrize(("text", "why"), [
    ("", "expected a value (column 1)"), ("{a: 1", "expected , or }"),
    ("{a 1}", "expected : after a"), ("[1,,2]", "expected a value"),
    ("{a: b}", "b is not a value; strings must be quoted (column 5)"), ("{} {}", "unexpected text"),
    ("{a: 1, a: 2}", "duplicate field name"), ("{a: 'x}", "unterminated string"),
    ("ObjectId('x')", "ObjectId: 'x' is not a valid"), ("Date()", "a date requires an argument"),
    ("[" * 200, "more than 100 levels"), ("{\n a: ?}", "(line 2, column 5)"),
    ("db.dropDatabase()", "db is not a value"), ("ObjectId.constructor", "expected ( after"),
])  # fmt: skip
def test_errors_include_their_position(text: str, why: str) -> None:
    with pytest.raises(NotationError) as failure:
        parse(text)
    assert why in str(failure.value)


@given(st.recursive(
    st.none() | st.booleans() | st.integers(-(2**31), 2**31 - 1) | st.text()
    | st.floats(allow_nan=False, allow_infinity=False),
    lambda inner: st.lists(inner)
    | st.dictionaries(st.text().filter(lambda name: name[:1] != "$"), inner),
    max_leaves=10,
))  # fmt: skip
def test_json_is_read_as_it_is(value: object) -> None:
    assert parse(dumps(value)) == value


@given(st.text("{}[]:,'\"/\\$ab1.() \n"))
def test_no_text_breaks_it(text: str) -> None:
    with suppress(NotationError):
        parse(text)
