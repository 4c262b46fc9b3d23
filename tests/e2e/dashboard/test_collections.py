"""A collection's summary, schema and indexes in Chromium, and index suggestions."""

from __future__ import annotations

import json
from typing import Any

import pytest
from pymongo.database import Database

from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import MARKUP, Page
from psdb.dashboard.data.index_advice import suggest_indexes
from psdb.notation.parser import parse
from support.servers import Server
from support.waiting import wait_until

SLOW = "sleep(1); return true"


def test_kind_size_and_options(page: Page, db: Database[Any]) -> None:
    db.create_collection("plain", validator={"a": {"$ne": MARKUP}})
    db.plain.insert_many({"_id": n} for n in range(10))
    db.create_collection("ring", capped=True, size=4096)
    db.create_collection("series", timeseries={"timeField": "at"})
    db.create_collection(MARKUP, viewOn="plain", pipeline=[{"$match": {"_id": 1}}])
    db.client.admin.command("shardCollection", "work.spread", key={"k": "hashed"})
    size = db.command("collStats", "plain")["size"]
    for name, kind, facts in (
        ("plain", "collection", ["10 documents", f"{size} B of data", "1 index", f'"{MARKUP}"']),
        ("ring", "capped collection", ["4096"]),
        ("series", "time series", ['timeField: "at"']),
        ("spread", "sharded collection", ['{ k: "hashed" }', "2 indexes"]),
        ("absent", "does not exist", []),
        (MARKUP, "view", ['"plain"', "[ { $match: { _id: 1 } } ]"]),
    ):
        page.open(name)
        assert page.text(".summary .kind") == kind
        assert page.texts(".result .error") == []
        for fact in facts:
            assert fact in page.text(".summary")
    assert page.texts("[aria-label=Edit], button:text-is('Insert')") == []
    page.browser.does("await page.fill('aside input', 'work.<')")
    page.wait("aside a")
    assert page.texts("aside a") == [f"{MARKUP}view"]
    for name, tab in (("series", "indexes"), ("absent", "indexes"), ("absent", "schema")):
        page.open(name, tab)
        assert page.texts(".result .error") == []


def test_the_schema_is_inferred(page: Page, db: Database[Any]) -> None:
    db.c.insert_many(
        {"_id": n, "zip": "01067" if n == 0 else 80331, "items": [{"a.b": 1.5}, {"a.b": 1.5}]}
        | ({MARKUP: MARKUP} if n < 2 else {})
        for n in range(4)
    )
    page.open("c", "schema")
    assert {row[0]: row[1:] for row in page.rows(".schema")} == {
        "_id": ["int", "100%", "4", "0 to 3"],
        "zip": ["int 75%string 25%", "100%", "2", '80331 (3), "01067"'],
        "items": ["array of object", "100%", "", ""],
        'items."a.b"': ["double", "100%", "1", "1.5 (8)"],
        MARKUP: ["string", "50%", "1", f'"{MARKUP}" (2)'],
    }
    page.run("{_id: 3}")
    assert [row[0] for row in page.rows(".schema")] == ["_id", "zip", "items", 'items."a.b"']


def test_indexes_are_created_counted_and_dropped(page: Page, db: Database[Any]) -> None:
    db.c.insert_many({"a": 1, MARKUP: n} for n in range(3))
    page.open("c", "indexes")
    page.press("Create index")
    page.fill("keys", "{a: 1}")
    page.click("[name=unique]")
    page.confirm(error="duplicate key")
    page.fill("keys", json.dumps({MARKUP: -1}))
    page.fill("options", "{sparse: true}")
    page.confirm()
    name = f"{MARKUP}_-1"
    assert db.c.index_information()[name] == {
        "v": 2, "key": [(MARKUP, -1)], "unique": True, "sparse": True,
    }  # fmt: skip
    for n in range(3):
        db.c.find_one({MARKUP: n})
    page.open("c", "indexes")
    _, row = page.rows(".indexes")
    assert row[:2] == [name, f'{{ "{MARKUP}": -1 }}']
    assert sorted(page.texts(".indexes .badge")) == ["sparse", "unique"]
    assert row[3].endswith("B")
    assert row[4].startswith("3 since ")
    assert page.dashboard.edit("dropIndex", db="work", collection="c", name="*") == "name one index"
    page.press("Drop")
    page.confirm()
    assert list(db.c.index_information()) == ["_id_"]


def test_a_slow_scan_leads_to_its_index(page: Page, db: Database[Any], server: Server) -> None:
    db.orders.insert_many({"city": MARKUP, "total": n, "at": -n} for n in range(300))
    query = {"total": {"$gt": 5}, "city": MARKUP, "$where": SLOW}
    list(db.orders.find(query, batch_size=1000).sort("at", -1))
    row = ".slow tr:has-text('work.orders')"
    page.wait(f"{row} .suggestion")
    (shown,) = page.texts(f"{row} .filter > a")
    assert shown.startswith(f'{{ total: {{ $gt: 5 }}, city: "{MARKUP}", $where: ')
    assert shown.endswith("sort { at: -1 }")
    # The server is shared, and its log names the collections of other tests if they were slow.
    logged = [line for line in server.log_text().splitlines() if '"work.orders"' in line]
    assert logged
    assert "onerror" not in "".join(logged)
    page.click(f"{row} .suggestion a")
    assert page.value("keys") == "{ city: 1, at: -1, total: 1 }"
    page.confirm()
    assert "COLLSCAN" not in str(db.orders.find({"city": "x"}).sort("at", -1).explain())
    page.open("orders", "plan", query="{other: 7}")
    assert page.texts(".suggestion a") == ["{ other: 1 }"]
    page.run("{city: 'x'}")
    assert page.texts(".suggestion") == []


@pytest.mark.long
def test_a_click_survives_a_new_slow_operation(page: Page, db: Database[Any]) -> None:
    def run_slowly(name: str) -> None:
        db[name].insert_one({})
        db[name].find_one({"$where": "sleep(150); return true"})

    run_slowly("clicked")
    page.browser.does("await page.hover(value)", ".slow tr:has-text('work.clicked') .filter > a")
    page.browser.does("await page.mouse.down()")
    run_slowly("later")
    page.browser.does("""
        await page.waitForResponse(async (reply) => (
          reply.url().endsWith('slowShapes') && (await reply.text()).includes('work.later')));
        await page.waitForResponse('**/api/news');
        await page.mouse.up();
    """)
    page.wait(".tabs [aria-current]:text-is('Plan')")


@pytest.mark.long
def test_slow_writes_show_their_filter_only(dashboard: Dashboard, db: Database[Any]) -> None:
    db.writes.insert_many({"n": 1} for _ in range(300))
    db.writes.update_many({"n": 1, "$where": SLOW}, {"$set": {"secret": "hush"}})
    db.writes.count_documents({"n": {"$in": list(range(2000))}, "$expr": {"$function": {
        "body": f"function () {{ {SLOW} }}", "args": [], "lang": "js",
    }}})  # fmt: skip

    def slow() -> dict[str, Any]:
        rows = dashboard.ask("news").get("slow", [])
        rows = {row["command"]: row for row in rows if row["ns"] == "work.writes" and row["plan"]}
        return rows if {"update", "aggregate"} <= rows.keys() else {}

    rows = wait_until(slow, "both operations are listed", seconds=20)
    assert rows["update"]["filter"].startswith("{ n: 1, $where")
    assert rows["update"]["suggestedIndexes"] == ["{ n: 1 }"]
    assert rows["aggregate"]["truncated"]
    assert "hush" not in str(db.client.admin.command("getLog", "slowQueries"))


@pytest.mark.parametrize(("query", "expected"), [
    ("{filter: {a: {$lt: 1}, b: {$in: [1]}}, sort: {c: -1}}", ["{ b: 1, c: -1, a: 1 }"]),
    ("{filter: {$and: [{'x.y': 1}, {b: {$ne: 1}}]}}", ['{ "x.y": 1 }']),
    ("{filter: {$or: [{a: 1}, {b: {$gt: 1}}]}}", ["{ a: 1 }", "{ b: 1 }"]),
    ("{filter: {a: {$elemMatch: {b: 1}}}}", ['{ "a.b": 1 }']),
    ("{filter: {a: /^ab/}}", ["{ a: 1 }"]),
    ("{filter: {}, sort: {a: -1}}", ["{ a: -1 }"]),
    ("{pipeline: [{$match: {a: 1}}, {$sort: {b: 1}}, {$limit: 1}, {$match: {c: 1}}]}",
     ["{ a: 1, b: 1 }"]),
    ("{filter: {$or: [{a: 1}, {b: /x/}]}}", []),
    ("{filter: {a: /^ab/i, b: {$ne: 1}, $where: 'true'}}", []),
    ("{filter: {}}", []),
])  # fmt: skip
def test_suggested_indexes_avoid_the_scan(
    db: Database[Any], query: str, expected: list[str]
) -> None:
    arguments = parse(query)
    assert suggest_indexes(arguments) == expected
    db.c.insert_one({})
    for keys in expected:
        db.c.create_index(parse(keys))
    command = {"aggregate": "c", "cursor": {}} if "pipeline" in arguments else {"find": "c"}
    plan = db.command("explain", command | arguments, verbosity="queryPlanner")
    assert ("COLLSCAN" in str(plan)) == (not expected)
