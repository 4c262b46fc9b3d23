"""Help with queries and edits in Chromium: completion, history, stages and in-place editing."""

from __future__ import annotations

import json
import uuid
from datetime import datetime
from typing import Any

import pytest
from bson import Binary, Decimal128, Int64, ObjectId
from pymongo.database import Database

from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import MARKUP, Page
from psdb.dashboard.data.display import DOCUMENT_BYTES, display_text

WHERE = {"db": "work", "collection": "c"}


def test_fields_and_operators_are_completed_and_highlighted(page: Page, db: Database[Any]) -> None:
    db.c.insert_many({"ship": {"city": city}, f"s{MARKUP}": 1} for city in ("York", "Bern"))
    page.open("c")
    page.click("[name=query]")
    page.type("{s")
    page.wait(".completions li")
    assert page.texts(".completions:popover-open li") == [
        "shipfield",
        "ship.cityfield",
        f"s{MARKUP}field",
    ]
    page.keys("ArrowDown", "ArrowDown", "Enter")
    page.type(": {$reg")
    page.wait(".completions:popover-open li:has-text('$regex')")
    page.keys("Tab")
    page.type(": 'Y'}}")
    assert page.value("query") == """{"ship.city": {$regex: 'Y'}}"""
    assert page.texts(".query .token") == ["$regex", "'Y'"]
    page.keys("Enter")
    page.wait(".pager:has-text('1 to 1 of 1')")


def test_queries_are_remembered_and_saved(page: Page, db: Database[Any]) -> None:
    db.c.insert_many({"_id": n} for n in range(3))
    page.open("c")
    for query in ("{_id: 1}", "{_id: 2}", "{_id: 1}"):
        page.run(query)
    page.press("Queries")
    assert page.texts(".recent code") == ["{_id: 1}", "{_id: 2}"]
    page.fill("name", MARKUP)
    page.confirm()
    page.open("c")
    page.browser.does("await page.reload()")
    page.press("Queries")
    page.click(".saved button")
    page.wait(".pager:has-text('1 to 1 of 1')")
    assert page.value("query") == "{_id: 1}"


def test_each_stage_shows_its_output(page: Page, db: Database[Any]) -> None:
    db.c.insert_many({"_id": n} for n in range(9))
    page.open("c", query="[{$skip: 1}, {$count: 'n'}, {$set: {n: {$bad: 1}}}, {$limit: 1}]")
    page.click(".tabs >> text=Stages")
    page.wait(".stage")
    assert page.texts(".stage h3") == [
        "1. $skipthe first 5 documents",
        "2. $count1 document",
        "3. $set",
    ]
    assert (page.rows(".stage")[-1], "$bad" in page.text(".stage .error")) == (["8"], True)
    page.run("[{$out: 'copy'}]")
    assert "not previewed" in page.text(".stage .error")
    assert db.list_collection_names() == ["c"]


@pytest.mark.long
def test_the_filter_takes_the_current_time(dashboard: Dashboard, db: Database[Any]) -> None:
    db.c.insert_one({"at": datetime(2001, 1, 1), "n": 300})
    dashboard.edit("insert", **WHERE, text="{at: new Date(), n: 5*60}")
    recent = "{at: {$gt: new Date(Date.now() - 86400000), $lte: new Date()}, n: 5*60}"
    assert dashboard.ask("count", **WHERE, filter=recent) == {"count": 1}
    assert "inside find(…)" in dashboard.ask("count", **WHERE, filter="db.c.find({})")


def test_a_value_is_edited_in_place(page: Page, db: Database[Any]) -> None:
    db.c.insert_one({"_id": 1, "a": {"n": Int64(5)}, "list": ["x", "y"], "other": 0})
    page.open("c", view="table")
    page.browser.does("await page.dblclick('.documents .v:text-is(\"5\")')")
    assert page.value("value") == 'Long("5")'
    db.c.update_one({}, {"$inc": {"other": 1}})
    page.fill("value", "Long(6)")
    page.keys("Enter")
    page.wait(".documents .v:text-is('6')")
    page.press("List")
    page.browser.does("await page.dblclick(value)", """.document .v:text-is('"y"')""")
    page.fill("value", "'mine'")
    db.c.update_one({}, {"$set": {"list.1": "theirs"}})
    page.press("Save")
    page.wait(".in-place .error:has-text('has changed')")
    stored = db.c.find_one()
    assert stored == {"_id": 1, "a": {"n": 6}, "list": ["x", "theirs"], "other": 1}
    assert type(stored["a"]["n"]) is Int64


def test_a_cell_keeps_its_type_unless_that_is_changed(page: Page, db: Database[Any]) -> None:
    db.c.insert_one({"_id": 1, "day": datetime(2025, 1, 2)})
    page.open("c", view="table")
    page.browser.does("await page.dblclick(value)", ".documents .v:text-is('2025-01-02')")
    page.fill("value", "2025-10-27")
    page.keys("Enter")
    page.browser.does("await page.dblclick(value)", ".documents .v:text-is('2025-10-27')")
    assert db.c.find_one()["day"] == datetime(2025, 10, 27)
    page.fill("value", "7")
    page.press("Save")
    page.wait(".in-place .error:has-text('expected a date')")
    page.click("[name=changeType]")
    page.press("Save")
    page.wait(".documents .v:text-is('7')")
    assert db.c.find_one()["day"] == 7


def test_escape_asks_before_it_discards_text(page: Page, db: Database[Any]) -> None:
    key = uuid.UUID(int=5)
    db.c.insert_one({"_id": Binary(key.bytes, 4)})
    page.open("c")
    page.press("Edit")
    assert page.value("text") == f'{{\n  _id: UUID("{key}")\n}}'
    page.keys("Escape")
    page.browser.does("await page.locator('dialog').waitFor({state: 'detached'})")
    page.press("Edit")
    page.fill("text", "{a: 1}")
    page.keys("Escape", "Escape", "Escape")  # Playwright declines each question
    assert page.value("text") == "{a: 1}"
    page.browser.does("page.once('dialog', (question) => question.accept())")
    page.keys("Escape")
    page.browser.does("await page.locator('dialog').waitFor({state: 'detached'})")


def test_only_the_long_values_of_a_document_are_shortened(page: Page, db: Database[Any]) -> None:
    db.c.insert_one({"_id": 1, "data": bytes(261_120), "text": "x" * 5000, "a": [0] * 900, "n": 7})
    page.open("c", view="table")
    assert page.texts(".documents .column") == ["_id", "data", "text", "a", "n"]
    assert page.texts(".documents .type") == ["int", "binData", "string", "array", "int"]
    page.press("List")
    page.wait(".document")
    assert "… (261,070 more bytes)" in page.text(".document")
    assert "… (4,000 more characters)" in page.text(".document")


def test_every_shape_of_document_is_shortened_to_the_limit() -> None:
    deep: Any = "x" * 50
    for _ in range(9):
        deep = dict.fromkeys("abc", deep)
    for value in (deep, {f"f{n}": "x" * 900 for n in range(2000)}, [["x" * 900] * 90] * 90):
        text = display_text({"_id": 1, "big": value, "last": True})
        assert (len(text) <= DOCUMENT_BYTES, list(json.loads(text))) == (
            True,
            ["_id", "big", "last"],
        )


def test_the_table_fits_eight_columns(page: Page, db: Database[Any]) -> None:
    db.c.insert_one({
        "customer": ObjectId(), "at": datetime(2026, 1, 31, 12, 30), "total": Decimal128("19.90"),
        "n": Int64(3), "ship": {"city": "York", "zip": "YO1"}, "paid": True,
    })  # fmt: skip
    page.resize(1360)
    page.open("c", view="table")
    assert page.rows(".documents")[0][2:] == [
        "2026-01-31 12:30:00",
        "19.90",
        "3",
        '"York"',
        '"YO1"',
        "true",
    ]
    assert page.each(".documents", "node.scrollWidth - node.clientWidth") == [0]


def test_the_time_of_a_slow_operation_is_visible(page: Page, db: Database[Any]) -> None:
    collection = db["orders_of_all_customers_in_the_last_year"]
    collection.insert_many({"n": n} for n in range(300))
    collection.create_index([("n", 1), ("customer_name", 1), ("delivery_address", -1)])
    slow = {"n": {"$gte": 0}, "$where": "sleep(1); return true"}
    list(collection.find(slow, batch_size=1000))
    page.resize(1360)
    page.wait(".slow td.plan:has-text('delivery_address')")
    assert page.each(".slow .scroll", "node.scrollWidth - node.clientWidth") == [0]


def test_the_plan_of_a_view_of_a_sharded_collection(page: Page, db: Database[Any]) -> None:
    db.client.admin.command("shardCollection", "work.c", key={"k": "hashed"})
    db.c.insert_many({"k": n} for n in range(9))
    db.create_collection("v", viewOn="c", pipeline=[{"$match": {"a": None}}])
    for query in ("{n: null}", "[{$count: 'n'}]"):
        page.open("v", "plan", query=query)
        assert (page.texts(".result .error"), "COLLSCAN" in page.text(".result")) == ([], True)
