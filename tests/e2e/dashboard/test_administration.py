"""Administration in Chromium: namespaces, bulk changes, definitions, files and accounts."""

from __future__ import annotations

import json
from datetime import datetime
from pathlib import Path
from typing import Any

from bson import Decimal128, ObjectId
from gridfs import GridFSBucket
from pymongo import MongoClient
from pymongo.database import Database

from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import MARKUP, Page
from support.servers import Server

WHERE = {"db": "work", "collection": "c"}
AGES = {"$jsonSchema": {"properties": {"age": {"minimum": 0}, "name": {"description": MARKUP}}}}
REASON = 'age is -1, which violates {"minimum":0}'


def test_a_database_from_creation_to_its_drop(page: Page, db: Database[Any]) -> None:
    page.go("data", ".listing")
    page.press("Create database")
    page.fill("db", "work")
    page.fill("collection", MARKUP)
    page.fill("options", "{capped: true, size: 4096}")
    page.confirm()
    page.wait(".summary .kind:text-is('capped collection')")
    db[MARKUP].insert_many({"_id": n} for n in range(3))
    page.press("Rename")
    page.fill("name", "c")
    page.confirm()
    page.wait("h1:has-text('work.c')")
    assert "already exists" in page.dashboard.edit("createCollection", **WHERE)
    db.create_collection(MARKUP, viewOn="c", pipeline=[])
    page.click("h1 a")
    page.wait(".listing td:text-is('view')")
    size = db.command("collStats", "c")["size"]
    view, collection = page.rows(".listing")
    assert (view[:3], collection[:5]) == (
        [MARKUP, "view", ""],
        ["c", "collection", "3", f"{size} B", "1"],
    )
    page.click(".listing a:text-is('c')")
    page.press("Drop collection")
    page.wait(".consequences:has-text('This deletes 3 documents')")
    page.press("Cancel")
    assert db.c.count_documents({}) == 3
    page.press("Drop collection")
    page.confirm()
    assert "c" not in db.list_collection_names()
    page.press("Drop database")
    page.fill("typed", "other")
    page.confirm(error="Type work to confirm")
    page.fill("typed", "work")
    page.confirm()
    assert "work" not in db.client.list_database_names()
    assert "belongs to the server" in page.dashboard.edit("dropDatabase", db="config")


def test_all_matches_are_updated_or_deleted_after_a_preview(page: Page, db: Database[Any]) -> None:
    db.c.insert_many({"_id": n, "a": [{"k": 0}, {"k": n}]} for n in range(40))
    page.open("c", query="{'a.k': {$gte: 10}}")
    page.press("Update all")
    page.fill("update", "{$inc: {'a.$.k': 1}}")
    page.press("Preview")
    page.wait("[name=confirm]:text-is('Update 30 documents')")
    assert page.texts(".change .row") == ["a.1.k10 → 11", "a.1.k11 → 12", "a.1.k12 → 13"]
    page.fill("update", f"[{{$set: {{b: {json.dumps(MARKUP)}}}}}]")
    page.press("Preview")
    page.wait(".change ins")
    assert db.c.count_documents({"b": MARKUP}) == 0
    page.confirm()
    assert (db.c.count_documents({"b": MARKUP}), db.c.find_one(10)["a"][1]) == (30, {"k": 10})
    page.press("Delete all")
    page.wait(".consequences:has-text('This deletes 30 documents')")
    page.confirm()
    assert db.c.distinct("_id") == list(range(10))


def test_a_bulk_change_needs_a_filter_and_operators(
    dashboard: Dashboard, db: Database[Any]
) -> None:
    db.c.insert_one({"_id": 1, "a": [1, 2]})
    assert "{} matches all" in dashboard.edit("deleteMany", **WHERE)
    assert "{} matches all" in dashboard.edit("deleteMany", **WHERE, filter="{}", pipeline="[]")
    assert "expected operators" in dashboard.edit(
        "updateMany", **WHERE, filter="{}", update="{a: 1}"
    )
    assert "stages can be" in dashboard.edit(
        "previewUpdate", **WHERE, filter="{}", update="[{$out: 'b'}]"
    )
    request = {"filter": "{}", "update": "{$set: {'a.$[x]': 0}}", "arrayFilters": "[{x: 2}]"}
    ((_, after),) = dashboard.edit("previewUpdate", **WHERE, **request)["changes"]
    assert dashboard.edit("updateMany", **WHERE, **request) == {"matched": 1, "modified": 1}
    assert dashboard.ask("documents", **WHERE)["documents"] == [after]
    assert db.c.find_one() == {"_id": 1, "a": [1, 0]}


def test_a_download_is_edited_and_merged(page: Page, db: Database[Any]) -> None:
    stored = {"_id": ObjectId(), "at": datetime(2026, 1, 31), "p": Decimal128("1.50"), "f": "=1+1"}
    db.c.insert_one(stored)
    body = json.dumps({**WHERE, "format": "csv"}).encode()
    table = page.dashboard.send("POST", "/api/download", body)[2]
    page.open("c")
    page.drop("c.csv", table.replace(b"1.50", b"2.50"))
    page.choose("mode", "Merge into matches")
    page.wait("dialog .notice:has-text('Up to 1 stored document will be changed')")
    page.confirm()
    assert list(db.c.find()) == [stored | {"p": Decimal128("2.50")}]
    page.drop("c.csv", b"f,age\n=1+1,NA\n")
    page.choose("mode", "Replace matches (upsert)")
    page.wait("dialog :text('the table has no column for the key')")  # it opens the options
    page.fill("upsertFields", "f")
    page.choose("parseGrace", "Omit it (skipField)")
    page.declare({"age": "double"})
    page.confirm()
    assert list(db.c.find()) == [{"_id": stored["_id"], "f": "=1+1"}]


def test_a_validator_is_edited_and_lists_its_violations(page: Page, db: Database[Any]) -> None:
    db.c.insert_many({"_id": n, "age": n - 7} for n in range(10))
    page.open("c", "definition")
    page.press("Add validator")
    page.fill("validator", json.dumps(AGES))
    page.choose("level", "moderate")
    page.press("Check documents")
    page.wait("dialog .violations:has-text('7 documents are not valid')")
    page.confirm()
    page.wait(".code-text")
    assert (db.c.options()["validator"], db.c.options()["validationLevel"]) == (AGES, "moderate")
    assert page.text(".code-text").startswith("{\n  $jsonSchema: {\n    properties: {\n")
    assert "$jsonSchema" not in page.text(".summary")
    page.click("text=Show all")
    page.wait(".pager:has-text('1 to 7 of 7')")
    page.open("c", "definition")
    page.press("Edit validator")
    page.fill("validator", "")
    page.confirm()
    assert not db.c.options().get("validator")


def test_a_rejection_names_the_field_rule_and_value(
    dashboard: Dashboard, db: Database[Any]
) -> None:
    db.create_collection("c", validator=AGES).insert_one({"_id": 1, "age": 1})
    where = WHERE | {"key": dashboard.ask("documents", **WHERE)["keys"][0]}
    whole, value = dashboard.ask("document", **where), dashboard.ask("value", **where, path=["age"])
    token = {"X-Edit-Token": dashboard.token}
    imported = dashboard.send("POST", "/api/import?db=work&collection=c", b'{"age": -1}', **token)
    for message in (
        dashboard.edit("insert", **where, text="{age: -1}"),
        dashboard.edit("replace", **where, version=whole["version"], text="{age: -1}"),
        dashboard.edit("setValue", **where, version=value["version"], path=["age"], text="-1"),
        dashboard.edit("updateMany", **where, filter="{}", update="{$set: {age: -1}}"),
        *json.loads(imported[2])["errors"],
    ):
        assert REASON in message


def test_a_view_is_edited(page: Page, db: Database[Any]) -> None:
    db.c.insert_many({"_id": n} for n in range(3))
    db.create_collection("v", viewOn="c", pipeline=[{"$match": {"_id": 1}}])
    page.open("v", "definition")
    page.press("Edit view")
    page.fill("pipeline", page.value("pipeline").replace("1", "2"))
    page.confirm()
    assert list(db.v.find()) == [{"_id": 2}]


def test_a_gridfs_file_is_downloaded_and_never_rendered(
    page: Page, db: Database[Any], tmp_path: Path
) -> None:
    content = b"<script>document.title = 'evil'</script>" + bytes(range(256)) * 3000
    GridFSBucket(db).upload_from_stream(MARKUP, b"", metadata={"note": MARKUP})
    GridFSBucket(db).upload_from_stream("other", b"x")
    page.go("data/work", "aside a:has-text('GridFS')")
    assert page.texts("aside a[href*='/work/']") == ["fsGridFS"]
    page.upload("page.html", content, "text/html")
    page.confirm()
    page.wait(".files td:text-is('page.html')")
    assert [row[0] for row in page.rows(".files")] == [MARKUP, "other", "page.html"]
    page.browser.does(
        "await page.fill('.toolbar .search', 'E.H'); await page.keyboard.press('Enter')"
    )
    page.wait(".pager:has-text('1 to 1 of 1')")
    page.download(".files button:text-is('Download')", tmp_path)
    assert (tmp_path / "page.html").read_bytes() == content
    where = {"db": "work", "bucket": "fs"}
    key = page.dashboard.ask("files", **where, search="page")["files"][0]["key"]
    _, headers, _ = page.dashboard.send(
        "POST", "/api/downloadFile", json.dumps(where | {"key": key}).encode()
    )
    assert (headers["Content-Type"], headers["Content-Disposition"]) == (
        "application/octet-stream",
        "attachment",
    )
    page.press("Delete")
    page.wait(".consequences:has-text('768.0 kB')")
    page.confirm()
    assert (db.fs.files.count_documents({}), db.fs.chunks.count_documents({})) == (2, 1)
    assert page.dashboard.ask("downloadFile", **where, key=key) == "the file no longer exists"
    page.press("Drop bucket")
    page.wait(".consequences:has-text('2 files')")
    page.confirm()
    assert db.list_collection_names() == []


def test_search_indexes_and_hidden_indexes(page: Page, db: Database[Any]) -> None:
    db.c.create_index("a")
    page.open("c", "indexes")
    page.press("Hide")
    page.wait("button:text-is('Unhide')")
    assert db.c.index_information()["a_1"]["hidden"]
    page.press("Unhide")
    page.wait("button:text-is('Hide')")
    assert not db.c.index_information()["a_1"].get("hidden")
    page.press("Create search index")
    page.choose("type", "Vector search")
    page.confirm()
    page.wait(".search-indexes .badge:text-is('READY')")
    assert page.rows(".search-indexes")[0][:2] == ["default", "vectorSearch"]
    page.press("Edit")
    page.fill("definition", page.value("definition").replace("384", "3"))
    page.confirm()
    assert db.c.list_search_indexes().next()["latestDefinition"]["fields"][0]["numDimensions"] == 3
    page.wait(".search-indexes code:has-text('numDimensions: 3,')")
    page.click(".search-indexes button:text-is('Drop')")
    page.confirm()
    assert list(db.c.list_search_indexes()) == []


def test_users_and_roles(page: Page, tmp_path: Path) -> None:
    with Server.up(tmp_path / "data", "--auth") as server, Dashboard(server.uri) as dashboard:
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "root", pwd="secret", roles=["root"])
        page = Page(page.browser, dashboard)
        page.log_in("root")
        page.go("users", ".users")
        page.press("Add role")
        page.fill("name", MARKUP)
        page.fill("db", "work")
        page.fill("privileges", "[{resource: {db: 'work', collection: 'c'}, actions: ['find']}]")
        page.confirm()
        page.wait(".roles code:has-text('find')")
        page.press("Add user")
        page.fill("name", "ann")
        page.fill("password", "first")
        page.fill("roleDb", "other")
        page.confirm()
        page.click(".users tr:has-text('ann') button:text-is('Edit')")
        page.fill("password", "second")
        page.press("Remove")
        page.press("Grant a role")
        page.fill("role", MARKUP)
        page.fill("roleDb", "work")
        page.confirm()
        with MongoClient(server.uri, username="ann", password="second") as ann:
            roles = ann.admin.command("connectionStatus")["authInfo"]["authenticatedUserRoles"]
            assert (roles, ann.work.c.find_one()) == ([{"role": MARKUP, "db": "work"}], None)
        page.wait(".users .badge:has-text('@work')")
        page.click(".roles button:text-is('Drop')")
        page.wait(".consequences:has-text('from 1 user')")
        page.confirm()
        page.click(".users tr:has-text('ann') button:text-is('Drop')")
        page.confirm()
        with MongoClient(server.uri, username="root", password="secret") as root:
            assert [user["user"] for user in root.admin.command("usersInfo")["users"]] == ["root"]
            assert root.work.command("rolesInfo")["roles"] == []
