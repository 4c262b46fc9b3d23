"""Editing needs the edit token or a login, and a login has only its user's privileges."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.database import Database

from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import Page
from psdb.dashboard.api import DOWNLOADS, EDIT_CALLS, UPLOADS
from psdb.dashboard.data.files import UPLOAD_BYTES_MAX
from support.servers import Server

WHERE = {"db": "work", "collection": "c"}
ROUTES = [*EDIT_CALLS, *(f"{name}?db=work&collection=c&bucket=fs&name=a" for name in UPLOADS)]
BODY = json.dumps({**WHERE, "text": "{}", "keys": "{a: 1}"}).encode()


@pytest.mark.long
def test_allow_writes_does_not_replace_the_token(
    server: Server, dashboard: Dashboard, db: Database[Any]
) -> None:
    with Dashboard(server.uri, "--allowWrites") as writing:
        assert writing.token != dashboard.token
        for target in (dashboard, writing):
            for route in ROUTES:
                for token in (None, "0" * len(target.token), target.token[:-1], "é"):
                    headers = {"X-Edit-Token": token}
                    status, _, reply = target.send("POST", f"/api/{route}", BODY, **headers)
                    assert (status, b"read-only" in reply) == (403, True), route
    assert db.list_collection_names() == []


def test_the_token_does_not_replace_allow_writes(dashboard: Dashboard) -> None:
    assert "--allowWrites" in dashboard.edit("runPipeline", **WHERE, pipeline="[{$out: 'b'}]")
    assert "--allowWrites" in dashboard.edit("stop", server="", opid=1)


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("route", [*ROUTES, *DOWNLOADS])
def test_the_token_does_not_bypass_host_and_origin(dashboard: Dashboard, route: str) -> None:
    token = {"X-Edit-Token": dashboard.token}
    assert dashboard.send("POST", f"/api/{route}", BODY, Origin=None, **token)[0] == 403
    assert dashboard.send("POST", f"/api/{route}", BODY, Host="other.test", **token)[0] == 421


def test_an_upload_may_exceed_the_limit_of_other_calls(
    dashboard: Dashboard, db: Database[Any]
) -> None:
    path, token = "/api/import?db=work&collection=c", {"X-Edit-Token": dashboard.token}
    status, _, reply = dashboard.send("POST", path, b'{"a": "%s"}' % (b"x" * 2**21), **token)
    assert (status, json.loads(reply)["written"], db.c.count_documents({})) == (200, 1, 1)
    too_large = {"Content-Length": str(UPLOAD_BYTES_MAX + 1)}
    assert dashboard.send("POST", path, b"", **token, **too_large)[0] == 413
    for option in ("encoding=none", "decimal=x", "skipLines=-1"):
        assert dashboard.send("POST", f"{path}&{option}", b"a\n1\n", **token)[0] == 400


def test_the_page_is_read_only_without_the_token(page: Page, db: Database[Any]) -> None:
    db.c.insert_one({})
    assert page.dashboard.token not in page.browser.does("return page.url()")
    assert page.each("#read-only", "node.hidden") == [True]
    page.browser.does("await page.evaluate(() => localStorage.clear()); await page.reload()")
    page.wait("#read-only")
    page.open("c")
    assert page.texts("[aria-label=Edit], [aria-label=Delete]") == []
    assert page.texts("[title*='read-only']:disabled") == ["Import file", "Insert", "Import"]
    page.drop("a.json", b"{}")
    page.wait(".toast:has-text('read-only')")


def test_a_login_edits_within_its_privileges(page: Page, tmp_path: Path) -> None:
    with Server.up(tmp_path / "data", "--auth") as server:
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "root", pwd="secret", roles=["root"])
        root = MongoClient(server.uri, username="root", password="secret")
        with root, Dashboard(server.uri) as dashboard:
            root.work.c.insert_one({"_id": 0})
            for role in ("read", "readWrite"):
                roles = [{"role": role, "db": "work"}]
                root.admin.command("createUser", role, pwd="secret", roles=roles)
            assert dashboard.edit("insert", **WHERE, text="{}") == "log in first"
            other = Page(page.browser, dashboard)
            other.visit(f"{dashboard.url}#/data/work/c")
            for user, error in (("read", "not authorized"), ("readWrite", "")):
                other.fill("user", user)
                other.fill("password", "secret")
                other.press("Log in")
                other.wait("aside a:text-is('c')")
                other.press("Insert")
                other.fill("text", f"{{_id: '{user}'}}")
                other.confirm(error=error)
                if error:
                    other.press("Cancel")
                other.click("text=Indexes")
                other.wait(".indexes td:text-is('_id_')")
                other.click(".tabs >> text=Documents")
                other.press("Log out")
                other.wait("button:text-is('Log in')")  # logging out reloads the page
            assert root.work.c.distinct("_id") == [0, "readWrite"]
