"""The parser for JSON, Extended JSON and mongosh notation."""

from __future__ import annotations

import subprocess
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import bson
import pytest
from bson.binary import Binary
from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.json_util import dumps
from bson.objectid import ObjectId
from bson.regex import Regex
from hypothesis import given
from hypothesis import strategies as st

from psdb.dashboard.data.document_text import editable_value, parse_any
from psdb.dashboard.errors import BadRequestError
from psdb.notation.constructors import CONSTRUCTORS
from psdb.notation.parser import Dialect, NotationError, parse
from psdb.transfer.exporting.exporter import parse_argument
from psdb.transfer.extended_json.values import parse_value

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
    ("5*60", 300), ("2 + 3 * (4 - -1) / 2", 9.5), ("-(7 % 4)", -3), ("1.0 * 2 /* x */", 2.0),
    ("new Date(2026, 2, 1)", datetime(2026, 3, 1).astimezone()), ("10n", Int64(10)),
    ("new Date(2025, 13, 0, 25)", datetime(2026, 2, 1, 1).astimezone()),
    ('new Date("March 1, 2026")', datetime(2026, 3, 1).astimezone()),
    ("ISODate('1970-01-02').getTime() + 1", 86_400_001),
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
    ("ObjectId('x')", "ObjectId: 'x' is not a valid"), ("new Date({})", 'write new Date("2026'),
    ("[" * 200, "more than 100 levels"), ("{\n a: ?}", "(line 2, column 5)"),
    ("db.orders.find({})", "enter only what is inside find(…)"), ("a: 1", "needs braces"),
    ('{ship.city: "York"}', 'must be quoted: "ship.city"'), ("UUID(1, 2)", "1, 2 is not a valid"),
    ("Decimal128()", "an argument is missing"), ("1 / 0", "not a number"), ("1 + 'a'", "needs a"),
    ("[1, ... 20 more items]", "mongosh has shortened"), ("new Date() + 1", "use .getTime()"),
    ("`${a}`", "cannot contain"), ("-" * 200, "more than 100 levels"), ("f(1)", "not supported"),
    ("ObjectId.constructor", "expected ( after"),
])  # fmt: skip
def test_errors_include_their_position(text: str, why: str) -> None:
    with pytest.raises(NotationError) as failure:
        parse(text)
    assert why in str(failure.value)


@pytest.mark.long
@given(st.recursive(
    st.none() | st.booleans() | st.integers(-(2**31), 2**31 - 1) | st.text()
    | st.floats(allow_nan=False, allow_infinity=False),
    lambda inner: st.lists(inner)
    | st.dictionaries(st.text().filter(lambda name: name[:1] != "$"), inner),
    max_leaves=10,
))  # fmt: skip
def test_json_is_read_as_it_is(value: object) -> None:
    assert parse(dumps(value)) == value


@given(st.text("{}[]:,'\"/\\$ab1.() \n+-*%`n"))
def test_no_text_breaks_it(text: str) -> None:
    with suppress(NotationError):
        parse(text)


def test_the_current_time_and_new_identifiers() -> None:
    before = datetime.now(UTC) - timedelta(milliseconds=1)
    now, yesterday = parse("[new Date(), new Date(Date.now() - 24*60*60*1000)]")
    assert before <= now <= yesterday + timedelta(days=1) <= datetime.now(UTC)
    first, second = parse("[UUID(), UUID()]")
    assert (first.as_uuid().version, first != second) == (4, True)


@pytest.mark.parametrize(
    "arguments", ["", "{}", "'x'", "[[]], null", "1e300", "1, 2, 3, 4, 5, 6, 7, 8"]
)
def test_no_constructor_shows_a_python_error(arguments: str) -> None:
    for name in CONSTRUCTORS:
        try:
            parse(f"new {name}({arguments})")
        except NotationError as error:
            message = error.reason
        else:
            continue
        assert message.endswith(f"; write new {name}{CONSTRUCTORS[name].usage}")


EVERY_TYPE = r"""({
  id: ObjectId(), now: new Date(), late: new Date(8.64e15), early: new Date(-7e13), n: Long("5"),
  decimal: Decimal128("1.50"), stamp: Timestamp(1, 2), bytes: BinData(0, "YQ=="), uuid: UUID(),
  md5: BinData(5, "00112233445566778899aA=="), own: BinData(128, "YQ=="), regex: /a.b/i,
  min: MinKey(), max: MaxKey(), code: Code("f()"), scoped: Code("f()", {a: 1}), big: 10n,
  ref: DBRef("c", ObjectId(), "db"), double: Double(1), int: Int32(1), spaced: BSONRegExp("a", "x"),
  low: -Infinity, quotes: `it's "q"`, more: "it's \"q\" `b` ${a}", "é b": "\x01\x7f😀",
  lines: "a line that is long enough to be split\n".repeat(3), nested: {a: [{b: [1.5, null]}]},
  floats: Binary.fromFloat32Array(new Float32Array([1.5, 2])), bits: Binary.fromBits([1, 0, 1]),
  ints: Binary.fromInt8Array(new Int8Array([1, -2])),
})"""


@pytest.mark.external
def test_what_mongosh_prints_is_what_it_stores() -> None:
    mongosh = Path(__file__).parents[3] / "node_modules/.bin/mongosh"
    if not mongosh.exists():
        pytest.skip("mongosh is missing (tests/tools.sh installs it)")
    script = (
        f"const value = {EVERY_TYPE}; printjson(value); "
        "const bson = require('module').createRequire(process.argv[1])('bson');"
        "print(Buffer.from(bson.serialize(value)).toString('hex'))"
    )
    command = [mongosh.resolve(), "--nodb", "--quiet", "--eval", script]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    printed, _, stored = output.strip().rpartition("\n")
    assert bson.encode(parse(printed)).hex() == stored


@pytest.fixture
def in_new_york():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "EST5EDT,M3.2.0,M11.1.0")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("in_new_york")
@pytest.mark.parametrize(("text", "expected"), [
    ('new Date("Jan 15 2024 10:30 PM UTC")', "2024-01-15T22:30"),
    ('new Date("Mon, 15 Jul 2024 10:30:00 PDT")', "2024-07-15T17:30"),
    ('new Date("Mon Jan 15 10:30:00 +0000 2024")', "2024-01-15T10:30"),
    ('new Date("15 Jan 2024 10:30:00 GMT+2")', "2024-01-15T08:30"),
    ('new Date("Mon,15 Jan 2024 10:5:0  +0200")', "2024-01-15T08:05"),
    ('new Date("15 Jan 2024 10:30:00 +02:00")', "2024-01-15T08:30"),
    ('new Date("15 Jan 55 10:30:00 GMT")', "1955-01-15T10:30"),
    ("new Date(2024, 0, 15)", "2024-01-15T05:00"),
    ('new Date("2024-01-15T10:30")', "2024-01-15T15:30"),
    ('ISODate("2024-01-15T10:30")', "2024-01-15T10:30"),
])  # fmt: skip
def test_a_date_is_that_of_mongosh(text: str, expected: str) -> None:
    assert parse(text) == datetime.fromisoformat(f"{expected}Z")


@pytest.mark.parametrize("text", ["Date()", "Date(5)", 'new Date("15 Jan 2024 10:30 CET")'])
def test_any_other_date_is_refused(text: str) -> None:
    with pytest.raises(NotationError):
        parse(text)


def test_regex_is_an_operator_except_in_data() -> None:
    text = '{$regex: "^a", $options: "i"}'
    assert parse(text) == {"$regex": "^a", "$options": "i"}
    assert parse(text, Dialect.OLD_EXPORT) == Regex("^a", "i")
    assert parse('{$regex: "^a", $options: "gi"}', Dialect.OLD_EXPORT) == Regex("^a", "i")


def test_each_tool_reads_the_old_forms_that_are_unambiguous_in_it() -> None:
    text = '{d: Date(5), r: {$regex: "^a", $options: "i"}}'
    query = {"d": DatetimeMS(5), "r": {"$regex": "^a", "$options": "i"}}
    assert parse_argument(text, "--query") == bson.encode(query)
    stored = query | {"r": Regex("^a", "i")}
    assert parse_value(text) == parse_any(text.replace("Date", "new Date")) == stored
    with pytest.raises(BadRequestError, match="without new"):
        parse_any(text)


@pytest.mark.parametrize("inner", [{"$oid": OID}, {"$numberLong": "5"}])
def test_the_value_editor_refuses_text_that_would_be_saved_as_another_type(inner) -> None:
    with pytest.raises(BadRequestError, match="no exact text form"):
        editable_value([{"f": inner}])


def test_the_value_editor_shows_other_values_on_one_line() -> None:
    assert editable_value({"a": [1.0, Int64(2)]}) == '{ a: [ 1.0, Long("2") ] }'
    stored = {"f": {"$regex": "a", "$options": "i"}}
    assert parse_any(editable_value(stored)) == stored
    (code,) = parse_any(editable_value([bson.Code("a", {"x": Int64(1)})]))
    assert type(code.scope["x"]) is Int64
    assert editable_value([-float("nan")]) == "[ NaN ]"
