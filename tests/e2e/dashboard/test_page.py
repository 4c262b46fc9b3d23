"""The dashboard page in Chromium."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from e2e.cluster.up import Cluster
from e2e.dashboard.dashboards import Dashboard
from support.browser import Browser
from support.servers import Server
from support.waiting import wait_until

EVIL = "<img src=x onerror=document.title='evil'>"
BUSY = "for (let i = 0; i < 30000000; i++) {} return true"
OVERFLOW = "return page.evaluate(() => document.documentElement.scrollWidth - innerWidth)"
# Holds the reply to the logout until a poll has found the session closed. `value` loses it.
SLOW_LOGOUT = """
await page.route('**/api/logout', async (route) => {
  const refused = page.waitForResponse((reply) => reply.status() === 401);
  const response = await route.fetch();
  await (await refused).finished();
  await (value ? route.abort() : route.fulfill({response}));
}, {times: 1});
await page.evaluate(() => addEventListener('pagehide', () => {
  sessionStorage.discardedForms = document.querySelectorAll('#login').length;
}));
await Promise.all([page.waitForEvent('load'), page.click('text=Log out')]);
return page.evaluate(() => Number(sessionStorage.discardedForms));
"""


@pytest.fixture(scope="module")
def data(server: Server) -> Iterator[str]:
    """Provide a database whose names and values contain HTML."""
    with MongoClient(server.uri) as client:
        client.page.things.insert_many(
            {"name": EVIL, EVIL: n, "n": n, "city": "Bern" if n % 3 else "Oslo"} for n in range(60)
        )
        client.page[EVIL].insert_one({"a": {"b": [1, EVIL]}})
        yield "page"
        client.drop_database("page")


def test_cluster_changes_appear_without_a_reload(
    browser: Browser, tmp_path_factory: pytest.TempPathFactory
) -> None:
    path = tmp_path_factory.mktemp("two") / "data"
    with (
        Cluster(path, "--shards", "2", "--replicas", "3") as cluster,
        Dashboard(cluster.uri) as dashboard,
    ):
        client = cluster.client()
        client.admin.command("shardCollection", "shop.orders", key={"n": 1})
        client.admin.command("split", "shop.orders", middle={"n": 0})
        home = client.config.chunks.find_one({"min.n": 0})["shard"]
        other = {"shard0": "shard1", "shard1": "shard0"}[home]
        browser.does("await page.goto(value)", dashboard.url)
        browser.waits_for("#health:has-text('8 servers, all healthy')")
        chunk = f".strip i[title^='{other}: 0']"
        browser.does("await page.locator('.strip i').first().waitFor()")
        client.admin.command("profile", 0, slowms=0)
        client.admin.command("moveChunk", "shop.orders", find={"n": 1}, to=other)
        browser.waits_for(chunk)
        client.admin.command("profile", 0, slowms=100)
        moved = f"shop.orders: the chunk from 0 up to ∞ moved from {home} to {other}"
        browser.waits_for(f".timeline .migration:has-text('{moved}')")
        browser.waits_for(".slow tr:has-text('moveChunk') td:text-is('shop.orders')")
        client.shop.orders.insert_many({"n": n} for n in range(300))
        slow = {"$where": "sleep(5); return true"}
        list(client.shop.orders.find(slow).limit(50))
        browser.waits_for("section[aria-label='Slow operations'] td.plan:has-text('COLLSCAN')")
        members = cluster.addresses("shard0")
        primary = cluster.wait_for_primary(members)
        browser.waits_for(f".set li.primary:has-text('{primary}')")
        # A killed member could restart and win the election between two polls.
        cluster.signal(primary, signal.SIGSTOP)
        try:
            browser.waits_for(f".set li.bad:has-text('{primary}')")
            others = [host for host in members if host != primary]
            elected = cluster.wait_for_primary(others)
            browser.waits_for(f".set li.primary:has-text('{elected}')")
        finally:
            cluster.signal(primary, signal.SIGKILL)
        browser.waits_for(f".timeline .outage:has-text('{primary} became unreachable')")
        browser.waits_for(f".timeline .restart:has-text('{primary} restarted')")
        # The set's first election is listed too, although it preceded the dashboard.
        for host in (primary, elected):
            browser.waits_for(
                f".timeline .election:has-text('{host} was elected primary of shard0')"
            )
        elections = ".timeline .election:has-text('elected primary of shard0')"
        assert f"{cluster.wait_for_primary(members)} was elected" in browser.text(elections)


@pytest.mark.long
def test_a_running_operation_is_stopped(
    browser: Browser, dashboard: Dashboard, server: Server, data: str
) -> None:
    ended: list[int | None] = []

    def run() -> None:
        with MongoClient(server.uri, appname="long one") as client:
            try:
                list(client[data].things.find({"$where": BUSY}).sort("n"))
            except OperationFailure as error:
                ended.append(error.code)

    thread = threading.Thread(target=run)
    with Dashboard(server.uri, "--allowWrites") as writing:
        thread.start()
        button = "tr:has-text('long one') button"
        browser.does("await page.goto(value)", dashboard.url)
        browser.waits_for(f"{button}:disabled")
        browser.does("await page.goto(value)", writing.edit_url)
        browser.does("await page.locator(value).click()", f"{button}:enabled")
        wait_until(lambda: ended, "the operation has ended", seconds=10)
    thread.join()
    assert ended == [11601]


def test_browsing(browser: Browser, dashboard: Dashboard, data: str) -> None:
    browser.does("await page.goto(value)", f"{dashboard.url}#/data/{data}/things")
    browser.waits_for("td:has-text('Oslo')")
    assert EVIL in browser.text("table")
    assert "1 to 25 of 60" in browser.text(".pager")
    browser.does("await page.click('text=Next')")
    browser.waits_for("text=26 to 50 of 60")
    _runs(browser, "{n: {$gte: 57}, city: 'Bern'}")
    browser.waits_for("text=1 to 2")
    _runs(browser, "[{$group: {_id: '$city', sum: {$sum: '$n'}}}]")
    browser.waits_for("th:has-text('sum')")
    _runs(browser, "{n: oops}")
    browser.waits_for(".error:has-text('oops is not a value')")
    _runs(browser, "{n: 5}")
    browser.does("await page.click('text=Plan')")
    browser.waits_for("text=COLLSCAN")
    browser.does("await page.click('aside a:has-text(\"onerror\")')")
    browser.waits_for("summary:has-text('b')")
    assert browser.does("return page.title()") == "PSDB"


def _runs(browser: Browser, query: str) -> None:
    browser.does("await page.fill('[name=query]', value); await page.click('text=Run')", query)


def test_charts(browser: Browser, dashboard: Dashboard, data: str) -> None:
    browser.does("await page.goto(value)", f"{dashboard.url}#/data/{data}/things/chart")
    browser.waits_for(".bars li")
    assert browser.text(".bars").split() == ["Bern", "40", "Oslo", "20"]
    browser.does("await page.selectOption('.picker label:first-child select', 'sum n')")
    browser.waits_for(".bars li:has-text('1200')")
    browser.does("await page.selectOption('.picker label:last-child select', 'n')")
    browser.waits_for(".standing li")
    assert browser.does("return page.locator('.standing li').count()") == 12


def test_it_fits_every_screen(browser: Browser, dashboard: Dashboard, data: str) -> None:
    colours = set()
    for place, part in (
        ("", ".set"),
        ("data", ".listing"),
        (f"data/{data}", "h1:text-is('page')"),
        ("users", ".users"),
        (f"data/{data}/things", ".documents"),
        (f"data/{data}/things/stages?query=[{{$skip: 1}}]", ".stage"),
        (f"data/{data}/things/definition", "text=no validator"),
        (f"data/{data}/fs.files/files", ".files"),
        (f"data/{data}/things/chart", ".bars"),
        (f"data/{data}/things/chart?by=n", ".standing"),
        (f"data/{data}/things/schema", ".schema"),
        (f"data/{data}/things/indexes", ".indexes"),
        (f"data/{data}/things/documents?view=json", "pre"),
    ):
        browser.does("await page.goto(value)", f"{dashboard.url}#/{place}")
        browser.waits_for(part)
        for width in (360, 800, 1400):
            browser.does("await page.setViewportSize({width: value, height: 800})", width)
            assert browser.does(OVERFLOW) <= 0, (place, width)
    for scheme in ("dark", "light"):
        browser.does("await page.emulateMedia({colorScheme: value})", scheme)
        colours.add(
            browser.does(
                "return page.evaluate(() => getComputedStyle(document.body).backgroundColor)"
            )
        )
    assert len(colours) == 2


def test_login(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> None:
    path = tmp_path_factory.mktemp("users") / "data"
    with Server.up(path, "--auth") as server, MongoClient(server.uri) as client:
        client.admin.command("createUser", "ann", pwd="secret", roles=["root"])
        with Dashboard(server.uri) as dashboard:
            browser.does("await page.goto(value)", dashboard.url)
            fill = (
                "await page.fill('[name=user]', 'ann'); await page.fill('[name=password]', value);"
                "await page.click('button.main')"
            )
            browser.does(fill, "wrong")
            browser.waits_for(".error:has-text('Authentication failed')")
            browser.does(fill, "secret")
            browser.waits_for(".set")
            for is_reply_lost in (False, True):
                discarded_forms = browser.does(SLOW_LOGOUT, is_reply_lost)
                assert discarded_forms == 0
                browser.does(fill, "secret")
                browser.waits_for(".set")
