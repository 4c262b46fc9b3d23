"""`$dateToString` and `$dateFromString`."""

from __future__ import annotations

from typing import Any

import pytest
from bson.datetime_ms import DatetimeMS
from bson.objectid import ObjectId
from bson.timestamp import Timestamp
from hypothesis import given
from hypothesis import strategies as st

from unit.query.expression_cases import Case, Fails, check, day, exact, result_or_code, run, table

NEW_YORK = "America/New_York"
MORNING = {"d": day("2003-01-01T08:42:07.218")}
AFTERNOON = {"d": day("2017-01-04T14:26:03.450")}


def shown(form: str | None = None, zone: Any = ..., date: Any = "$d", **more: Any) -> Any:
    fields: dict[str, Any] = {"date": date}
    if form is not None:
        fields["format"] = form
    if zone is not ...:
        fields["timezone"] = zone
    return {"$dateToString": fields | more}


TO_STRING: list[Case] = [
    ("dateToString", shown("%Y-%m-%d"), MORNING, "2003-01-01"),
    ("dateToString", shown("%Hh%M %S.%L %z", NEW_YORK), MORNING, "03h42 07.218 -0500"),
    ("dateToString", shown("%Hh%M %S.%L %z", "+05:45"), MORNING, "14h27 07.218 +0545"),
    ("dateToString", shown("%Z", NEW_YORK), MORNING, "-300"),
    ("dateToString", shown("%Z", "+05:45"), MORNING, "345"),
    ("dateToString", shown("%b", "+05:45"), MORNING, "Jan"),
    ("dateToString", shown("%B", "+05:45"), MORNING, "January"),
    ("dateToString", shown(), MORNING, "2003-01-01T08:42:07.218Z"),
    ("dateToString", shown(zone="UTC"), MORNING, "2003-01-01T08:42:07.218Z"),
    ("dateToString", shown(zone="+00:00"), MORNING, "2003-01-01T08:42:07.218Z"),
    ("dateToString", shown(zone=NEW_YORK), MORNING, "2003-01-01T03:42:07.218"),
    ("dateToString", shown("%d/%m/%G %V %u %U %w %j"), AFTERNOON, "04/01/2017 01 3 01 4 004"),
    ("dateToString", shown("100%%"), MORNING, "100%"),
    ("dateToString", shown("%%%Y%%"), MORNING, "%2003%"),
    ("dateToString", shown(""), MORNING, ""),
    ("dateToString", shown("é\u0000"), MORNING, "é\u0000"),
    ("dateToString", shown("%z"), MORNING, "+0000"),
    ("dateToString", shown("%Z"), MORNING, "0"),
    ("dateToString", shown("%z", "-0845"), MORNING, "-0845"),
    ("dateToString", shown("%Z", "-0845"), MORNING, "-525"),
    ("dateToString", shown("%G-W%V-%u"), {"d": day("2005-01-01")}, "2004-W53-6"),
    ("dateToString", shown("%G-W%V-%u"), {"d": day("2008-12-29")}, "2009-W01-1"),
    ("dateToString", shown("%Y %j"), {"d": day("2020-12-31")}, "2020 366"),
    ("dateToString", shown("%Y"), {"d": day("0005-01-01")}, "0005"),
    ("dateToString", shown("%Y"), {"d": DatetimeMS(-62167219200000)}, "0000"),
    ("dateToString", shown(date=ObjectId("5ab9c3da00aa11bb22cc33dd")), {},
     "2018-03-27T04:08:58.000Z"),
    ("dateToString", shown(date=Timestamp(0, 9)), {}, "1970-01-01T00:00:00.000Z"),
    ("dateToString", shown("$f"), MORNING | {"f": "%Y"}, "2003"),
    ("dateToString", shown(date=None), {}, None),
    ("dateToString", shown(date="$gone", onNull="none"), {}, "none"),
    ("dateToString", shown(date=None, onNull="$$REMOVE"), {}, ...),
    ("dateToString", shown(date=None, zone=None, onNull=1), {}, 1),
    ("dateToString", shown(zone=None, onNull=1), MORNING, None),
    ("dateToString", shown("$gone"), MORNING, None),
    ("dateToString", shown(date=None, zone="Nope", onNull=1), {}, Fails(40485)),
    ("dateToString", shown("%Y", date=DatetimeMS(253402300800000)), {}, Fails(
        18537, "Could not convert date to string: date component was outside the supported range "
        "of 0-9999: 10000")),
    ("dateToString", shown("%Y", date=DatetimeMS(-(2**63))), {}, Fails(18537)),
    ("dateToString", shown("%G", date=DatetimeMS(253402300800000)), {}, "9999"),
    ("dateToString", shown("%m", date=DatetimeMS(253402300800000)), {}, "01"),
    ("dateToString", shown("%"), MORNING, Fails(18535, "Unmatched '%' at end of format string")),
    ("dateToString", shown("%Y%"), MORNING, Fails(18535)),
    ("dateToString", shown("%x"), MORNING, Fails(
        18536, "Invalid format character '%x' in format string")),
    ("dateToString", shown("%n", date=None), MORNING, Fails(18536)),
    ("dateToString", shown(format=5), MORNING, Fails(
        18533, "$dateToString requires that 'format' be a string, found: int with value 5")),
    ("dateToString", {"$dateToString": "x"}, {}, Fails(
        18629, "$dateToString only supports an object as its argument")),
    ("dateToString", {"$dateToString": {"format": "%Y"}}, {}, Fails(
        18628, "Missing 'date' parameter to $dateToString")),
    ("dateToString", shown(foo=1), MORNING, Fails(
        18534, "Unrecognized argument to $dateToString: foo")),
    ("dateToString", shown(date="2003"), MORNING, Fails(16006)),
    ("dateToString", shown(zone=1), MORNING, Fails(40517)),
]  # fmt: skip


@pytest.mark.sweep(step=5)
@table([case for case in TO_STRING if case[3] is not ...])
def test_to_string(case: Case) -> None:
    check(case)


def test_on_null_may_be_missing() -> None:
    assert run({"a": shown(date=None, onNull="$$REMOVE")}) == {}


def read(text: Any, form: Any = ..., zone: Any = ..., **more: Any) -> Any:
    fields: dict[str, Any] = {"dateString": text}
    if form is not ...:
        fields["format"] = form
    if zone is not ...:
        fields["timezone"] = zone
    return {"$dateFromString": fields | more}


def faulty(text: str, what: str) -> Fails:
    if what:
        return Fails(241, f"Error parsing date string '{text}'; {what}")
    return Fails(
        241, f'an incomplete date/time string has been found, with elements missing: "{text}"'
    )


LOG = day("2023-02-08T12:10:26.362")

FREE: list[tuple[str, str]] = [
    ("2023-02-08T12:10:26.362", "2023-02-08T12:10:26.362"),
    ("2023-02-08T12:10:26.362Z", "2023-02-08T12:10:26.362"),
    ("2023-02-08", "2023-02-08"),
    ("2023-02-08 12:10", "2023-02-08T12:10"),
    ("2023-02-08T12:10:26", "2023-02-08T12:10:26"),
    ("2023-02-08t12:10:26z", "2023-02-08T12:10:26"),
    ("2023-2-8", "2023-02-08"),
    ("2023-02-08T12:10:26.7", "2023-02-08T12:10:26.700"),
    ("2023-02-08T12:10:26.36299", "2023-02-08T12:10:26.362"),
    ("20230208T121026Z", "2023-02-08T12:10:26"),
    ("20230208", "2023-02-08"),
    ("2023/02/08", "2023-02-08"),
    ("02/08/2023", "2023-02-08"),
    ("2/8/2023 12:10:26", "2023-02-08T12:10:26"),
    ("08-02-2023", "2023-02-08"),
    ("08.02.2023", "2023-02-08"),
    ("2023-W06-3", "2023-02-08"),
    ("2023W063", "2023-02-08"),
    ("2023-W06", "2023-02-06"),
    ("2023-02", "2023-02-01"),
    ("8 February 2023", "2023-02-08"),
    ("8 Feb 2023", "2023-02-08"),
    ("8-Feb-2023", "2023-02-08"),
    ("8th Feb 2023", "2023-02-08"),
    ("08-FEB-23", "2023-02-08"),
    ("08-FEB-70", "1970-02-08"),
    ("February 8, 2023", "2023-02-08"),
    ("Feb 8th, 2023 12:10pm", "2023-02-08T12:10"),
    ("february 8 2023", "2023-02-08"),
    ("Feb-08-2023", "2023-02-08"),
    ("2023-Feb-08", "2023-02-08"),
    ("February 2023", "2023-02-01"),
    ("Wed, 08 Feb 2023 12:10:26 GMT", "2023-02-08T12:10:26"),
    ("Wed, 08 Feb 2023 12:10:26 +0100", "2023-02-08T11:10:26"),
    ("2023-02-08 12:10 AM", "2023-02-08T00:10"),
    ("2023-02-08 12:10 pm", "2023-02-08T12:10"),
    ("2023-02-08 3pm", "2023-02-08T15:00"),
    ("3:05 a.m. 2023-02-08", "2023-02-08T03:05"),
    ("2023-02-08 11:24:50 +0500", "2023-02-08T06:24:50"),
    ("2023-02-08T12:10:26+05:30", "2023-02-08T06:40:26"),
    ("2023-02-08T12:10:26-08", "2023-02-08T20:10:26"),
    ("2023-02-08T12:10:26 EST", "2023-02-08T17:10:26"),
    ("2023-02-08T12:10:26 UTC", "2023-02-08T12:10:26"),
    ("2016-02-29", "2016-02-29"),
    ("  2023-02-08  ", "2023-02-08"),
    ("@1500000000", "2017-07-14T02:40:00"),
    ("@-1", "1969-12-31T23:59:59"),
    ("0001-01-01", "0001-01-01"),
    ("9999-12-31T23:59:59.999Z", "9999-12-31T23:59:59.999"),
]

FAULTS: list[tuple[str, str | None, str]] = [
    ("Friday", None, ""),
    ("10:30", None, ""),
    ("2023", None, ""),
    ("tomorrow", None, ""),
    ("", None, "0: Empty string '\x00'"),
    ("abc", None, "0: passing a time zone identifier as part of the string is not allowed 'a'"),
    ("2023-02-08 Europe/London", None,
     "11: passing a time zone identifier as part of the string is not allowed 'E'"),
    ("2023-02-08 2023-02-09", None, "11: Double date specification '2'"),
    ("2023-02-08 10:00 11:00", None, "17: Double time specification '1'"),
    ("2023-02-08 Z Z", None, "13: Double timezone specification 'Z'"),
    ("2023-02-08 Z Z Z", None,
     "15: Double timezone specification 'Z'; 13: Double timezone specification 'Z'"),
    ("2023-02-08 ?", None, "11: Unexpected character '?'"),
    ("2023-02-08 24:00", None, "17: The parsed time was invalid '\x00'"),
    ("2023-02-30", None, "11: The parsed date was invalid '\x00'"),
    ("2023-02-30 25:00", None,
     "11: Unexpected character '2'; 17: The parsed date was invalid '\x00'"),
    ("2023-13-01", None, "6: Unexpected character '3'"),
    ("2023-02-32", None, "9: Unexpected character '2'"),
    ("13/13/2023", None, "0: Unexpected character '1'"),
    ("1 2 3", None,
     ("0: Unexpected character '1'; 2: Unexpected character '2'; "
     "4: Unexpected character '3'")),
    ("Feb", None, "4: The parsed date was invalid '\x00'"),
    ("2023-039", None, "9: The parsed date was invalid '\x00'"),
    ("2023.039", None, "9: The parsed date was invalid '\x00'"),
    ("2023-02-08T12:10:26,787", None,
     ("20: Unexpected character '7'; 21: Unexpected character '8'; "
     "22: Unexpected character '7'")),
    ("2023-02-08 é", None, "11: Unexpected character '�'; 12: Unexpected character '�'"),
    ("2018-06", "%Y-%m", ""),
    ("10:11", "%H:%M", ""),
    ("24 5", "%V %u", "4: The parsed date was invalid '\x00'"),
    ("2018-06-15x", "%Y-%m-%d", "10: Trailing data 'x'"),
    ("2018/06/15", "%Y-%m-%d", "4: Format literal not found '/'; 7: Format literal not found '/'"),
    ("2018-06", "%Y-%m-%d", "7: Not enough data available to satisfy format '\x00'"),
    ("2018-13-01", "%Y-%m-%d", "10: The parsed date was invalid '\x00'"),
    ("2018-02-30", "%Y-%m-%d", "10: The parsed date was invalid '\x00'"),
    ("2018-06-15 330", "%Y-%m-%d %Z",
     "11: Invalid timezone offset in minutes '3'; 11: Trailing data '3'"),
    ("2018-xx-15", "%Y-%m-%d",
     "5: Unexpected data found. 'x'; 10: Not enough data available to satisfy format '\x00'"),
    ("2018-06-xx", "%Y-%m-%d",
     "8: Unexpected data found. 'x'; 8: A two digit day could not be found 'x'"),
    ("2018 foo 15", "%Y %b %d", "5: A textual month could not be found 'f'"),
    ("166 2018", "%j %Y", "0: A 'day of year' can only come after a year has been found '1'"),
    ("2018 nowhere", "%Y %z",
     "5: passing a time zone identifier as part of the string is not allowed 'n'"),
    ("2018 24", "%Y %V",
     ("7: Mixing of ISO dates with natural dates is not allowed '\x00'; "
     "7: The parsed date was invalid '\x00'")),
    ("2018 2018", "%G %Y",
     ("9: Mixing of ISO dates with natural dates is not allowed '\x00'; "
     "9: Mixing of ISO dates with natural dates is not allowed '\x00'")),
    ("2018 6", "%G %m", "6: Mixing of ISO dates with natural dates is not allowed '\x00'"),
    ("2018 54", "%G %V", "5: ISO Week must be between 1 and 53 '5'"),
    ("2018 8", "%G %u", "5: Day of week must be between 1 and 7 '8'"),
    ("2018-06-15 1", "%Y-%m-%d %M", "11: A two digit minute could not be found '1'"),
    ("2018-06-15 25:61", "%Y-%m-%d %H:%M", "16: The parsed time was invalid '\x00'"),
]  # fmt: skip
"""The string, the format, and the expected error details (empty if fields are missing)."""

RELATIVE: list[tuple[str, str]] = [
    ("2023-02-08 +1 day", "2023-02-09"),
    ("2023-02-08 -2 weeks", "2023-01-25"),
    ("2023-01-31 +1 month", "2023-03-03"),
    ("2023-02-08 12:00 3 hours ago", "2023-02-08T09:00"),
    ("tomorrow 2023-02-08 10:00", "2023-02-09T10:00"),
    ("2023-02-08 noon", "2023-02-08T12:00"),
    ("last day of february 2016", "2016-02-29"),
    ("first monday of january 2023", "2023-01-02"),
    ("2023-02-08 next friday", "2023-02-10"),
    ("2023-02-08 this week", "2023-02-06"),
    ("2023-02-10 +3 weekdays", "2023-02-15"),
    ("monday 2023-02-08", "2023-02-13"),
    ("12017-02-08", "2007-02-08T12:00:50"),
    ("23-02-08", "2023-02-08"),
    ("217-2-8", "0217-02-08"),
    ("back of 7pm 2023-02-08", "2023-02-08T19:15"),
    ("10/Oct/2000:13:55:36 -0700", "2000-10-10T20:55:36"),
    ("2023-02-08T12:10:26 A", "2023-02-08T11:10:26"),
    ("@1.5", "1970-01-01T00:00:01.500"),
    ("20230208T1210", "2023-02-08T12:09:50"),
]

FORMATTED: list[tuple[str, str, Any]] = [
    ("11-23-1996", "%m-%d-%Y", day("1996-11-23")),
    ("23-11-1996", "%d-%m-%Y", day("1996-11-23")),
    ("7/8/2020", "%m/%d/%Y", day("2020-07-08")),
    ("2018 jun 15 -0500", "%Y %b %d %z", day("2018-06-15T05:00")),
    ("2018 JUNE 15", "%Y %B %d", day("2018-06-15")),
    ("2018 June 15", "%Y %b %d", day("2018-06-15")),
    ("20180615", "%Y%m%d", day("2018-06-15")),
    ("2018-06-15T10:11:12.013Z", "%Y-%m-%dT%H:%M:%S.%LZ", day("2018-06-15T10:11:12.013")),
    ("2018-06-15 .5", "%Y-%m-%d .%L", day("2018-06-15T00:00:00.500")),
    ("2018-W24-5", "%G-W%V-%u", day("2018-06-15")),
    ("2018 24", "%G %V", day("2018-06-11")),
    ("2018", "%G", day("2018-01-01")),
    ("2018 166", "%Y %j", day("2018-06-16")),  # the first day is 0
    ("2018-06-15 +0530", "%Y-%m-%d %z", day("2018-06-14T18:30")),
    ("2018-06-15 EST", "%Y-%m-%d %z", day("2018-06-15T05:00")),
    ("2018-06-15 +330", "%Y-%m-%d %Z", day("2018-06-14T18:30")),
    ("2018-06-15 -300", "%Y-%m-%d %Z", day("2018-06-15T05:00")),
    ("100% 2018-06-15", "100%% %Y-%m-%d", day("2018-06-15")),
    ("2018", "%", Fails(18535)),
    ("2018", "%q", Fails(18536)),
    ("2018", "%w", Fails(18536)),
]  # fmt: skip

FROM_STRING: list[Case] = [
    *(("dateFromString", read(text), {}, day(expected)) for text, expected in FREE),
    *(("toDate", {"$toDate": text}, {}, day(expected)) for text, expected in FREE[:12]),
    *(("dateFromString", read(text), {}, day(expected)) for text, expected in RELATIVE),
    *(("dateFromString", read(text, form or ...), {}, faulty(text, what))
      for text, form, what in FAULTS),
    *(("dateFromString", read(text, form), {}, expected) for text, form, expected in FORMATTED),
    ("dateFromString", read("2023-02-08T12:10:26.362", zone=NEW_YORK), {},
     day("2023-02-08T17:10:26.362")),
    ("dateFromString", read("2023-02-08", zone=NEW_YORK), {}, day("2023-02-08T05:00")),
    ("dateFromString", read("2023-02-08", "%Y-%m-%d", "-04:00"), {}, day("2023-02-08T04:00")),
    ("dateFromString", read("2023-02-08", zone="UTC"), {}, day("2023-02-08")),
    ("dateFromString", read("2023-02-08T00:00:00Z", zone="UTC"), {}, day("2023-02-08")),
    ("dateFromString", read("2023-02-08T00:00:00Z", zone=NEW_YORK), {}, Fails(241)),
    ("dateFromString", read("2023 1 1 +01", "%Y %m %d %z", NEW_YORK), {}, Fails(241)),
    ("dateFromString", read("$d", onNull="none"), {}, "none"),
    ("dateFromString", read(None), {}, None),
    ("dateFromString", read(None, "%Y", None, onNull=1), {}, 1),
    ("dateFromString", read("2023-02-08", None), {}, None),
    ("dateFromString", read("2023-02-08", zone="$gone"), {}, None),
    ("dateFromString", read("nonsense", onError="bad"), {}, "bad"),
    ("dateFromString", read("nonsense", "%Y", onError="$d"), {"d": [1]}, [1]),
    ("dateFromString", read(5, onError="bad"), {}, "bad"),
    ("dateFromString", read(5), {}, Fails(
        241, "$dateFromString requires that 'dateString' be a string, found: int with value 5")),
    ("dateFromString", read("2023-02-08", "%", onError="bad"), {}, Fails(18535)),
    ("dateFromString", read("2023-02-08", zone="Nope", onError="bad"), {}, Fails(40485)),
    ("dateFromString", read("2023-02-08", 5, onError="bad"), {}, Fails(
        40684, "$dateFromString requires that 'format' be a string, found: int with value 5")),
    ("dateFromString", {"$dateFromString": "2023"}, {}, Fails(
        40540, "$dateFromString only supports an object as an argument, found: string")),
    ("dateFromString", {"$dateFromString": {}}, {}, Fails(
        40542, "Missing 'dateString' parameter to $dateFromString")),
    ("dateFromString", read("2023", foo=1), {}, Fails(
        40541, "Unrecognized argument to $dateFromString: foo")),
    ("dateFromString", read("2023", zone=5), {}, Fails(40517)),
]  # fmt: skip


@pytest.mark.sweep(step=5)
@table(FROM_STRING)
def test_from_string(case: Case) -> None:
    check(case)


WITHIN = st.integers(int(day("0001-01-02")), int(day("9999-12-30T23:59:59.999")))


@given(WITHIN, st.sampled_from(["UTC", "+05:30", "-0845"]))
def test_from_string_undoes_to_string(ms: int, zone: str) -> None:
    text = run(shown("%Y-%m-%d %H:%M:%S.%L", zone, DatetimeMS(ms)))
    again = read(text, "%Y-%m-%d %H:%M:%S.%L", zone)
    assert exact(run(again)) == exact(DatetimeMS(ms))
    assert exact(run({"$toDate": {"$toString": DatetimeMS(ms)}})) == exact(DatetimeMS(ms))


@given(WITHIN)
def test_every_written_form_reads_back(ms: int) -> None:
    date = DatetimeMS(ms)
    for form in ("%Y-%m-%dT%H:%M:%S.%L%z", "%d %b %Y %H:%M:%S.%L", "%G-W%V-%uT%H:%M:%S.%L"):
        assert exact(run(read(run(shown(form, date=date))))) == exact(date)
    for form in ("%Y %m %d %H%M%S%L", "%u %V %G %H:%M:%S.%L", "%B %d %Y %H %M %S %L"):
        assert exact(run(read(run(shown(form, date=date)), form))) == exact(date)


PLAIN = st.from_regex(
    r"\A[0-2][0-9]{3}-[01][0-9]-[0-3][0-9](([Tt ][0-2][0-9]:[0-6][0-9](:[0-6][0-9](\.[0-9]{1,5})?)?"
    r"[Zz]?)?)\Z",
    alphabet="0123456789-:.TtZz ",
)


@pytest.mark.long
@given(PLAIN, st.sampled_from(["UTC", NEW_YORK, "+05:30"]))
def test_plain_dates_are_read_as_the_scanner_would(text: str, zone: str) -> None:
    quick, code = result_or_code(read(text, zone=zone))
    slow, slow_code = result_or_code(read(f" {text}", zone=zone))
    assert code == slow_code
    assert code or exact(quick) == exact(slow)


@given(st.text("0123456789-/:.T Z+abjunFE@W,", max_size=24), st.sampled_from(["UTC", NEW_YORK]))
def test_any_text_is_a_date_or_a_conversion_failure(text: str, zone: str) -> None:
    result, code = result_or_code(read({"$literal": text}, zone=zone))
    assert type(result) is DatetimeMS or code == 241
