"""Unknown is never shown as healthy, empty or zero, and an outage affects no other server."""

from __future__ import annotations

import os
import signal
import threading
from contextlib import contextmanager, suppress
from types import SimpleNamespace

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from e2e.cluster.up import Cluster, signal_process
from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import Page
from psdb.client.target import Target
from psdb.dashboard.sessions import LIFETIME_SECONDS, Sessions
from psdb.dashboard.web import WebServer
from support.servers import Server
from support.waiting import wait_until

OUTAGE_SECONDS = 45
"""Longer than every timeout of the dashboard, and than a router's cache of users."""
CLAIMS = ("healthy", "No operations", "No slow operations", "No events", "Nothing to do", "lsid")


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """Yield a cluster with users. The database `work` is on shard0, and `far` on shard1."""
    path = tmp_path_factory.mktemp("secured") / "data"
    with Cluster(path, "--shards", "2", "--replicas", "3", "--auth") as cluster:
        cluster.client().admin.command("createUser", "root", pwd="secret", roles=["root"])
        root = cluster.client(username="root", password="secret")
        for name, shard in (("work", "shard0"), ("far", "shard1")):
            root.admin.command("enableSharding", name, primaryShard=shard)
            root[name].c.insert_one({"_id": name})
        roles = [{"role": "read", "db": "work"}]
        root.admin.command("createUser", "reader", pwd="secret", roles=roles)
        yield cluster


@pytest.fixture
def visitor(page, secured):
    with Dashboard(secured.uri) as dashboard:
        yield Page(page.browser, dashboard)


@contextmanager
def frozen(cluster, addresses):
    for address in addresses:
        cluster.signal(address, signal.SIGSTOP)
    try:
        yield
    finally:
        for address in addresses:
            cluster.signal(address, signal.SIGCONT)


def watch(page, user, health):
    page.log_in(user)
    cookies = page.browser.does("return context.cookies()")
    page.dashboard.headers["Cookie"] = "; ".join(f"{one['name']}={one['value']}" for one in cookies)
    page.go("", f"#health:has-text('{health}')")


def roles_of(state):
    rows = [*state["routers"], *(row for one in state["sets"] for row in one["members"])]
    return {row["address"]: row["role"] for row in rows}


def claims(page):
    text = page.text("body")
    return [claim for claim in CLAIMS if claim in text]


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize(("name", "count"), [("shard1", 2), ("config", 1)])
def test_a_set_without_a_primary_changes_no_other_server(visitor, secured, name, count):
    page, dashboard = visitor, visitor.dashboard
    watch(page, "root", "8 servers, all healthy")
    members = secured.addresses(name)
    primary = secured.wait_for_primary(members)
    stopped = sorted(members, key=lambda address: address != primary)[:count]
    with frozen(secured, stopped):
        page.wait(f"#health:has-text('{name}: no primary')")
        for state in dashboard.states(OUTAGE_SECONDS):
            others = {role for host, role in roles_of(state).items() if host not in members}
            assert others <= {"PRIMARY", "ROUTER", "SECONDARY"}, state["sets"]
        outages = [one["text"] for one in state["events"] if one["kind"] == "outage"]
        assert sorted(outages) == sorted(f"{host} became unreachable" for host in stopped)
        assert sorted(page.texts(".set li:not(.good) .address")) == sorted(stopped)
        assert sorted(page.texts(".set li.bad .address")) == sorted(stopped)
        if name == "shard1":
            assert claims(page) == []
            page.go("users", ".users td:text-is('reader')")
            page.open("c")
            page.wait("td:has-text('work')")
            page.wait("aside details:has-text('far') .gap")


@pytest.mark.long
@pytest.mark.timeout(300)
def test_an_outage_of_the_config_servers_is_named_and_adds_no_load(visitor, secured):
    watch(visitor, "root", "8 servers, all healthy")
    with frozen(secured, secured.addresses("config")):
        states = list(visitor.dashboard.states(OUTAGE_SECONDS))
        text = visitor.text("main")
    for phrase in ("no router answers", "read preference", "a majority answers"):
        assert phrase not in text + str(states)
    points = [point for state in states for point in state["points"]]
    assert [point for point in points if point["query"] or (point["readMs"] or 0) > 1000] == []


@pytest.mark.long
def test_a_user_logs_in_to_a_replica_set_without_a_primary(page, tmp_path):
    with Cluster(tmp_path / "data", "--replset", "rs0", "--replicas", "3", "--auth") as cluster:
        cluster.client().admin.command("createUser", "root", pwd="secret", roles=["root"])
        members = cluster.addresses("rs0")
        primary = cluster.wait_for_primary(members)
        survivor, other = (address for address in members if address != primary)
        login = {"username": "root", "password": "secret", "directConnection": True}

        def knows_the_user():
            with suppress(OperationFailure), MongoClient(survivor, **login) as client:
                return client.admin.command("ping")

        wait_until(knows_the_user)
        with Dashboard(cluster.uri) as dashboard, frozen(cluster, [primary, other]):
            page = Page(page.browser, dashboard)
            watch(page, "root", "rs0: no primary")
            assert (page.texts(".set li.good .address"), claims(page)) == ([survivor], [])
            page.go("users", ".users td:text-is('root')")
            page.go("data", ".overview .gap:has-text('the replica set has no primary')")


@pytest.mark.long
def test_a_router_that_hangs_makes_no_member_appear_down(visitor, secured):
    watch(visitor, "root", "8 servers, all healthy")
    router = f"127.0.0.1:{secured.port}"
    with frozen(secured, [router]):
        for state in visitor.dashboard.states(20):
            others = {role for host, role in roles_of(state).items() if host != router}
            assert others <= {"PRIMARY", "SECONDARY"}
        assert visitor.texts(".set li.bad .address") == [router]
        assert claims(visitor) == []
        assert state["points"][-1]["query"] is None


@pytest.mark.long
def test_a_user_with_only_read_is_told_what_is_unknown(visitor):
    page = visitor
    watch(page, "reader", "Health unknown")
    for panel in ("Problems", "Operations", "Events", "Running operations", "Slow operations"):
        page.wait(f"[aria-label='{panel}'] .gap:has-text('not authorized')")
    assert (claims(page), page.text("#account")) == ([], "reader@admin")
    assert set(page.texts(".chart .legend b")) == {"–"}
    page.go("users", ".roles .gap")
    assert (page.rows(".users"), page.texts(".empty")) == ([["reader", "admin", "read@work"]], [])
    page.open("c", "indexes")
    page.wait(".gap:has-text('Uses')")
    page.go("data/far/c", ".result .error")
    assert (
        page.text(".result .error") == "this user is not authorized to run listCollections on far"
    )


@pytest.mark.long
def test_a_list_that_privileges_cut_short_is_not_shown_as_whole(visitor, secured):
    page, admin = visitor, secured.client(username="root", password="secret").admin
    admin.client.work.hidden.insert_one({})
    privilege = {"resource": {"db": "work", "collection": "c"}, "actions": ["find", "collStats"]}
    admin.command("createRole", "one", privileges=[privilege], roles=[])
    for user, roles in {"nobody": [], "narrow": ["one"]}.items():
        admin.command("createUser", user, pwd="secret", roles=roles)
    page.log_in("nobody")
    page.wait(".overview .gap:has-text('not authorized to run listDatabases')")
    assert "No data" not in page.text("main")  # nor "No databases"
    page.log_out()
    page.log_in("narrow")
    page.go("data/work", ".overview .gap:has-text('not authorized to run listCollections')")
    assert (page.text(".summary"), page.texts("td.path")) == ("at least 1 collection", ["c"])
    page.press("Drop database")
    page.wait(".consequences:has-text('at least 1 collection with an unknown number')")


@pytest.mark.long
def test_further_logins_add_no_load(visitor):
    dashboard = visitor.dashboard
    for _ in range(3):
        dashboard.log_in("root")
        wait_until(lambda: not dashboard.ask("news")["loading"])
    reads = [state["points"][-1]["query"] or 0 for state in dashboard.states(9)]
    assert sorted(reads)[len(reads) // 2] < 3


@pytest.mark.long
def test_nothing_stays_green_when_the_servers_or_the_dashboard_stop(page, tmp_path):
    with (
        Cluster(tmp_path / "data", "--shards", "1") as cluster,
        Dashboard(cluster.uri) as dashboard,
    ):
        page.visit(dashboard.url)
        page.wait("#health.good")
        signal_process(dashboard.pid, signal.SIGSTOP)
        try:
            page.wait("#health:has-text('Cannot reach the dashboard')")
            assert (page.texts(".set li.good"), claims(page)) == ([], [])
        finally:
            signal_process(dashboard.pid, signal.SIGCONT)
        page.wait("#health.good")
        cluster.stop()
        page.wait("#health:has-text('No server answers')")
        page.wait("[aria-label=Balancer] .gap, [aria-label=Chunks] .gap")
        assert (page.texts(".set li.good"), claims(page)) == ([], [])
    page.click("nav >> text=Data")
    page.wait(".gap:has-text('does not answer')")


@pytest.fixture
def timed(page, tmp_path):
    """Yield a page whose sessions have a clock of the test's, and a client of the user `ann`."""
    with Server.up(tmp_path / "data", "--auth") as server:
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "ann", pwd="secret", roles=["root"])
        clock = SimpleNamespace(now=0.0)
        target = Target.parse(f"127.0.0.1:{server.port}")
        sessions = Sessions(target, os.urandom, may_write=False, clock=lambda: clock.now)
        ann = MongoClient(server.uri, username="ann", password="secret")
        with ann, WebServer(("127.0.0.1", 0), sessions, []) as web:
            threading.Thread(target=web.serve_forever, daemon=True).start()
            url = f"http://127.0.0.1:{web.server_port}/"
            yield Page(page.browser, SimpleNamespace(url=url)), clock, ann
            web.shutdown()
            sessions.stop()


@pytest.mark.long
def test_an_ended_session_gives_its_reason_and_keeps_an_edit(timed):
    page, clock, ann = timed
    page.log_in("ann")
    page.open("c")
    page.press("Insert")
    page.fill("text", "{_id: 'typed before'}")
    clock.now += LIFETIME_SECONDS + 1
    page.wait("#login .notice:has-text('Your session has expired')")
    assert page.text("#account") == page.text("#health") == ""
    page.fill("user", "ann")
    page.fill("password", "secret")
    page.press("Log in")
    page.confirm()
    assert ann.work.c.distinct("_id") == ["typed before"]
    ann.admin.command("dropUser", "ann")
    page.wait("#login .notice:has-text('dropped')")


@pytest.mark.long
def test_a_change_that_succeeds_as_the_session_ends_is_not_offered_again(timed):
    page, clock, ann = timed
    page.log_in("ann")
    page.open("c")
    page.press("Insert")
    page.fill("text", "{n: 1}")
    with page.holding_reply("insert") as wait_for_change:
        page.click("dialog [name=confirm]")
        wait_for_change()
        clock.now += LIFETIME_SECONDS + 1
        page.wait("#login")
    page.wait("body:not(:has(dialog))")
    page.log_in("ann")
    assert page.texts("dialog") == []
    assert ann.work.c.count_documents({"n": 1}) == 1
