"""The dashboard shows the servers' findings with their remedies."""

from __future__ import annotations

import pytest

from e2e.dashboard.dashboards import Dashboard
from support.replication_kit import Replicas
from support.waiting import wait_until


@pytest.mark.workload
def test_a_lost_majority(browser, tmp_path):
    with Replicas(tmp_path, 2) as replicas:
        replicas.initiate()
        with Dashboard(replicas.uri) as dashboard:
            replicas.members[1].stop()
            wait_until(lambda: "noMajority" in str(dashboard.ask("news").get("findings")))
            browser.does("await page.goto(value)", dashboard.url)
            browser.waits_for(f"[aria-label=Problems] .error:has-text('lacks {replicas.hosts[1]}')")
            assert browser.text("[aria-label=Problems] code").startswith("rs.reconfig(")
            browser.does("await page.goto('about:blank')")
