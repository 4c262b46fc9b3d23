"""What is typed is stored as it was meant, and what is shown is true."""

from __future__ import annotations

from datetime import datetime

import pytest
from gridfs import GridFSBucket
from pymongo import MongoClient

from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import Page
from support.servers import Server

pytestmark = pytest.mark.long
IN_SECOND_TAB = """
const tab = await context.newPage();
await tab.goto(value[0]);
const body = JSON.stringify({user: value[1], password: 'secret'});
await tab.evaluate((body) => fetch('/api/login', {method: 'POST', body}), body);
await tab.close();
"""


def edit_cell(page, row, column, text):
    cell = f"tbody tr:nth-child({row}) td:nth-child({column})"
    page.browser.does("await page.dblclick(value)", f"{cell} .v")
    page.browser.does("await page.fill(value[0], value[1])", [f"{cell} [name=value]", text])


def test_a_cell_takes_a_type_of_its_column_and_says_so(page, db):
    db.c.insert_many(
        [{"_id": 1, "zip": None, "price": 5, "ok": True}, {"_id": 2, "zip": "80331", "price": 2.5}]
    )
    for column, text, saved in [
        (2, "01067", 'zip as string: "01067"'),
        (3, "119.50", "price as double: 119.5"),
    ]:
        page.open("c")
        edit_cell(page, 1, column, text)
        page.keys("Enter")
        page.wait(f".toast:has-text('Saved {saved}')")
    page.open("c")
    edit_cell(page, 1, 4, "yes")
    page.keys("Enter")
    page.wait(".in-place .error:has-text('true or false')")
    page.fill("value", "01067")
    page.click("[name=changeType]")
    page.press("Save")
    page.wait(".in-place .error:has-text('leading zero')")
    assert db.c.find_one(1) == {"_id": 1, "zip": "01067", "price": 119.5, "ok": True}


def test_saving_a_cell_keeps_the_text_of_the_others(page, db):
    db.c.insert_many({"_id": n, "a": "old"} for n in range(3))
    page.open("c")
    edit_cell(page, 1, 2, "first")
    edit_cell(page, 2, 2, "second")
    page.keys("Enter")
    page.wait("td .v:has-text('second')")
    assert page.value("value") == "first"
    page.run("{_id: 2}")
    page.wait(".unsaved")
    page.press("Save")
    page.wait(".toast:has-text('first')")
    assert [row["a"] for row in db.c.find()] == ["first", "second", "old"]


def test_a_saved_query_is_replaced_only_after_a_question(page, db):
    page.open("c")
    for query in ("{a: 1}", "{a: 2}"):
        page.run(query)
        page.press("Queries")
        page.fill("name", "mine")
        page.click("dialog [name=confirm]")
    page.wait("dialog .notice:has-text('replaces the saved query mine: {a: 1}')")
    page.confirm()
    page.press("Queries")
    assert page.texts(".saved code") == ["{a: 2}"]


def test_a_file_that_is_dropped_on_a_bucket_is_uploaded(page, db):
    GridFSBucket(db).upload_from_stream("first", b"")
    page.open("fs.files", "files")
    page.drop("a.csv", b"a,b\n1,2\n")
    page.confirm()
    assert GridFSBucket(db).open_download_stream_by_name("a.csv").read() == b"a,b\n1,2\n"
    assert db.fs.files.count_documents({}) == 2


def test_a_time_series_offers_only_what_it_allows(page, db):
    db.create_collection("c", timeseries={"timeField": "at", "metaField": "m"})
    db.c.insert_many({"at": datetime(2026, 1, n), "m": "a", "v": n} for n in (1, 2, 3))
    page.open("c")
    assert page.texts("[data-cell], [aria-label=Edit]") == []
    page.press("Delete")
    page.confirm()
    page.press("Update all")
    page.fill("update", "{$set: {m: 'b'}}")
    page.press("Preview")
    page.wait(".change")
    page.confirm()
    assert [row["m"] for row in db.c.find()] == ["b", "b"]
    page.press("Delete all")
    page.confirm()
    assert (db.c.count_documents({}), page.texts("#undo")) == (0, [])
    page.run("[{$merge: 'other'}]")
    assert "--allowWrites" in page.text(".result .error")
    assert "read-only" not in page.text(".result .error")


@pytest.mark.parametrize(
    "rest",
    [
        "",
        ", {$project: {_id: 0, y: '$_id.year', m: '$_id.month', n: 1}}",
        ", {$project: {_id: 0, period: '$_id', n: 1}}",
        ", {$replaceWith: {$mergeObjects: ['$_id', {n: '$n'}]}}",
    ],
)
def test_a_chart_has_a_bar_for_each_group(page, db, rest):
    db.c.insert_many({"y": y, "m": m, "n": y + m} for y in (2024, 2025) for m in range(1, 13))
    page.open(
        "c",
        "chart",
        query=f"[{{$group: {{_id: {{year: '$y', month: '$m'}}, n: {{$sum: '$n'}}}}}}{rest}]",
    )
    expected = [[f"{y}, {m}", str(y + m)] for y in (2024, 2025) for m in range(1, 13)]
    assert page.rows(".chart-values") == expected


def test_a_bar_that_combines_groups_says_so(page, db):
    db.c.insert_many({"city": city, "kind": kind} for city in "ab" for kind in "xyz")
    group = "{$group: {_id: ['$city', '$kind'], kind: {$first: '$kind'}, n: {$sum: 1}}}"
    page.open("c", "chart", query=f"[{group}]", by="kind")
    assert "A bar combines all groups that have the same kind." in page.text(".result")


@pytest.mark.parametrize(
    "stage",
    [
        "{$search: {index: 'NAME', text: {query: 'lamp', path: 't'}}}",
        "{$vectorSearch: {index: 'NAME_v', path: 'v', queryVector: [1, 0], exact: true, limit: 2}}",
    ],
)
def test_a_search_has_true_totals_and_names_a_missing_index(page, db, stage):
    db.c.insert_many({"t": text, "v": [1.0, 0.5]} for text in ("lamp", "red lamp", "desk"))
    vector = {"type": "vector", "path": "v", "numDimensions": 2, "similarity": "cosine"}
    db.c.create_search_index({"name": "right", "definition": {"mappings": {"dynamic": True}}})
    db.c.create_search_index(
        {"name": "right_v", "type": "vectorSearch", "definition": {"fields": [vector]}}
    )
    page.open("c", "plan", query=f"[{stage.replace('NAME', 'right')}]")
    assert page.texts(".steps .legend span")[0] == "2 returned"
    assert "examined" not in "".join(page.texts(".steps"))
    page.open("c", query=f"[{stage.replace('NAME', 'wrong')}]")
    assert "Its search indexes are: right, right_v." in page.text(".result .notice")


def test_nothing_is_cut_at_1280_pixels(page, db):
    db.c.insert_many({"_id": n} for n in range(2000))
    db.command("createRole", "regional-reporting-analyst", privileges=[], roles=[])
    page.resize(1280)
    page.open("c")
    assert page.each(".pager select", "node.offsetWidth")[0] > 110
    page.go("users", ".roles .path")
    lines = "(r => (r.selectNodeContents(node), r.getClientRects().length))(new Range())"
    counts = page.each(".roles td.path", lines)
    db.command("dropRole", "regional-reporting-analyst")
    assert max(counts) == 1


def test_the_tabs_of_a_browser_follow_its_login(page, tmp_path):
    with Server.up(tmp_path / "data", "--auth") as server:
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "root", pwd="secret", roles=["root"])
        with MongoClient(server.uri, username="root", password="secret") as root:
            root.admin.command("createUser", "ann", pwd="secret", roles=["read"])
        with Dashboard(server.uri) as dashboard:
            page = Page(page.browser, dashboard)
            page.go("users", "#login")
            page.browser.does(IN_SECOND_TAB, [dashboard.url, "root"])
            page.click(".users tr:has(.path:has-text('root')) button:text-is('Edit')")
            page.fill("password", "better")
            page.confirm()
            page.press("Add user")
            page.fill("name", "bob")
            page.fill("roleDb", "work")
            page.confirm(error="password: a value is required")
            page.browser.does(IN_SECOND_TAB, [dashboard.url, "ann"])
            page.wait("body:has(#account:text-is('ann@admin')) .users .gap")
            assert (page.texts(".users td.path"), page.texts("dialog")) == (["ann"], [])
            page.log_out()
            server.stop()
            page.wait("#login .outage:has-text('No server answers')")
