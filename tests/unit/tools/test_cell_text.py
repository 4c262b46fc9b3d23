"""Text that is typed into a cell of the dashboard is read as the cell's type, or refused."""

from __future__ import annotations

import calendar
import uuid
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from bson import Binary, DatetimeMS, Decimal128, Int64, ObjectId, Regex, Timestamp
from hypothesis import given
from hypothesis import strategies as st

from psdb.dashboard.data.cell_text import read_like
from psdb.dashboard.data.queries import parse_field
from psdb.dashboard.errors import BadRequestError
from psdb.notation.parser import NotationError, parse
from psdb.transfer.extended_json.values import parse_value
from psdb_base.encoding.bson_codec import encode

DAY = DatetimeMS(0)
KEY = Binary(bytes(16), 4)


def at(*parts: int) -> DatetimeMS:
    return DatetimeMS(datetime(*parts, tzinfo=UTC))


@pytest.mark.parametrize(
    ("stored", "text", "expected"),
    [
        (DAY, "2025-10-27", at(2025, 10, 27)),
        (DAY, "2025-10-27 14:30:00.250", at(2025, 10, 27, 14, 30, 0, 250_000)),
        (DAY, "2025-10-27T14:30+02:00", at(2025, 10, 27, 12, 30)),
        (DAY, 'ISODate("2025-10-27")', at(2025, 10, 27)),
        ("", "02139", "02139"),
        ("", "555-0199", "555-0199"),
        ("", "null", "null"),
        ("", "'t Hooft", "'t Hooft"),
        ("", '"two\\nlines"', "two\nlines"),
        (Decimal128("1"), "21.50", Decimal128("21.50")),
        (1.5, "5", 5.0),
        (Int64(1), "5", Int64(5)),
        (1, " -5 ", -5),
        (True, "false", False),
        (Timestamp(1, 1), "Timestamp(2, 3)", Timestamp(2, 3)),
        (Regex("a"), "/b/i", Regex("b", "i")),
        ([], "[1, 'a']", [1, "a"]),
    ],
)
def test_text_is_read_as_the_stored_type(stored, text: str, expected) -> None:
    assert encode({"": read_like(stored, text)}) == encode({"": expected})


@pytest.mark.parametrize(
    ("stored", "text"),
    [
        (DAY, "2025-02-30"), (DAY, "10/11/2025"), (DAY, "1988"), (DAY, "null"), (DAY, ""),
        ("", '"unfinished'), (1, "555-0199"), (1, "1.5"), (1, "2147483648"), (1, "Long(1)"),
        (Int64(1), "9223372036854775808"), (Decimal128("1"), "1,5"), (Decimal128("1"), "1" * 35),
        (1, "01067"), (True, "1"), (KEY, 'BinData(0, "")'), ([], "{}"),
    ],
)  # fmt: skip
def test_text_of_another_type_is_refused(stored, text: str) -> None:
    with pytest.raises(BadRequestError):
        read_like(stored, text)


@pytest.mark.parametrize(
    ("stored", "column", "text", "expected"),
    [
        (None, ["80331"], "01067", "01067"),
        (None, ["a"], "5", "5"),
        (None, [1, 2, "a"], "5", 5),
        (None, [1, 2, "a"], "05", "05"),
        (None, [1, 2, "a"], "+4930123", "+4930123"),
        (None, [1, 2, "a"], "1_000", "1_000"),
        (None, [1], "1.5", 1.5),
        (None, [1.5], "9007199254740993", Int64(2**53 + 1)),
        (1, [1.5, 2.5, Int64(1)], "9007199254740993", Int64(2**53 + 1)),
        (None, [DAY], "2025-10-27", at(2025, 10, 27)),
        (None, [DAY], '"soon"', "soon"),
        (None, [], "01067", "01067"),
        (None, [], "true", True),
        (None, [], "two words", "two words"),
        (1, [2.5], "119.50", 119.5),
        (1, [2.5], "119", 119),
        (1, [Decimal128("1")], "119.50", Decimal128("119.50")),
        (1, [Int64(1)], "2147483648", Int64(2**31)),
    ],
)
def test_the_column_decides_what_the_cell_cannot(stored, column, text: str, expected) -> None:
    assert encode({"": read_like(stored, text, lambda _types: column)}) == encode({"": expected})


@given(
    st.sampled_from([None, 1]),
    st.lists(st.sampled_from([1, 0.5, Int64(1), Decimal128("1")])),
    st.integers(-(2**63), 2**63 - 1),
)
def test_the_type_of_a_column_never_rounds_an_integer(stored, column, number: int) -> None:
    with suppress(BadRequestError):
        value = read_like(stored, str(number), lambda _types: column)
        assert Decimal(str(value)) == number


@pytest.mark.parametrize(("example", "text"), [(1, "01067"), (DAY, "2025-02-30"), (1, "many")])
def test_a_null_cell_refuses_what_its_column_would(example, text: str) -> None:
    with pytest.raises(BadRequestError):
        read_like(None, text, lambda _types: [example])


@pytest.mark.parametrize(
    "form", ['ISODate("{}T00:00:00Z")', 'new Date("{}")', '{{$date: "{}T00:00:00Z"}}']
)
@given(st.integers(1000, 9999), st.integers(1, 12), st.integers(28, 31))
def test_a_day_that_does_not_exist_is_refused(form: str, year: int, month: int, day: int) -> None:
    text = form.format(f"{year}-{month:02}-{day}")
    if day <= calendar.monthrange(year, month)[1]:
        assert read_like(DAY, text) == at(year, month, day)
    else:
        with pytest.raises(BadRequestError):
            read_like(DAY, text)


@pytest.mark.parametrize("text", ['ISODate("2024-02-31")', 'new Date("2024-02-31")'])
def test_only_the_dashboard_refuses_such_a_day(text: str) -> None:
    assert parse(text) == datetime(2024, 3, 2, tzinfo=UTC)
    assert parse_value(text) == at(2024, 3, 2)
    with pytest.raises(BadRequestError):
        parse_field({"filter": f"{{at: {text}}}"}, "filter", dict, {})


@given(st.data())
def test_the_form_in_a_table_gives_the_same_bytes(data: st.DataObject) -> None:
    date = data.draw(st.datetimes()).isoformat(" ", "milliseconds")
    key, whole = data.draw(st.uuids()), data.draw(st.integers(-(2**63), 2**63 - 1))
    double = data.draw(st.floats(allow_nan=False))
    decimal = Decimal128(data.draw(st.decimals(-(10**20), 10**20, places=4)))
    for stored, text, expected in [
        (DAY, date, DatetimeMS(datetime.fromisoformat(date))),
        (KEY, str(key), Binary(uuid.UUID(str(key)).bytes, 4)),
        (ObjectId(), key.hex[:24], ObjectId(key.bytes[:12])),
        (Int64(0), str(whole), Int64(whole)),
        (0.5, repr(double), double),
        (Decimal128("1"), str(decimal), decimal),
    ]:
        assert encode({"": read_like(stored, text)}) == encode({"": expected})


@pytest.mark.parametrize("layout", [
    "{y}-{m:02}-{d:02}", "{y}/{m}/{d}", "{m}/{d}/{y}", "{d:02}-{m:02}-{y}", "{m}/{d}/{yy:02}",
    "{y}-{m:02}", "{d}.{m}.{y}", "{y}.{m:02}.{d:02}",
])  # fmt: skip
@given(st.dates().filter(lambda day: day.year >= 1000))
def test_an_unquoted_date_is_not_calculated(layout: str, day) -> None:
    date = layout.format(y=day.year, yy=day.year % 100, m=day.month, d=day.day)
    with pytest.raises(NotationError, match=r'write a date as ISODate\("2026-01-31"\)'):
        parse(f"{{day: {{$gte: {date}}}}}")


@pytest.mark.parametrize("text", ['"Ann "Nan" Smith"', '"Hello," she said', "'90s and '80s'"])
def test_a_misquoted_string_is_refused_with_an_example(text: str) -> None:
    with pytest.raises(BadRequestError, match="expected one string") as refusal:
        read_like("", text)
    assert read_like("", str(refusal.value).partition(" as in ")[2]) == 'say "hi"'


def test_other_arithmetic_is_calculated() -> None:
    assert parse("[2025 - 6 - 1, 3600 / 60 / 60, '2025-06-01']") == [2018, 1, "2025-06-01"]
    assert parse("[24*60*60, 1+2, 1e-3, 5 -1, (6)/2, -4]") == [86400, 3, 0.001, 4, 3, -4]


@pytest.mark.parametrize("text", ["555-1199", "2025/10", "1.5/.5", "-1-1", "2*3/4", "+1-555-0100"])
def test_numbers_that_are_joined_without_spaces_are_ambiguous(text: str) -> None:
    with pytest.raises(NotationError, match=r"quote this value, or write spaces around [-/]"):
        parse(f"{{a: {text}}}")
