"""A figure that is old and a list that is cut say so."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import pytest
from bson import MinKey
from pymongo import MongoClient

from e2e.dashboard.dashboards import Dashboard
from e2e.dashboard.pages import editor_of
from psdb.dashboard.monitoring.catalog import ZONES_MAX
from psdb.testing import ShardedCluster

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def sharded():
    with ShardedCluster(durability="none") as cluster, Dashboard(cluster.uri) as dashboard:
        admin = cluster.client().admin
        admin.command("balancerStop")
        admin.command("enableSharding", "work", primaryShard="shard0")
        admin.command("shardCollection", "work.c", key={"n": 1})
        yield cluster, dashboard


def test_figures_that_wait_for_a_shard_show_their_age(page, sharded):
    cluster, dashboard = sharded
    page = editor_of(page, dashboard)
    facts = ".set[aria-label=shard0] .facts"
    page.wait(facts)
    delay = {"failCommands": ["dbStats"], "blockConnection": True, "blockTimeMS": 6000}
    with MongoClient(cluster.shards["shard0"]) as shard:
        data = delay | {"failInternalCommands": True}
        shard.admin.command("configureFailPoint", "failCommand", mode={"times": 1}, data=data)
    page.wait(
        f".cluster:has({facts}:has-text('as of'))"
        ":has([aria-label=Balancer] h2:has-text('s ago'))"
        ":has([aria-label=Chunks] h2:has-text('sizes as of'))"
    )
    page.wait(f"{facts}:text-is('0 B of data')")


def test_the_events_say_that_they_are_the_latest(page, sharded):
    cluster, dashboard = sharded
    admin = cluster.client().admin
    for number in range(101):
        admin.command("moveRange", "work.c", min={"n": number}, toShard=f"shard{1 - number % 2}")
    editor_of(page, dashboard).wait("[aria-label=Events] h2:has-text('the latest 100')")


def test_the_zone_ranges_name_their_limit(page, sharded):
    cluster, dashboard = sharded
    bounds = [MinKey(), *range(ZONES_MAX + 1)]
    cluster.client().config.tags.insert_many(
        {"ns": "work.later", "min": {"n": low}, "max": {"n": high}, "tag": "east"}
        for low, high in pairwise(bounds)
    )
    editor_of(page, dashboard).wait("[aria-label=Chunks] .gap:has-text('only the first 2,000')")


def test_the_running_operations_are_counted_beyond_their_limit(page, db):
    with (
        MongoClient(*db.client.address, maxPoolSize=None) as client,
        ThreadPoolExecutor(105) as pool,
    ):
        client.admin.command("fsync", lock=True)
        try:
            for _ in range(105):
                pool.submit(client.work.c.insert_one, {})
            page.wait("[aria-label='Running operations'] :text('the 100 longest of 105')")
        finally:
            client.admin.command("fsyncUnlock")


def test_the_slow_shapes_are_counted_beyond_their_limit(page, db):
    db.c.insert_one({})
    before = db.command("profile", 0, slowms=-1)["slowms"]
    for number in range(105):
        db.c.find_one({f"field{number}": 1})
    db.command("profile", 0, slowms=before)
    page.wait("[aria-label='Slow operations'] :text('These are the first 100 of')")


def test_a_preview_and_a_chart_name_their_sample(page, db):
    db.c.insert_many({"n": n} for n in range(201))
    page.open("c", "chart")
    assert "those of the first 200" in page.text(".result")
    page.open("c")
    page.press("Delete all")
    page.wait(".consequences:has-text('201 documents'):has-text('These are the first 3.')")
