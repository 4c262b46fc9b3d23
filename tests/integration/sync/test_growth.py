"""The example shop works unchanged while it grows from PSDB onto MongoDB."""

from __future__ import annotations

import runpy
from contextlib import ExitStack

import pytest
from pymongo import MongoClient

from integration.sync.harness import Sync, snapshot
from psdb.testing import ShardedCluster
from support.other_engines import MongoReplicaSet, mongo_cluster
from support.servers import ROOT

SHOP = ROOT / "examples" / "shop"


class Faults:
    """What the shop's tests use of `psdb_faults`, for a MongoDB replica set behind `uri`."""

    def __init__(self, uri, replica_set, stack):
        self.client = lambda **options: stack.enter_context(MongoClient(uri, **options))
        self.step_down = replica_set.step_down
        self.kill_primary = replica_set.kill_primary


def run_shop_tests(db, faults=None):
    """Run the shop's tests, unchanged, on a database that has the contents of their fixture."""
    tests = runpy.run_path(str(SHOP / "tests" / "test_orders.py"))

    def run(name, *arguments):
        assert list(db.stock.find()) == [{"_id": "lamp", "count": 10}]
        tests[name](db, *arguments)
        db.orders.delete_many({})
        db.stock.update_one({"_id": "lamp"}, {"$set": {"count": 10}})

    run("test_an_order_is_atomic")
    if faults is not None:
        run("test_an_order_survives_a_step_down", faults)
        run("test_the_order_stream_survives_a_failover", faults)


@pytest.mark.soak
@pytest.mark.timeout(600)
def test_the_shop_moves_to_a_replica_set_and_then_to_a_cluster(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(SHOP)
    with ExitStack() as stack:
        replica_set = stack.enter_context(MongoReplicaSet(tmp_path, members=3))
        cluster = stack.enter_context(ShardedCluster(shards=1))
        client = cluster.client()
        client.shop.stock.insert_one({"_id": "lamp", "count": 10})
        client.shop.create_collection("orders")
        run_shop_tests(client.shop)

        client.admin.command("addShard", replica_set.host, name="mongodb")
        client.admin.command("movePrimary", "shop", to="mongodb")
        run_shop_tests(client.shop, Faults(cluster.uri, replica_set, stack))

        target_uri, shard = stack.enter_context(mongo_cluster(tmp_path, members=3))
        grown = stack.enter_context(MongoClient(target_uri)).shop
        grown.client.admin.command("enableSharding", "shop", primaryShard=shard.name)
        sync = Sync(tmp_path / "state", replica_set.uri, target_uri)
        stack.callback(sync.kill)
        sync.follow()
        run_shop_tests(client.shop)
        sync.commit()
        assert snapshot(grown) == snapshot(client.shop)
        run_shop_tests(grown, Faults(target_uri, shard, stack))
