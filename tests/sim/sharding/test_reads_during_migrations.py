"""Reads through a router while a chunk moves back and forth, and among its orphans."""

from __future__ import annotations

import asyncio

import pytest
from bson import MaxKey

from parity.reads.scripts import run, sender
from parity.simulated import simulated

MOVE = {"moveRange": "d.c", "min": {"_id": 5}, "max": {"_id": MaxKey()}, "toShard": "shard1"}
SETUP = [
    ("admin", {"enableSharding": "d", "primaryShard": "shard0"}),
    ("admin", {"shardCollection": "d.c", "key": {"_id": 1}}),
    ("d", {"insert": "c", "documents": [{"_id": 0}, *({"_id": n, "t": 1} for n in range(1, 10))]}),
    ("d", {"createIndexes": "c", "indexes": [{"key": {"t": 1}, "name": "t"}]}),
    ("d", {"create": "v", "viewOn": "c", "pipeline": []}),
]


def test_a_distinct_scan_among_orphans_keeps_the_group_of_a_missing_field():
    stages = [{"$group": {"_id": "$t"}}, {"$sort": {"_id": 1}}]
    script = [*SETUP, ("admin", MOVE), ("d", {"aggregate": "c", "pipeline": stages, "cursor": {}})]
    with simulated(sharded=True) as (deployment, _):
        assert list(run(sender(deployment), script)) == [[{"_id": None}, {"_id": 1}]]


@pytest.mark.long
def test_a_router_retries_a_snapshot_read_whose_time_it_chose():
    join = {"$lookup": {"from": "c", "localField": "_id", "foreignField": "_id", "as": "j"}}
    reads = [
        ({"find": "c"}, 10),
        ({"find": "v"}, 10),
        ({"find": "c", "filter": {"_id": 7}}, 1),
        ({"aggregate": "c", "pipeline": [join, {"$unwind": "$j"}], "cursor": {}}, 10),
    ]

    async def move():
        admin = deployment.client("mover")
        for shard in ("shard1", "shard0") * 3:
            await admin.command("admin", MOVE | {"toShard": shard, "waitForDelete": True})

    async def read(moving, command, count):
        client = deployment.client(f"reader {command}")
        while not moving.done():
            reply = await client.command("d", command | {"readConcern": {"level": "snapshot"}})
            assert len(reply["cursor"]["firstBatch"]) == count

    async def race():
        moving = asyncio.ensure_future(move())
        await asyncio.gather(moving, *(read(moving, *each) for each in reads))

    with simulated(sharded=True, delay_seconds=0.005) as (deployment, _):
        list(run(sender(deployment), SETUP))
        deployment.loop.run_until_complete(race())
