"""The example shop works unchanged while it grows from PSDB onto MongoDB."""

from __future__ import annotations

import runpy
from contextlib import ExitStack, closing

import pytest
from pymongo import MongoClient

from integration.sync.harness import Sync, snapshot
from psdb.testing import ShardedCluster
from support.other_engines import MongoReplicaSet, mongo_cluster
from support.servers import ROOT

SHOP = ROOT / "examples" / "shop"


def check_shop(db):
    """Run the shop's test that injects no faults, and read an order from its change stream."""
    tests = runpy.run_path(str(SHOP / "tests" / "test_orders.py"))
    tests["test_an_order_is_atomic"](db)
    with closing(tests["placed_orders"](db)) as orders:
        next(orders)
        tests["place_order"](db.client, "lamp", 2, db.name)
        assert next(orders)["count"] == 2
    db.orders.delete_many({})
    db.stock.update_one({"_id": "lamp"}, {"$set": {"count": 10}})


@pytest.mark.soak
@pytest.mark.timeout(300)
def test_the_shop_moves_to_a_replica_set_and_then_to_a_cluster(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(SHOP)
    with ExitStack() as stack:
        replica_set = stack.enter_context(MongoReplicaSet(tmp_path, members=3))
        cluster_uri = stack.enter_context(mongo_cluster(tmp_path))
        client = stack.enter_context(ShardedCluster(shards=1)).client()
        client.shop.stock.insert_one({"_id": "lamp", "count": 10})
        client.shop.create_collection("orders")
        check_shop(client.shop)

        client.admin.command("addShard", replica_set.host, name="mongodb")
        client.admin.command("movePrimary", "shop", to="mongodb")
        check_shop(client.shop)

        sync = Sync(tmp_path / "state", replica_set.uri, cluster_uri)
        stack.callback(sync.kill)
        sync.follow()
        check_shop(client.shop)
        sync.commit()
        grown = stack.enter_context(MongoClient(cluster_uri)).shop
        assert snapshot(grown) == snapshot(client.shop)
        check_shop(grown)
