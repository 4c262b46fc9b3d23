"""An edit keeps the value's type, from the text that the page displays to the stored bytes."""

from __future__ import annotations

from datetime import datetime

import pytest
from bson import Binary, Code, Decimal128, Int64, MaxKey, MinKey
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from e2e.dashboard.dashboards import Dashboard
from psdb.dashboard.data.cell_text import read_like
from psdb.dashboard.data.display import display_text
from psdb_base.documents.values import UNDEFINED, DBPointer, Symbol
from psdb_base.encoding.bson_codec import decode, encode
from support import strategies as values

# A column of one type has bare values, and a column of several has mongosh notation.
DISPLAYED = """
return page.evaluate(async (texts) => {
  const {documentTable} = await import('/document_table.js');
  const {parseExtendedJson} = await import('/extended_json.js');
  return texts.map((text) => [[], ['{"v": [[]]}', '{"v": true}']].map((others) => (
    documentTable([text, ...others].map(parseExtendedJson)).querySelector('td').textContent)));
}, value);
"""
ELEMENTS = st.one_of(values.ints(), values.finite_floats(), values.texts(), values.dates())
DOCUMENTS = st.dictionaries(
    values.plain_names(), ELEMENTS | st.lists(ELEMENTS, max_size=2), max_size=3
)
BY_TYPE = {
    0x01: values.floats(),
    0x02: values.texts(),
    0x03: DOCUMENTS,
    0x04: st.lists(ELEMENTS | DOCUMENTS, max_size=3),
    0x05: values.binaries() | st.uuids().map(Binary.from_uuid),
    0x06: st.just(UNDEFINED),
    0x07: values.object_ids(),
    0x08: st.booleans(),
    0x09: values.dates(),
    0x0A: st.none(),
    0x0B: values.regexes(),
    0x0C: st.builds(DBPointer, values.texts(), values.object_ids()),
    0x0D: values.texts().map(Code),
    0x0E: values.texts().map(Symbol),
    0x0F: st.builds(Code, values.texts(), DOCUMENTS),
    0x10: st.integers(-(2**31), 2**31 - 1),
    0x11: values.timestamps(),
    0x12: st.integers(-(2**63), 2**63 - 1).map(Int64),
    0x13: values.any_decimals(),
    0x7F: st.just(MaxKey()),
    0xFF: st.just(MinKey()),
}


@pytest.mark.long
@settings(max_examples=40, suppress_health_check=list(HealthCheck), deadline=None)
@given(st.fixed_dictionaries(BY_TYPE))
def test_the_displayed_form_of_each_type_gives_the_same_bytes(page, by_type):
    stored = {number: encode({"v": value}) for number, value in by_type.items()}
    forms = page.browser.does(DISPLAYED, [display_text(decode(raw)) for raw in stored.values()])
    for (number, raw), (bare, notation) in zip(stored.items(), forms, strict=True):
        assert raw[4] == number
        # A column of documents is split into their fields, which have cells of their own.
        for text in {notation} if number == 0x03 else {bare, notation}:
            assert encode({"v": read_like(decode(raw)["v"], text)}) == raw, text


def test_typed_text_is_stored_with_the_type_of_its_cell(page, db):
    db.c.insert_one({"_id": 1, "day": datetime(2020, 1, 1), "zip": "x", "price": Decimal128("1")})

    def edit(column, text):
        page.open("c")
        page.browser.does("await page.dblclick(value)", f"td:nth-child({column}) .v")
        page.fill("value", text)
        page.keys("Enter")

    for column, name, text in [
        (2, "day", "2025-10-27"),
        (3, "zip", "02139"),
        (4, "price", "21.50"),
    ]:
        edit(column, text)
        page.wait(f".toast:has-text('Saved {name}')")
    edit(2, "1988")
    page.wait(".in-place .error:has-text('expected a date in UTC')")
    expected = {"day": datetime(2025, 10, 27), "zip": "02139", "price": Decimal128("21.50")}
    assert db.c.find_one({}, {"_id": 0}) == expected
    page.run("{day: {$gte: 2025-06-01}}")
    assert "ISODate(" in page.text(".result .error")


@pytest.mark.long
def test_a_date_is_in_utc_whatever_the_zone_of_the_machine(server, db, monkeypatch):
    monkeypatch.setenv("TZ", "EST5EDT,M3.2.0,M11.1.0")
    where, typed = {"db": "work", "collection": "c"}, 'new Date("2025-10-27 14:30")'
    with Dashboard(server.uri, cold=True) as dashboard:
        dashboard.edit("insert", **where, text="{_id: 1, at: new Date(2025, 9, 27)}")
        assert db.c.distinct("at") == [datetime(2025, 10, 27)]
        cell = where | {"key": dashboard.ask("documents", **where)["keys"][0], "path": ["at"]}
        version = dashboard.ask("value", **cell)["version"]
        dashboard.edit("setValue", **cell, version=version, text=typed)
        assert db.c.distinct("at") == [datetime(2025, 10, 27, 14, 30)]
        assert dashboard.ask("count", **where, filter=f"{{at: {typed}}}") == {"count": 1}
