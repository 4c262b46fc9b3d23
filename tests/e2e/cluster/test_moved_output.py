"""The output of `mapReduce` follows its target. The simulator covers `$out` and `$merge`."""

import pytest
from pymongo import MongoClient

from psdb.testing import ShardedCluster
from support.waiting import wait_until


@pytest.mark.long
def test_map_reduce_through_a_router_that_has_missed_the_move():
    with ShardedCluster(routers=2) as cluster:
        client = cluster.client()
        wait_until(lambda: len(client.nodes) == 2)
        stale, other = (MongoClient(*address) for address in client.nodes)
        with stale, other:
            old, new = other.config.shards.distinct("_id")
            for name in ("source", "target"):
                stale.admin.command("enableSharding", name, primaryShard=old)
                stale[name].c.insert_one({"_id": 1})
            other.admin.command("movePrimary", "target", to=new)
            stale.source.command(
                "mapReduce",
                "c",
                map="function () { emit(this._id, 5) }",
                reduce="function (key, values) { return Array.sum(values) }",
                out={"merge": "c", "db": "target"},
            )
            assert list(other.target.c.find()) == [{"_id": 1, "value": 5}]
