"""A visitor gets no access that the dashboard's source would refuse them."""

from __future__ import annotations

import json

import pytest
from pymongo import MongoClient

import psdb
from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import Page
from psdb.dashboard.api import CALLS, DOWNLOADS
from support import tls_kit
from support.certificates import Authority
from support.replication_kit import free_ports
from support.servers import Server
from support.waiting import wait_until

WHERE = {"db": "work", "collection": "c"}
PRIVATE = "this dashboard is private"


def assert_private(dashboard):
    for call in (*CALLS, *DOWNLOADS):
        assert PRIVATE in dashboard.ask(call, **WHERE), call
    wait_until(lambda: "secret" in repr(dashboard.edit("documents", **WHERE)))


def log_in(dashboard, user):
    body = json.dumps({"user": user, "password": "p"}).encode()
    status, headers, _ = dashboard.send("POST", "/api/login", body)
    assert status == 200
    dashboard.headers["Cookie"] = headers["Set-Cookie"].partition(";")[0]


@pytest.fixture
def directory(tmp_path):
    with psdb.open(tmp_path / "data") as client:
        client.work.c.insert_one({"_id": "secret"})
    return tmp_path / "data"


@pytest.mark.long
def test_a_directory_needs_the_token_or_else_only_a_login(directory):
    with Dashboard(f"--dbpath={directory}") as dashboard:
        assert_private(dashboard)
    with psdb.open(directory) as client:
        client.admin.command("createUser", "ada", pwd="p", roles=["root"])
    with Dashboard(f"--dbpath={directory}") as dashboard:
        assert dashboard.edit("documents", **WHERE) == "log in first"
        log_in(dashboard, "ada")
        assert "secret" in repr(dashboard.ask("documents", **WHERE))


def test_the_page_asks_for_the_token(browser, directory):
    with Dashboard(f"--dbpath={directory}") as dashboard:
        page = Page(browser, dashboard)
        page.go("data/work/c", "#private")
        page.visit(dashboard.edit_url)
        page.wait(".cluster")
        page.go("data/work/c", "text=secret")
        page.visit("about:blank")


@pytest.mark.long
@pytest.mark.parametrize("needs_certificate", [True, False])
def test_a_client_certificate_is_lent_only_with_the_token(directory, tmp_path, needs_certificate):
    authority = Authority.new(tmp_path)
    authority.issue("server", unit="servers")
    optional = [] if needs_certificate else ["--tlsAllowConnectionsWithoutCertificates"]
    (port,) = free_ports(1)
    flags = tls_kit.flags(authority, "requireTLS", *optional, f"--dashboard={port}")
    with Server.up(directory, *flags) as server:
        dashboard = Dashboard("")
        printed = wait_until(lambda: server.log_text().partition("#token=")[2], "the addresses")
        dashboard.port, dashboard.token = port, printed.split()[0]
        dashboard.headers = {"Origin": f"http://127.0.0.1:{port}"}
        if needs_certificate:
            assert_private(dashboard)
        else:
            wait_until(lambda: "secret" in repr(dashboard.ask("documents", **WHERE)))


@pytest.mark.long
def test_nothing_changes_without_the_token(directory):
    with Server.up(directory) as server, MongoClient(server.uri) as client:
        client.admin.command("createUser", "ada", pwd="p", roles=[])
        empty = "[{$match: {none: 1}}, {$out: 'c'}]"
        with Dashboard(server.uri, "--allowWrites") as dashboard:
            for _ in range(2):  # a login means nothing to a server that does not enforce it
                for pipeline in (empty, "[{$project: {x: 'y'}}, {$merge: 'c'}]"):
                    assert "editing URL" in dashboard.ask("documents", **WHERE, pipeline=pipeline)
                assert "editing URL" in dashboard.ask("stop", server="", opid=1)
                assert "editing URL" in dashboard.ask("dropCollection", **WHERE)
                assert not dashboard.ask("session")["mayWrite"]
                log_in(dashboard, "ada")
            assert list(client.work.c.find()) == [{"_id": "secret"}]
            dashboard.edit("runPipeline", **WHERE, pipeline=empty)
            assert list(client.work.c.find()) == []
