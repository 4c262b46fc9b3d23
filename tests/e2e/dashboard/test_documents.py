"""The Documents tab in Chromium: layouts, queries, editing, downloads and imports."""

from __future__ import annotations

import csv
import gzip
import io
import json
import uuid
from datetime import datetime
from pathlib import Path
from typing import Any

import bson
import pytest
from bson import Binary, Code, Decimal128, Int64, MinKey, ObjectId, Regex, Timestamp, json_util
from bson.datetime_ms import DatetimeMS
from bson.raw_bson import RawBSONDocument
from pymongo.database import Database
from python_calamine import CalamineWorkbook

from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import MARKUP, Page
from support.servers import Server

OID = ObjectId("65f0c0ffee0123456789abcd")
TYPED = {
    "_id": OID,
    "text": "1",
    "int": 1,
    "double": 1.0,
    "long": Int64(2**60 + 1),
    "decimal": Decimal128("1.50"),
    "2026": datetime(2026, 1, 31),
    "2025": None,
    "__proto__": True,
    MARKUP: MARKUP,
    "nested": {"list": [1, "a"]},
}


def test_the_table_shows_types_and_keeps_the_field_order(page: Page, db: Database[Any]) -> None:
    db.typed.insert_many([TYPED, {"_id": 2, "text": 1}])
    page.open("typed", view="table")
    assert page.texts(".documents .column") == [*list(TYPED)[:-1], "nested.list"]
    assert page.texts(".documents .type") == [
        "objectId, int", "string, int", "int", "double", "long", "decimal", "date", "null", "bool",
        "string", "array",
    ]  # fmt: skip
    assert page.rows(".documents") == [
        [
            f'ObjectId("{OID}")', '"1"', "1", "1.0", str(2**60 + 1), "1.50", "2026-01-31", "null",
            "true", f'"{MARKUP}"', '[ 1, "a" ]',
        ],
        ["2", "1", *[""] * 9],
    ]  # fmt: skip
    page.press("View")
    assert f'"{MARKUP}"' in page.text("dialog .document")


def test_the_json_layout_is_exact_extended_json(page: Page, db: Database[Any]) -> None:
    db.typed.insert_one(TYPED)
    page.open("typed")
    assert f'ObjectId("{OID}")' in page.text(".document")
    page.press("JSON")
    page.wait(".document pre")
    assert bson.encode(json_util.loads(page.text(".document pre"))) == bson.encode(TYPED)


def test_a_wide_table_scrolls(page: Page, db: Database[Any]) -> None:
    db.wide.insert_many({f"column {n}": row for n in range(40)} for row in range(30))
    page.open("wide")
    assert len(page.texts(".documents .column")) == 41
    assert page.each(".documents", "node.scrollWidth > node.clientWidth") == [True]
    assert page.each("html", "node.scrollWidth - innerWidth")[0] <= 0


def test_the_query_is_counted_and_kept_in_the_url(page: Page, db: Database[Any]) -> None:
    db.numbers.insert_many({"_id": n, "a b": -n} for n in range(100))
    page.open("numbers")
    query = "{_id: {$gte: 30}, x: {$ne: '&?#/%+'}}"
    page.run(query)
    page.wait(".pager:has-text('1 to 25 of 70')")
    page.press("a b")
    page.wait(".column:has-text('a b ↑')")
    page.press("Next")
    page.wait(".pager:has-text('26 to 50 of 70')")
    page.browser.does("await page.reload()")
    page.wait(".pager:has-text('26 to 50 of 70')")
    assert (page.value("query"), page.rows(".documents")[0]) == (query, ["74", "-74"])
    page.browser.does("await page.goBack()")
    page.wait(".pager:has-text('1 to 25 of 70')")
    page.run("[{$match: {_id: {$lt: 40}}}]")
    page.wait(".pager:has-text('1 to 25 of 40')")
    assert page.texts("[aria-label=Edit]") == []
    page.run("{_id: -1}")
    assert page.text(".result .empty") == "No documents match."


def test_insert_edit_clone_and_delete(page: Page, db: Database[Any]) -> None:
    page.open("fresh")
    assert "does not exist" in page.text(".result .empty")
    page.press("Insert")
    page.fill("text", "{\n  a: oops}")
    page.confirm(error="strings must be quoted (line 2, column 6)")
    page.fill("text", f"[{{n: Long('5'), {json.dumps(MARKUP)}: '</textarea>'}}]")
    page.confirm()
    page.wait("aside a:has-text('fresh')")
    stored = db.fresh.find_one()
    assert bson.encode(stored) == bson.encode(
        {"_id": stored["_id"], "n": Int64(5), MARKUP: "</textarea>"}
    )
    page.press("Edit")
    page.fill("text", page.value("text").replace('Long("5")', "6.0"))
    page.confirm()
    assert page.rows(".documents")[0][1:] == ["6.0", '"</textarea>"']
    page.press("Clone")
    page.confirm()
    assert db.fresh.count_documents({"n": 6, MARKUP: "</textarea>"}) == 2
    page.press("Delete")
    page.press("Cancel")
    assert db.fresh.count_documents({}) == 2
    page.press("Delete")
    page.confirm()
    assert [row["_id"] != stored["_id"] for row in db.fresh.find()] == [True]


def test_an_edit_keeps_hidden_fields_and_concurrent_changes(page: Page, db: Database[Any]) -> None:
    db.things.insert_one({"_id": 1, "a": 1, "hidden": 2})
    page.open("things", projection="{a: 1}")
    page.press("Edit")
    edited = page.value("text").replace("a: 1", "a: 10")
    db.things.update_one({}, {"$set": {"b": 3}})
    page.fill("text", edited)
    page.confirm(error="has changed since you opened it")
    assert page.value("text") == edited
    page.press("Cancel")
    page.press("Edit")
    page.fill("text", page.value("text").replace("a: 1", "a: 10"))
    page.confirm()
    assert db.things.find_one() == {"_id": 1, "a": 10, "hidden": 2, "b": 3}


@pytest.mark.parametrize("document", [
    TYPED,
    {
        "_id": {"a": 1}, "nan": float("nan"), "low": float("-inf"), "zero": -0.0, "big": 1e300,
        "regex": Regex("a/b\\d", "im"), "uuid": Binary(uuid.UUID(int=5).bytes, 4), "bytes": b"\0",
        "time": Timestamp(1, 2), "min": MinKey(), "code": Code("f()"), "old": DatetimeMS(-10**15),
        "ms": DatetimeMS(1_700_000_000_123), "": [], "a.b": {}, "text": "\"'\\\n\u2028\U0001f600",
    },
    {"_id": "x", "stored filter": {"$regex": "a"}},
], ids=["common", "rare", "operator"])  # fmt: skip
def test_saving_changes_only_the_edit(
    dashboard: Dashboard, db: Database[Any], document: dict[str, Any]
) -> None:
    raw = db.get_collection("exact", db.codec_options.with_options(document_class=RawBSONDocument))
    raw.insert_one(document | {"edit": "before"})
    where = {"db": "work", "collection": "exact"}
    (where["key"],) = dashboard.ask("documents", **where)["keys"]
    loaded = dashboard.ask("document", **where)
    text = loaded["text"].replace("before", "after")
    assert dashboard.edit("replace", **where, version=loaded["version"], text=text) == {}
    assert raw.find_one().raw == bson.encode(document | {"edit": "after"})


def test_an_edit_may_change_the_shard_key(dashboard: Dashboard, db: Database[Any]) -> None:
    db.client.admin.command("shardCollection", "work.c", key={"k": "hashed"})
    db.c.insert_one({"_id": 1, "k": "old"})
    where = {"db": "work", "collection": "c"}
    (where["key"],) = dashboard.ask("documents", **where)["keys"]
    version = dashboard.ask("document", **where)["version"]
    assert dashboard.edit("replace", **where, version=version, text="{_id: 1, k: 'new'}") == {}
    assert list(db.c.find()) == [{"_id": 1, "k": "new"}]
    version = dashboard.ask("storedDocument", **where)["version"]
    assert dashboard.edit("delete", **where, version=version) == {"deleted": 1}


def test_a_rejected_write_reports_its_cause(dashboard: Dashboard, db: Database[Any]) -> None:
    where = {"db": "work", "collection": "c"}
    message = dashboard.edit("insert", **where, text="[{_id: 1}, {_id: 1}, {_id: 2}]")
    assert "duplicate key" in message
    assert message.endswith("1 of 3 documents were inserted; the editor has the others.")
    for text in ("", "5", "[]", "[1]", "{} {}", "{a: ObjectId('x')}"):
        assert isinstance(dashboard.edit("insert", **where, text=text), str), text
    assert dashboard.ask("documents", **where, projection="{_id: 'x'}")["keys"] == [None]
    (where["key"],) = dashboard.ask("documents", **where)["keys"]
    version = dashboard.ask("document", **where)["version"]
    assert "immutable" in dashboard.edit("replace", **where, version=version, text="{_id: 2}")
    assert list(db.c.find()) == [{"_id": 1}]
    db.c.delete_many({})
    assert dashboard.edit("delete", **where) == "the document no longer exists"


def test_opening_a_link_does_not_write(page: Page, server: Server, db: Database[Any]) -> None:
    db.source.insert_one({})
    with Dashboard(server.uri, "--allowWrites") as writing:
        other = Page(page.browser, writing)
        other.visit(writing.edit_url)
        other.wait(".cluster")
        other.open("source", query="[{$out: 'copy'}]")
        assert "only when you press Run" in other.text(".result .error")
        assert db.list_collection_names() == ["source"]
        other.press("Run")
        other.wait("aside a:has-text('copy')")


def test_a_download_has_all_results(page: Page, db: Database[Any], tmp_path: Path) -> None:
    db.sales.insert_many({"_id": n, "=a": "=1+1", "big": Int64(n), "x": 0} for n in range(60))
    page.open("sales", query="{_id: {$gte: 20}}", sort="{_id: -1}", projection="{x: 0}")
    expected = list(db.sales.find({"_id": {"$gte": 20}}, {"x": 0}).sort("_id", -1))
    for kind in ("json", "canonical", "csv", "xlsx"):
        page.press("Download")
        page.click(f"[value={kind}]")
        page.download("dialog [name=confirm]", tmp_path / kind)
    assert json.loads((tmp_path / "json/work.sales.json").read_text()) == expected
    canonical = json_util.loads((tmp_path / "canonical/work.sales.json").read_text())
    assert list(map(bson.encode, canonical)) == list(map(bson.encode, expected))
    rows = list(csv.reader(io.StringIO((tmp_path / "csv/work.sales.csv").read_text())))
    assert (len(rows), rows[0], rows[1]) == (41, ["_id", "'=a", "big"], ["59", "'=1+1", "59"])
    sheet = CalamineWorkbook.from_path(tmp_path / "xlsx/work.sales.xlsx").get_sheet_by_index(
        0, load_merged_cells=False
    )
    assert sheet.to_python()[1:] == [list(row.values()) for row in expected]


def test_a_dropped_file_is_previewed_and_imported(page: Page, db: Database[Any]) -> None:
    page.visit(f"{page.dashboard.url}#/data")
    content = f"Name;Preis (EUR, netto);PLZ;{MARKUP}\nLampe;12,5;01067;a\nTür;3;80331;b\n"
    page.drop("preise.csv.gz", gzip.compress(content.encode()))
    page.wait("dialog .documents")
    assert "delimiter ';'" in page.text(".detected")
    assert page.rows("dialog .documents")[0] == ['"Lampe"', "12.5", '"01067"', '"a"']
    assert page.value("collection") == "preise"
    page.fill("db", "work")
    assert db.list_collection_names() == []
    page.confirm()
    assert page.text("h1") == "work.preise"
    assert list(db.preise.find({}, {"_id": 0})) == [
        {"Name": "Lampe", "Preis (EUR, netto)": 12.5, "PLZ": "01067", MARKUP: "a"},
        {"Name": "Tür", "Preis (EUR, netto)": 3, "PLZ": "80331", MARKUP: "b"},
    ]


def test_the_options_settle_the_doubts_of_an_import(page: Page, db: Database[Any]) -> None:
    page.open("c")
    page.drop("sales.csv", b"day,n\n1/2/2024,10\n3/4/2024,20\n5/6/2024,\nTotal,30\n")
    page.wait("dialog .preview .error:has-text('--totals')")
    page.browser.does("await page.selectOption('dialog [name=totals]', value)", "skip")
    page.wait("dialog .preview .error:has-text('--dateOrder')")
    page.browser.does("await page.selectOption('dialog [name=dateOrder]', value)", "dmy")
    page.wait("dialog .documents")
    page.confirm()
    assert [(one["day"].month, one["n"]) for one in db.c.find()] == [(2, 10), (4, 20), (6, None)]


def test_import_reports_bad_files_and_lost_documents(
    page: Page, db: Database[Any], tmp_path: Path
) -> None:
    db.c.insert_one({"_id": 1})
    page.open("c")
    page.drop("broken.json", b'{"_id": 2}\n{"_id": ')
    page.wait("dialog .preview .error:has-text('line 2')")
    assert page.each("[name=confirm]", "node.disabled") == [True]
    page.press("Cancel")
    (tmp_path / "pipes.csv").write_text("_id~a\n1~x\n3~y\n")
    page.browser.does(
        "const chooser = page.waitForEvent('filechooser');"
        "await page.click('.toolbar >> text=Import');"
        "await (await chooser).setFiles(value)",
        str(tmp_path / "pipes.csv"),
    )
    page.wait("dialog .documents")
    page.click("dialog summary")
    page.fill("delimiter", "~")
    page.click("dialog h2")
    page.wait("dialog .documents th:nth-child(2)")
    page.click("dialog [name=confirm]")
    page.wait("dialog:has-text('1 document could not be imported') .error:has-text('duplicate')")
    assert list(db.c.find()) == [{"_id": 1}, {"_id": 3, "a": "y"}]
