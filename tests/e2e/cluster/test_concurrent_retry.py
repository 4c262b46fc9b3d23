"""A retry that runs beside its first attempt does not share its transaction."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

import pytest
from bson import Binary, Int64
from pymongo import MongoClient

from psdb.testing import ShardedCluster
from support.servers import RawClient
from support.waiting import wait_until

pytestmark = pytest.mark.long


def test_two_attempts_to_move_a_document_update_it_once():
    with ShardedCluster(routers=2) as cluster:
        client = cluster.client()
        shards = list(client.config.shards.find())
        client.admin.command("enableSharding", "t", primaryShard=shards[0]["_id"])
        client.admin.command("shardCollection", "t.c", key={"k": 1})
        client.admin.command("split", "t.c", middle={"k": 50})
        client.admin.command("moveChunk", "t.c", find={"k": 50}, to=shards[1]["_id"])
        client.t.c.insert_one({"_id": 1, "k": 0, "n": 0})
        # Both attempts learn that they need a transaction before either has started it.
        delay = {"failCommands": ["update"], "blockConnection": True, "blockTimeMS": 500}
        with MongoClient(shards[0]["host"].rpartition("/")[2]) as shard:
            shard.admin.command(
                "configureFailPoint",
                "failCommand",
                mode="alwaysOn",
                data=delay | {"failInternalCommands": True},
            )
        command = {
            "update": "c",
            "updates": [{"q": {"k": 0}, "u": {"$set": {"k": 99}, "$inc": {"n": 1}}}],
            "lsid": {"id": Binary.from_uuid(uuid4())},
            "txnNumber": Int64(1),
            "$db": "t",
        }
        wait_until(lambda: len(client.nodes) == 2, "both routers are known")
        routers = [RawClient(address, 60) for address in client.nodes]
        with ThreadPoolExecutor(2) as pool:
            replies = list(pool.map(lambda router: router.command(command), routers))
        assert list(client.t.c.find()) == [{"_id": 1, "k": 99, "n": 1}]
        codes = [reply.get("writeErrors", [reply])[0].get("code", 0) for reply in replies]
        assert sorted(codes) == [0, 217]
