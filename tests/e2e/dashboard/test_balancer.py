"""What the balancer has left to do, in the dashboard and in `psdb status`."""

from __future__ import annotations

import pytest
from bson import MaxKey

from e2e.cluster.up import Cluster
from e2e.dashboard.dashboards import Dashboard
from support.forking import run_psdb


@pytest.mark.long
def test_zones_sizes_and_a_drain(browser, tmp_path):
    with Cluster(tmp_path / "data", "--shards", "2") as cluster:
        client = cluster.client()
        admin = client.admin
        admin.command("balancerStop")
        admin.command("enableSharding", "shop", primaryShard="shard0")
        admin.command("shardCollection", "shop.orders", key={"n": 1})
        admin.command("split", "shop.orders", middle={"n": 0})
        client.shop.orders.insert_many({"_id": n, "n": n, "text": "x" * 968} for n in range(100))
        admin.command("addShardToZone", "shard1", zone="<b>east")
        zone = {"min": {"n": 0}, "max": {"n": MaxKey()}, "zone": "<b>east"}
        admin.command("updateZoneKeyRange", "shop.orders", **zone)
        with Dashboard(cluster.uri) as dashboard:
            browser.does("await page.goto(value)", dashboard.url)
            outside = "shop.orders: some chunks are outside their zone"
            browser.waits_for(
                f"[aria-label=Balancer]:has(small:text-is('off')):has-text('{outside}')"
            )
            assert browser.text(".zones") == "<b>east 0 up to ∞"
            assert browser.text(".set[aria-label=shard1] .badge") == "<b>east"
            assert browser.text(".set[aria-label=shard0] .facts") == "100.0 kB of data"
            blocked = "shop.orders: the range from 0 up to ∞ on shard0 cannot move. The balancer is"
            assert browser.text("[aria-label=Balancer] .notice").startswith(blocked)
            browser.waits_for(".sharded .legend span:has-text('shard0'):has-text('100.0 kB')")
            shown = run_psdb("status", cluster.uri).stdout
            assert f"balancer off\n  {outside}\n  WARNING: {blocked} stopped" in shown
            assert "zones <b>east" in shown

            window = {"$set": {"activeWindow": {"start": "noon", "stop": "night"}}}
            client.config.settings.update_one(
                {"_id": "balancer"}, window, bypass_document_validation=True
            )
            (warning,) = admin.command("balancerStatus")["warnings"]
            assert f"WARNING: {warning}" in run_psdb("status", cluster.uri).stdout

            admin.command("removeShard", "shard0")
            remedy = "shard0: run movePrimary for, or drop: shop"
            browser.waits_for(f"[aria-label=Balancer] .notice:text-is('{remedy}')")
            shown = run_psdb("status", cluster.uri).stdout
            assert "shard0: draining; chunks left: 2, databases left: 1" in shown
            assert remedy in shown
            browser.does("await page.goto('about:blank')")


def test_the_page_says_that_it_is_loading(browser, dashboard):
    browser.does("await page.route('**/api/news', () => {}); await page.goto(value)", dashboard.url)
    try:
        browser.waits_for(".cluster .loading:text-is('Connecting to the servers…')")
        assert browser.does("return page.locator('.card').count()") == 0
    finally:
        browser.does("await page.goto('about:blank'); await page.unroute('**/api/news')")


def test_a_database_with_names_that_pymongo_rejects(dashboard, db):
    for name in ("a..b", "a."):
        db.command("insert", name, documents=[{}])
    rows = dashboard.ask("database", db="work")["collections"]
    assert [(row["name"], row["count"]) for row in rows] == [("a.", 1), ("a..b", 1)]
    assert "two dots in a row" in dashboard.ask("collection", db="work", collection="a..b")
