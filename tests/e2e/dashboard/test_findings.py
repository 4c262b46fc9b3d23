"""The dashboard shows the servers' findings with their remedies."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from e2e.dashboard.dashboards import Dashboard
from psdb.dashboard.monitoring.server_monitor import with_current_health
from support.replication_kit import Replicas
from support.servers import Server
from support.waiting import wait_until


def kinds(dashboard):
    return [one["kind"] for one in dashboard.ask("news").get("findings", ())]


@pytest.mark.parametrize(("answered", "running"), [(9, ["a"]), (11, ["a", "b"])])
def test_only_a_later_answer_contradicts_a_report_of_silence(answered, running):
    servers = [
        SimpleNamespace(address="a", health={"ok": 1}, misses={"b": 10}, last_response=12),
        SimpleNamespace(address="b", health={"ok": 1}, misses={}, last_response=answered),
    ]
    assert [one.address for one in with_current_health(servers)] == running


@pytest.fixture(scope="module")
def without_majority(tmp_path_factory):
    """Yield the dashboard of a set of two, and the address of its stopped member."""
    with Replicas(tmp_path_factory.mktemp("set"), 2) as replicas:
        replicas.initiate()
        with Dashboard(replicas.uri) as dashboard:
            replicas.members[1].stop()
            wait_until(lambda: kinds(dashboard) == ["noMajority", "unreachable"])
            yield dashboard, replicas.hosts[1]


@pytest.mark.long
def test_the_state_has_the_cause_and_the_remedy(without_majority):
    dashboard, lost = without_majority
    first, second = dashboard.ask("news")["findings"]
    assert first["remedy"].startswith(f"Bring back {lost}")
    assert (second["kind"], second["member"]) == ("unreachable", lost)


@pytest.mark.long
def test_the_page_shows_them(browser, without_majority):
    dashboard, lost = without_majority
    browser.does("await page.goto(value)", dashboard.url)
    browser.waits_for(f"[aria-label=Problems] .error:has-text('lacks {lost}')")
    assert "run psdb status" in browser.text("[aria-label=Problems]")
    browser.does("await page.goto('about:blank')")


@pytest.mark.long
def test_the_page_shows_the_lag_of_a_backup(browser, tmp_path):
    backup = tmp_path / "<b>backup"
    with (
        Server.up(tmp_path / "data", "--backupTo", str(backup)) as server,
        Dashboard(server.uri) as dashboard,
    ):
        browser.does("await page.goto(value)", dashboard.url)
        browser.waits_for(f"[aria-label=Backup]:has-text('{backup}: lag')")
        browser.does("await page.goto('about:blank')")
