"""The shortcuts for regular date strings give the results and errors of the general parsers."""

import random
from functools import partial

import pytest

from psdb_base.errors import MongoError
from psdb_query.dates import format_parser, scanner
from psdb_query.dates.timezones import find_zone

ZONES = [find_zone(name) for name in ("UTC", "+05:45", "Europe/Berlin")]


def outcome(parse, *arguments):
    try:
        return parse(*arguments)
    except MongoError as error:
        return error.message


def parts(rng):
    return {
        "Y": rng.choice(["0000", "0001", "1900", "1969", "2024", "2025", "9999"]),
        "m": rng.choice(["00", "02", "03", "10", "12", "13"]),
        "d": rng.choice(["00", "01", "26", "29", "30", "31", "32"]),
        "H": rng.choice(["00", "02", "23", "24"]),
        "M": rng.choice(["00", "30", "59", "60"]),
        "S": rng.choice(["00", "59", "60"]),
        "L": rng.choice(["000", "007", "999"]),
    }


@pytest.mark.parametrize("separator", "T ")
def test_iso_8601(separator):
    rng = random.Random(1)
    for _ in range(1500):
        time = rng.choice(["{H}:{M}", "{H}:{M}:{S}", "{H}:{M}:{S}.{L}", "{H}:{M}:{S}.9999999"])
        offset = rng.choice(["", "Z", "+00:00", "-03:30", "+0545", "+19:59"])
        text = rng.choice(["", *[separator + time + offset] * 5])
        text, zone = f"{{Y}}-{{m}}-{{d}}{text}".format_map(parts(rng)), rng.choice(ZONES)
        assert outcome(scanner.scan_date, text, zone) == outcome(scanner._scan, text, zone), text


@pytest.mark.parametrize(
    "form", ["%Y-%m-%d", "%d.%m.%Y %H:%M", "%Y%m%d%H%M%S%L", "é%m/%d/%Y%%{%S}"]
)
def test_formats(form, monkeypatch):
    rng, cases = random.Random(2), []
    for _ in range(500):
        text = form.replace("%%", "\0")
        for letter, digits in parts(rng).items():
            text = text.replace(f"%{letter}", digits)
        cases.append((text.replace("\0", "%"), rng.choice(ZONES), form))
    found = [outcome(format_parser.read_date, *case) for case in cases]
    assert format_parser._regular_form(form)
    monkeypatch.setattr(format_parser, "_regular_form", lambda _form: None)
    assert found == [outcome(format_parser.read_date, *case) for case in cases]


def test_the_shape_of_a_text_keeps_each_form_that_matches_it():
    rng = random.Random(3)
    words = [*"-/.:,+ Tt@W", " ", "Jan", "sept", "IV", "pm", "a.m.", "GMT", "th", "monday", "days"]

    def piece():
        return rng.choice([*parts(rng).values(), str(rng.randrange(400)), *rng.sample(words, 8)])

    usual = ["{d}.{m}.{Y} {H}:{M}:{S}", "{m}/{d}/{Y}", "{Y}{m}{d}T{H}{M}{S}", "{d}-Jan-{Y} {H}.{M}"]
    texts = [rng.choice(usual).format_map(parts(rng)) for _ in range(500)]
    texts += ["".join(piece() for _ in range(rng.randint(1, 7))) for _ in range(3000)]
    found = [outcome(partial(scanner.scan_date, by_shape=True), text, ZONES[0]) for text in texts]
    assert found == [outcome(scanner.scan_date, text, ZONES[0]) for text in texts]


@pytest.mark.parametrize("text", ["2ndIV2020", "2ndApr2020", "2nd April 2020", "Apr2nd2020"])
def test_a_month_may_follow_the_suffix_of_a_day(text):
    assert scanner.scan_date(text, ZONES[0]) == scanner.scan_date("2020-04-02", ZONES[0])
