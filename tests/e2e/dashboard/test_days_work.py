"""A day's work in Chromium without a shell, and the same actions by a user who may only read."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest
from bson import Decimal128
from gridfs import GridFSBucket
from pymongo import MongoClient

from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import Page
from support.servers import Server

ORDERS = b"_id,day,price,status\n1,2026-01-31,19.90,new\n2,2026-02-01,5,new\n3,2026-02-02,7,paid\n"
VALIDATOR = "{$jsonSchema: {properties: {price: {minimum: 0}}}}"
PIPELINE = "[{$match: {status: 'open'}}, {$group: {_id: '$status', total: {$sum: '$price'}}}]"


@pytest.fixture
def root(tmp_path: Path) -> Iterator[tuple[MongoClient, Dashboard]]:
    with Server.up(tmp_path / "data", "--auth") as server:
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "root", pwd="secret", roles=["root"])
        client = MongoClient(server.uri, username="root", password="secret")
        with client, Dashboard(server.uri) as dashboard:
            yield client, dashboard


def work(page: Page, suffix: str, error: str = "") -> None:
    """Do everything but drop the database. With `error`, each action must fail with it."""

    def confirm() -> None:
        page.confirm(error=error)
        if error:
            page.press("Cancel")

    page.go("data/work", "h1:text-is('work')")
    page.press("Create collection")
    page.fill("collection", f"orders{suffix}")
    confirm()

    page.open("orders")
    page.drop("orders.csv", ORDERS)
    page.declare({"day": "date", "price": "decimal"})
    confirm()

    page.open("orders", "definition")
    page.click(".toolbar button:has-text('validator')")
    page.fill("validator", VALIDATOR)
    confirm()

    page.open("orders", "indexes")
    page.press("Create search index")
    page.fill("name", f"words{suffix}")
    confirm()

    page.open("orders", query="{_id: {$lt: 3}}")
    page.press("Update all")
    page.fill("update", f"{{$set: {{status: 'open{suffix}'}}}}")
    page.press("Preview")
    page.wait("dialog [name=confirm]:text-is('Update 2 documents')")
    assert page.texts(".change ins") == [f'"open{suffix}"'] * 2
    confirm()

    page.open("orders", query=PIPELINE)
    page.press("Save as view")
    page.fill("collection", f"totals{suffix}")
    confirm()

    page.go("data/work", "h1:text-is('work')")
    page.upload(f"notes{suffix}.txt", b"hello")
    confirm()

    page.go("users", "h1:text-is('Users')")
    page.press("Add user")
    page.fill("name", f"reader{suffix}")
    page.fill("password", "secret")
    page.fill("roleDb", "work")
    confirm()


def drop_database(page: Page, error: str = "") -> None:
    page.go("data/work", "h1:text-is('work')")
    page.press("Drop database")
    page.wait(".consequences:has-text('4 collections with 5 documents')")
    page.fill("typed", "work")
    page.confirm(error=error)


@pytest.mark.timeout(400)
def test_a_days_work(page: Page, root: tuple[MongoClient, Dashboard]) -> None:
    client, dashboard = root
    page, db = Page(page.browser, dashboard), client.work

    def state() -> list[object]:
        return [
            sorted(db.list_collections(), key=lambda entry: entry["name"]),
            list(db.orders.find()),
            [index["name"] for index in db.orders.list_search_indexes()],
            [(file.filename, file.read()) for file in GridFSBucket(db).find()],
            [(user["user"], user["roles"]) for user in client.admin.command("usersInfo")["users"]],
        ]

    page.log_in("root")
    work(page, "")
    done = _, orders, indexes, files, users = state()
    assert orders[0] == {
        "_id": 1, "day": datetime(2026, 1, 31), "price": Decimal128("19.90"), "status": "open",
    }  # fmt: skip
    assert db.orders.options()["validator"] == {
        "$jsonSchema": {"properties": {"price": {"minimum": 0}}}
    }
    assert list(db.totals.find()) == [{"_id": "open", "total": Decimal128("24.90")}]
    assert (indexes, files) == (["words"], [("notes.txt", b"hello")])
    assert ("reader", [{"role": "read", "db": "work"}]) in users

    page.log_out()
    page.log_in("reader")
    work(page, "2", error="not authorized")
    drop_database(page, error="not authorized")
    page.press("Cancel")
    assert state() == done

    page.log_out()
    page.log_in("root")
    drop_database(page)
    assert "work" not in client.list_database_names()
