"""The Cluster view is complete for 200 sharded collections and 5,000 chunks, at a fixed cost."""

from __future__ import annotations

from collections import Counter

import pytest
from bson import MaxKey, MinKey

from e2e.dashboard.dashboards import Dashboard
from psdb.testing import ShardedCluster
from support.waiting import wait_until

pytestmark = pytest.mark.long
LAST = "shop.z199"


@pytest.fixture(scope="module")
def large():
    with ShardedCluster(durability="none") as cluster:
        client = cluster.client()
        admin = client.admin
        admin.command("balancerStop")
        admin.command("enableSharding", "shop", primaryShard="shard0")
        admin.command("shardCollection", "shop.many", key={"_id": "hashed"}, numInitialChunks=5000)
        for number in range(1, 200):
            admin.command("shardCollection", f"shop.z{number:03}", key={"n": 1})
        admin.command("addShardToZone", "shard1", zone="east")
        admin.command(
            "updateZoneKeyRange", LAST, min={"n": MinKey()}, max={"n": MaxKey()}, zone="east"
        )
        with Dashboard(cluster.uri) as dashboard:
            yield client, dashboard


def stored_counts(client, ns):
    uuid = client.config.collections.find_one(ns)["uuid"]
    return Counter(chunk["shard"] for chunk in client.config.chunks.find({"uuid": uuid}))


def test_every_collection_and_chunk_is_counted(page, large):
    client, dashboard = large
    page.visit(dashboard.url)
    page.wait(f"[aria-label=Balancer]:has-text('{LAST}: some chunks are outside their zone')")
    assert len(page.texts(".sharded")) == 200
    assert "200 sharded collections" in page.text("[aria-label=Chunks] h2")
    assert "5000 chunks, of which one in 13 is drawn" in page.text(".sharded h3")
    assert page.texts(".sharded:has-text('shop.many') .legend b") == ["2500", "2500"]
    assert stored_counts(client, "shop.many") == {"shard0": 2500, "shard1": 2500}


def test_the_counts_follow_splits_moves_and_merges(large):
    client, dashboard = large
    ns, admin = "shop.z150", client.admin
    for command in (
        {"split": ns, "middle": {"n": 0}},
        {"split": ns, "middle": {"n": 5}},
        {"moveChunk": ns, "find": {"n": 7}, "to": "shard1"},
        {"mergeChunks": ns, "bounds": [{"n": MinKey()}, {"n": 5}]},
    ):
        admin.command(command)
        *_, state = dashboard.states(2)
        (shown,) = (row for row in state["chunks"] if row["ns"] == ns)
        assert shown["counts"] == stored_counts(client, ns), command


def test_a_poll_does_not_ask_for_each_collection(large):
    client, dashboard = large

    def sent():
        commands = client.admin.command("serverStatus")["metrics"]["commands"]
        return Counter(
            {
                name: row["total"]
                for name, row in commands.items()
                if isinstance(row, dict) and "total" in row
            }
        )

    wait_until(lambda: dashboard.ask("news").get("balance"))
    before = sent()
    list(dashboard.states(5))
    added = sent() - before
    assert added["find"] <= 15 * 7
    assert added["balancerCollectionStatus"] == 0
