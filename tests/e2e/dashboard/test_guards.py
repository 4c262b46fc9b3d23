"""The dashboard's access control: Host, Origin, login and read-only mode."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path
from urllib.error import URLError
from urllib.request import Request, urlopen

import pytest
from pymongo import MongoClient

from e2e.dashboard.dashboards import Dashboard
from support.servers import Server
from support.waiting import wait_until


@pytest.fixture(scope="module")
def dashboard(server: Server) -> Iterator[Dashboard]:
    with Dashboard(server.uri, "--allowHost", "psdb.test") as running:
        yield running


@pytest.mark.parametrize(("host", "status"), [
    ("127.0.0.1:{port}", 200), ("localhost:{port}", 200), ("psdb.test:{port}", 200),
    ("127.0.0.1", 421), ("127.0.0.1:1", 421), ("rebound.example:{port}", 421),
])  # fmt: skip
def test_unknown_host_names_are_rejected(dashboard: Dashboard, host: str, status: int) -> None:
    name = host.format(port=dashboard.port)
    assert dashboard.send("GET", "/", Host=name)[0] == status
    response = dashboard.send("POST", "/api/databases", b"{}", Host=name, Origin=f"http://{name}")
    assert response[0] == status


@pytest.mark.parametrize("origin", [
    None, "null", "http://evil.example", "http://127.0.0.1:1", "https://127.0.0.1:{port}",
])  # fmt: skip
def test_foreign_origins_are_rejected(dashboard: Dashboard, origin: str | None) -> None:
    origin = origin and origin.format(port=dashboard.port)
    status, headers, _ = dashboard.send("POST", "/api/databases", b"{}", Origin=origin)
    assert status == 403
    assert "Access-Control-Allow-Origin" not in headers
    assert dashboard.send("GET", "/api/databases", Origin=origin)[0] == 404


@pytest.mark.parametrize(("path", "body", "status"), [
    ("/api/databases", b"[]", 400), ("/api/databases", b"{", 400), ("/api/no", b"{}", 404),
    ("/api/documents", b"{}", 400), ("/api/documents", b'{"db":"a b","collection":"x"}', 400),
    ("/api/documents", b'{"db":"a","collection":"x","skip":"y"}', 400),
])  # fmt: skip
def test_bad_requests_are_reported(
    dashboard: Dashboard, path: str, body: bytes, status: int
) -> None:
    found = dashboard.send("POST", path, body)
    assert found[0] == status
    assert json.loads(found[2])["error"]


def test_a_request_may_not_be_huge(dashboard: Dashboard) -> None:
    sent = {"Content-Length": "1000001"}
    assert dashboard.send("POST", "/api/databases", b"{}", **sent)[0] == 413


def test_files_outside_the_page_are_not_served(dashboard: Dashboard) -> None:
    for path in ("/../web.py", "/%2e%2e/web.py", "/web.py", "//etc/passwd"):
        assert dashboard.send("GET", path)[0] == 404
    status, headers, _ = dashboard.send("GET", "/main.js")
    assert status == 200
    assert "script-src 'self'" in headers["Content-Security-Policy"]


def test_it_is_read_only_by_default(dashboard: Dashboard, server: Server) -> None:
    where = {"db": "guards", "collection": "a"}
    with MongoClient(server.uri) as client:
        client.guards.a.insert_one({"_id": 1})
        for stage in ('{$out: "b"}', '{$merge: "b"}'):
            assert "read-only" in dashboard.ask("documents", **where, pipeline=f"[{stage}]")
        assert "read-only" in dashboard.ask("stop", server="127.0.0.1:1", opid=1)
        assert client.guards.list_collection_names() == ["a"]
        with Dashboard(server.uri, "--allowWrites") as writing:
            assert (
                writing.edit("runPipeline", **where, pipeline='[{$out: "b"}]')["collection"] == "b"
            )
        assert sorted(client.guards.list_collection_names()) == ["a", "b"]


@pytest.mark.long
def test_a_cluster_with_users_requires_a_login(tmp_path: Path) -> None:
    with Server.up(tmp_path / "data", "--auth") as server, MongoClient(server.uri) as client:
        client.admin.command("createUser", "ann", pwd="secret", roles=["root"])
        with Dashboard(f"mongodb://ann:secret@127.0.0.1:{server.port}/") as dashboard:
            for call in ("news", "databases"):
                assert dashboard.ask(call) == "log in first"
            wrong = json.dumps({"user": "ann", "password": "x"}).encode()
            assert dashboard.send("POST", "/api/login", wrong)[0] == 400
            right = json.dumps({"user": "ann", "password": "secret"}).encode()
            status, headers, _ = dashboard.send("POST", "/api/login", right)
            assert status == 200
            cookie = headers["Set-Cookie"]
            assert "HttpOnly; SameSite=Strict" in cookie
            dashboard.headers["Cookie"] = cookie.partition(";")[0]
            assert dashboard.ask("databases")["databases"]
            assert dashboard.ask("news", after=1)["user"] == "ann"
            dashboard.ask("logout")
            assert dashboard.ask("databases") == "log in first"


@pytest.mark.long
def test_it_starts_and_stops_with_psdb_up(tmp_path: Path) -> None:
    with Server.up(tmp_path / "data", "--dashboard") as server:
        found = wait_until(
            lambda: re.search(r"Dashboard: (\S+)", server.log_text()), "the dashboard is there"
        )
        with urlopen(found[1], timeout=10) as page:
            assert b"<title>PSDB</title>" in page.read()
        call = Request(f"{found[1]}api/session", b"{}", {"Origin": found[1].rstrip("/")})
        with urlopen(call, timeout=10) as reply:
            assert "restart it with --dashboardWrites, and" in json.load(reply)["writeRefusal"]
    with pytest.raises(URLError):
        urlopen(found[1], timeout=10)
