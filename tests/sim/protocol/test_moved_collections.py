"""Commands reach a collection that `moveCollection` has taken from its primary shard."""

from __future__ import annotations

import asyncio

import pytest
from bson.datetime_ms import DatetimeMS

from sim.operations.scripted import DB, NS, B, scripted
from sim.protocol.steps import client_of, drained, is_waiting, numbered


@scripted
async def test_search_indexes_change_on_the_owner(cluster):
    async def names():
        reply = await cluster.data(listSearchIndexes="c")
        return [row["name"] for row in reply["cursor"]["firstBatch"]]

    await cluster.data(insert="c", documents=numbered([1]))
    await cluster.admin(moveCollection=NS, toShard=B)
    index = {"name": "text", "definition": {"mappings": {"dynamic": True}}}
    await cluster.data(createSearchIndexes="c", indexes=[index])
    assert await names() == ["text"]
    await cluster.data(dropSearchIndex="c", name="text")
    assert await names() == []


@pytest.mark.long
@pytest.mark.parametrize("is_sharded", [False, True])
@scripted
async def test_a_dump_of_buckets_has_each_measurement_once(cluster, is_sharded):
    await cluster.data(create="t", timeseries={"timeField": "t", "metaField": "k"})
    await cluster.data(insert="t", documents=[{"t": DatetimeMS(0), "k": k} for k in range(6)])
    stale, name = client_of(cluster, second_router=True), "system.buckets.t"
    await stale.command(DB, {"find": name})
    if is_sharded:
        await cluster.admin(shardCollection="d.t", key={"k": 1})
        await cluster.admin(split=f"d.{name}", middle={"meta": 3})
        await cluster.admin(moveChunk=f"d.{name}", find={"meta": 3}, to=B)
    else:
        await cluster.admin(moveCollection="d.t", toShard=B)
    opened = await stale.command(DB, {"find": name, "batchSize": 2})
    assert opened["cursor"]["ns"] == f"d.{name}"
    buckets = await drained(stale, opened)
    assert sorted(bucket["meta"] for bucket in buckets) == list(range(6))
    assert len({bucket["_id"] for bucket in buckets}) == 6
    assert (await cluster.data(count=name))["n"] == 1 + is_sharded
    found = await drained(stale, await stale.command(DB, {"find": name, "filter": {"meta": 4}}))
    assert [bucket["meta"] for bucket in found] == [4]
    await cluster.data(createIndexes="t", indexes=[{"key": {"k.a": 1}, "name": "a"}])
    listed = await drained(stale, await stale.command(DB, {"listIndexes": name}))
    assert listed[-1]["key"] == {"meta.a": 1}
    assert (await stale.command(DB, {"dataSize": f"d.{name}"}))["numObjects"] >= 6
    joining = [{"$lookup": {"from": name, "pipeline": [], "as": "all"}}]
    await cluster.data(insert="c", documents=[{}])
    (joined,) = await drained(
        stale, await stale.command(DB, {"aggregate": "c", "pipeline": joining, "cursor": {}})
    )
    assert len(joined["all"]) == 6
    await stale.command(DB, {"delete": name, "deletes": [{"q": {}, "limit": 0}]})
    assert (await cluster.data(count="t"))["n"] == 0
    await stale.command(DB, {"drop": name})
    assert await cluster.config("collections", _id="d.t") == []


@pytest.mark.long
@scripted
async def test_a_range_deletion_waits_for_a_dump_of_buckets(cluster):
    options, name = {"timeField": "t", "metaField": "k"}, "system.buckets.t"
    await cluster.admin(shardCollection="d.t", key={"k": 1}, timeseries=options)
    await cluster.data(insert="t", documents=[{"t": DatetimeMS(0), "k": k} for k in range(2500)])
    opened = await cluster.data(find=name, batchSize=2)
    move = {"moveChunk": f"d.{name}", "find": {"meta": 0}, "to": B, "_waitForDelete": True}
    task = asyncio.ensure_future(client_of(cluster).command("admin", move))
    assert await is_waiting(task)
    assert len(await drained(cluster.inner, opened)) == 2500
    await task
