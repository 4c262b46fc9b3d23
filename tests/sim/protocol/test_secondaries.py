"""Reads from secondaries during a handover, and while they lag."""

from __future__ import annotations

import asyncio

import pytest

from sim.operations.scripted import DB, A, B, scripted
from sim.protocol.steps import client_of, fail_point, is_waiting, numbered

pytestmark = pytest.mark.long
SECONDARY = {"$readPreference": {"mode": "secondary"}}
SET = {"update": "c", "updates": [{"q": {"k": 1}, "u": {"$set": {"n": 1}}}]}


@scripted(members=2)
async def test_a_causal_read_waits_for_the_end_of_a_handover(cluster):
    await cluster.shard(numbered([1], n=0))
    stale, writer = client_of(cluster, second_router=True), client_of(cluster)
    await stale.command(DB, {"find": "c"})
    donor = cluster.primary(A).member
    fetch, may_fetch = donor.sharding.fetch_metadata, asyncio.Event()

    async def delayed(ns):
        await may_fetch.wait()
        return await fetch(ns)

    donor.sharding.fetch_metadata = delayed
    move = asyncio.ensure_future(cluster.move(1, B))
    assert await is_waiting(move)
    await writer.command("admin", {"flushRouterConfig": 1})
    written = await writer.command(DB, SET)
    read = {"distinct": "c", "key": "n", "$clusterTime": written["$clusterTime"], **SECONDARY}
    assert (await stale.command(DB, read))["values"] == [0]  # it is not causal, and does not wait
    concern = {"level": "majority", "afterClusterTime": written["operationTime"]}
    causal = asyncio.ensure_future(stale.command(DB, {**read, "readConcern": concern}))
    await is_waiting(causal)
    may_fetch.set()
    assert (await causal)["values"] == [1]


@scripted(members=2)
async def test_no_read_misses_a_collection_while_its_database_moves(cluster):
    for n in range(10):
        await cluster.data(insert=f"c{n}", documents=[{}])
    reader, count = client_of(cluster, second_router=True), {"count": "c0", **SECONDARY}
    await reader.command(DB, count)
    move = asyncio.ensure_future(cluster.admin(movePrimary=DB, to=B))
    while not move.done():
        assert (await reader.command(DB, count))["n"] == 1
    await move


@scripted(members=3)
async def test_a_looked_up_document_is_not_older_than_its_event(cluster):
    await cluster.shard(numbered(range(20), n=0))
    stage = {"$changeStream": {"fullDocument": "updateLookup"}}
    watcher, command = client_of(cluster), {"aggregate": "c", "pipeline": [stage], "cursor": {}}
    cursor = (await watcher.command(DB, command | SECONDARY))["cursor"]
    members = cluster.groups[A]
    lagging = next(one for one in members if not (one.member.is_primary or one.member.cursors.open))
    await fail_point(cluster, lagging, "rsSyncApplyStop")
    await cluster.data(update="c", updates=[{"q": {}, "u": {"$set": {"n": 1}}, "multi": True}])

    async def watch():
        events = []
        while len(events) < 20:
            reply = await watcher.command(DB, {"getMore": cursor["id"], "collection": "c"})
            events += reply["cursor"]["nextBatch"]
        return [event["fullDocument"] for event in events]

    watching = asyncio.ensure_future(watch())
    await asyncio.wait([watching], timeout=4)
    await fail_point(cluster, lagging, "rsSyncApplyStop", "off")
    assert await watching == numbered(range(20), n=1)


@scripted(members=2)
async def test_a_join_whose_first_collection_leaves_while_it_waits_for_the_second(cluster):
    await cluster.shard()
    await cluster.data(insert="a", documents=numbered([1]))
    reader = client_of(cluster, second_router=True)
    await reader.command(DB, {"find": "a"})
    (secondary,) = [node for node in cluster.groups[A] if node is not cluster.primary(A)]
    await asyncio.sleep(1)
    await fail_point(cluster, secondary, "rsSyncApplyStop")
    await cluster.data(drop="c")
    await cluster.data(insert="c", documents=numbered([2]))
    await cluster.admin(moveCollection=f"{DB}.a", toShard=B)
    await asyncio.sleep(1)
    union = {"aggregate": "a", "pipeline": [{"$unionWith": "c"}], "cursor": {}}
    read = asyncio.ensure_future(reader.command(DB, union | SECONDARY))
    await asyncio.sleep(0.2)
    await fail_point(cluster, secondary, "rsSyncApplyStop", "off")  # it appends nothing more
    assert (await read)["cursor"]["firstBatch"] == numbered([1, 2])
