"""A request that gives up leaves no cursor on a shard, where it would delay range deletions."""

from __future__ import annotations

import asyncio

import pytest

from sim.operations.scripted import DB, NS, A, B, scripted
from sim.protocol.steps import numbered, on_two_shards

KEYS = range(-200, 400)
JOIN = {"$lookup": {"from": "c", "pipeline": [], "as": "all"}}
READS = {
    "find": {"find": "c", "batchSize": 2},
    "sorted": {"find": "c", "batchSize": 2, "sort": {"k": -1}},
    "partial": {"find": "c", "batchSize": 2, "allowPartialResults": True},
    "one-shard": {"find": "c", "batchSize": 2, "filter": {"k": {"$gte": 100}}},
    "aggregate": {"aggregate": "c", "pipeline": [{"$sort": {"k": 1}}], "cursor": {}},
    "join": {"aggregate": "c", "pipeline": [{"$match": {"k": 0}}, JOIN], "cursor": {}},
}


def cursors(cluster, shard):
    return [one for one in cluster.primary(shard).member.cursors.open.values() if one.ns == NS]


def delay_replies(cluster, shard):
    """Let what a shard sends on its present connections arrive half a second from now."""
    for end in cluster.fabric._ends.values():
        if end.name[0] == cluster.primary(shard).name:
            end.out.quiet_until = cluster.loop.time() + 0.5


async def check_no_cursors(cluster, reply):
    if cursor := reply.get("cursor", {}).get("id"):
        await cluster.data(killCursors="c", cursors=[cursor])
    else:
        assert reply["code"] == 50
    await asyncio.sleep(1)
    assert cursors(cluster, A) == cursors(cluster, B) == []


@pytest.mark.sweep
@pytest.mark.parametrize("read", READS)
@scripted
async def test_a_reply_that_arrives_after_the_time_limit(cluster, read):
    await on_two_shards(cluster, numbered(KEYS, pad="x" * 100))
    await cluster.data(count="c")
    delay_replies(cluster, B)
    await check_no_cursors(cluster, await cluster.reply(DB, **READS[read], maxTimeMS=100))


@pytest.mark.sweep
@pytest.mark.parametrize("read", ["sorted", "find", "one-shard"])
@pytest.mark.parametrize("slow", [A, B])
@scripted
async def test_a_later_batch_that_reaches_the_time_limit(cluster, read, slow):
    await on_two_shards(cluster, numbered(KEYS))
    reply = await cluster.data(**READS[read], maxTimeMS=100)
    delay_replies(cluster, B if read == "one-shard" else slow)
    reply = await cluster.reply(DB, getMore=reply["cursor"]["id"], collection="c")
    await check_no_cursors(cluster, reply)
