"""Requests that meet a drop which has reached only some shards."""

from __future__ import annotations

import asyncio

import pytest

from sim.operations.scripted import DB, NS, A, B, scripted
from sim.protocol.steps import (
    TRANSIENT,
    Transaction,
    held,
    is_waiting,
    numbered,
    on_two_shards,
    stored,
)


@scripted
async def test_a_transaction_yields_to_the_drop_that_waits_for_it(cluster):
    await on_two_shards(cluster)
    transaction = Transaction(cluster)
    await transaction.run(insert="c", documents=numbered([101]))
    drop = asyncio.ensure_future(cluster.data(drop="c"))
    assert await is_waiting(drop)
    reply = await transaction.run(insert="c", documents=numbered([1]))
    assert reply["errorLabels"] == TRANSIENT
    await drop
    assert await stored(cluster) == []


@scripted
async def test_a_transaction_whose_collection_is_renamed_between_two_shards(cluster):
    await on_two_shards(cluster, numbered([1, 101]))
    update = {"q": {}, "u": {"$set": {"n": 1}}, "multi": True}
    statement = Transaction(cluster).run(update="c", updates=[update])
    async with held(cluster, cluster.primary(B), "update", statement) as task:
        await cluster.admin(renameCollection=NS, to=f"{NS}2")
    assert task.result()["errorLabels"] == TRANSIENT
    assert await stored(cluster, "c2") == numbered([1, 101])


@pytest.mark.parametrize("level", ["local", "majority", "snapshot"])
@scripted
async def test_a_transaction_recreates_a_database_that_another_shard_has_dropped(cluster, level):
    await cluster.admin(enableSharding="e", primaryShard=B)
    await cluster.inner.command("e", {"insert": "c", "documents": numbered([1])})
    await cluster.inner.command("e", {"dropDatabase": 1})
    transaction = Transaction(cluster, level)
    assert (await transaction.run("e", find="c"))["cursor"]["firstBatch"] == []
    await cluster.admin(enableSharding="e", primaryShard=A)
    assert (await transaction.run("e", insert="c", documents=numbered([2]))).get("n") == 1
    assert (await transaction.commit())["ok"]
    assert await cluster.inner.find_all("e", {"find": "c"}) == numbered([2])


@pytest.mark.parametrize(
    "read",
    [
        {"find": "c"},
        {"distinct": "c", "key": "k"},
        {"aggregate": "c", "pipeline": [], "cursor": {}},
    ],
)
@pytest.mark.parametrize("level", ["local", "snapshot"])
@scripted
async def test_a_transaction_does_not_see_its_database_vanish(cluster, level, read):
    await cluster.admin(enableSharding="e", primaryShard=B)
    await cluster.inner.command("e", {"insert": "c", "documents": numbered([1])})
    transaction = Transaction(cluster, level)
    assert (await transaction.run("e", find="c"))["cursor"]["firstBatch"] == numbered([1])
    await cluster.inner.command("e", {"dropDatabase": 1})
    assert (await transaction.run("e", **read)).get("errorLabels") == TRANSIENT


@pytest.mark.parametrize("is_emptied", [False, True])
@scripted(members=2)
async def test_a_stream_reports_the_drop_of_a_database_of_sharded_collections(cluster, is_emptied):
    await on_two_shards(cluster)
    if is_emptied:
        await cluster.data(drop="c")
    cursor = (await cluster.data(aggregate=1, pipeline=[{"$changeStream": {}}], cursor={}))[
        "cursor"
    ]
    await cluster.data(dropDatabase=1)
    events = []
    for _ in range(10):
        if cursor["id"]:
            more = await cluster.data(getMore=cursor["id"], collection="$cmd.aggregate")
            cursor = more["cursor"]
            events += [event["operationType"] for event in cursor["nextBatch"]]
    assert events == ["drop", "dropDatabase", "invalidate"][is_emptied:]


async def cluster_events(cluster, work):
    """Return the types of the events that `work` causes in the whole cluster."""
    stage = {"$changeStream": {"allChangesForCluster": True}}
    cursor = (await cluster.admin(aggregate=1, pipeline=[stage], cursor={}))["cursor"]
    await work
    events = []
    for _ in range(5):
        more = await cluster.admin(getMore=cursor["id"], collection="$cmd.aggregate")
        events += [event["operationType"] for event in more["cursor"]["nextBatch"]]
    return events


@scripted
async def test_a_stream_omits_the_drop_of_a_database_that_had_no_collection(cluster):
    assert await cluster_events(cluster, cluster.data(dropDatabase=1)) == []


@pytest.mark.parametrize("is_sharded", [False, True])
@scripted
async def test_a_stream_reports_a_repeated_drop_of_a_database_once(cluster, is_sharded):
    async def drop():
        config, command = cluster.primary(), cluster.reply(DB, dropDatabase=1)
        async with held(cluster, cluster.primary(A), "_shardsvrDropDatabasePart", command):
            engine = cluster.primary(A).member.engine

            async def drop_and_crash(*arguments):
                del engine.drop_database
                await engine.drop_database(*arguments)
                config.cut_power()
                await config.start()

            engine.drop_database = drop_and_crash
        assert await cluster.config("databases") == []

    await (on_two_shards(cluster) if is_sharded else cluster.data(create="c"))
    assert await cluster_events(cluster, drop()) == ["drop", "dropDatabase"]


@scripted
async def test_a_replica_set_reports_and_forgets_an_emptied_database_that_is_dropped(cluster):
    node = await cluster.other_set("alone")
    client, stage = cluster.direct(node), {"$changeStream": {}}
    await client.command(DB, {"create": "c"})
    await client.command(DB, {"drop": "c"})
    opened = await client.command(DB, {"aggregate": 1, "pipeline": [stage], "cursor": {}})
    await client.command(DB, {"dropDatabase": 1})
    more = {"getMore": opened["cursor"]["id"], "collection": "$cmd.aggregate"}
    events = (await client.command(DB, more))["cursor"]["nextBatch"]
    assert [event["operationType"] for event in events] == ["dropDatabase", "invalidate"]
    assert DB not in node.member.engine.catalog.emptied
