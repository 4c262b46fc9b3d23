"""A stream from an `operationTime` has the transactions that a later read missed."""

from __future__ import annotations

import asyncio

import pytest

from sim.operations.scripted import A, B, C, scripted
from sim.protocol.steps import Transaction, held, numbered, on_two_shards, stored

LAST = 99


async def now(cluster):
    return (await cluster.admin(ping=1))["operationTime"]


async def pass_time_elsewhere(cluster):
    """Advance the cluster time beyond the logs of `A` and `B`."""
    for _ in range(20):
        await cluster.inner.command("elsewhere", {"insert": "c", "documents": [{}]})


async def events(cluster, **options):
    """Return the events of a stream, up to that of the key `LAST`."""
    watch = {"aggregate": "c", "pipeline": [{"$changeStream": options}], "cursor": {}}
    cursor, found = (await cluster.data(**watch))["cursor"], []
    while LAST not in keys(found):
        found += (await cluster.data(getMore=cursor["id"], collection="c"))["cursor"]["nextBatch"]
    return found


def keys(rows):
    return [row.get("documentKey", row)["_id"] for row in rows]


async def begun(cluster):
    await cluster.admin(enableSharding="elsewhere", primaryShard=C)
    await on_two_shards(cluster)
    transaction = Transaction(cluster)
    for key in (1, 101):
        await transaction.run(insert="c", documents=numbered([key]))
    return transaction


@scripted
async def test_a_transaction_that_one_shard_has_not_applied_is_returned_whole(cluster):
    transaction = await begun(cluster)
    async with held(
        cluster, cluster.primary(B), "_shardsvrDecideTransaction", transaction.commit()
    ):
        await cluster.data(insert="c", documents=numbered([2]))
        await pass_time_elsewhere(cluster)
        time = await now(cluster)
        assert keys(await stored(cluster)) == [1, 2]
    await cluster.data(insert="c", documents=numbered([LAST]))
    found = await events(cluster, startAtOperationTime=time)
    assert keys(found) == [1, 101, 2, LAST]
    assert await events(cluster, resumeAfter=found[0]["_id"]) == found[1:]


@scripted(members=3)
async def test_a_transaction_whose_commit_entry_is_not_replicated_yet(cluster):
    transaction, primary = await begun(cluster), cluster.primary(B)
    commit = asyncio.ensure_future(transaction.commit())
    while not any(one.decided for one in primary.member.engine.state.prepared):
        await asyncio.sleep(0.00001)
    for node in cluster.groups[B]:
        cluster.fabric.cut(node.name, primary.name)
    await pass_time_elsewhere(cluster)
    time = await now(cluster)
    assert 101 not in keys(await stored(cluster))
    cluster.fabric.heal()
    assert (await commit)["ok"]
    await cluster.data(insert="c", documents=numbered([LAST]))
    assert keys(await events(cluster, startAtOperationTime=time)) == [1, 101, LAST]


@scripted(members=3)
async def test_a_transaction_that_creates_its_collection_on_one_shard(cluster):
    await cluster.admin(enableSharding="elsewhere", primaryShard=C)
    await pass_time_elsewhere(cluster)
    transaction, primary = Transaction(cluster), cluster.primary(A)
    await transaction.run(insert="c", documents=numbered([1]))
    for node in cluster.groups[A]:
        cluster.fabric.cut(node.name, primary.name)
    commit = asyncio.ensure_future(transaction.commit())
    await cluster.until(lambda: len(primary.member.engine.state.prepared))
    await pass_time_elsewhere(cluster)
    time = await now(cluster)
    assert await stored(cluster) == []
    cluster.fabric.heal()
    assert (await commit)["ok"]
    await cluster.data(insert="c", documents=numbered([LAST]))
    assert keys(await events(cluster, startAtOperationTime=time)) == [1, LAST]


@pytest.mark.parametrize("ending", ["commitTransaction", "abortTransaction"])
@scripted
async def test_a_transaction_that_has_ended_does_not_move_the_start(cluster, ending):
    transaction = await begun(cluster)
    assert (await transaction.run("admin", **{ending: 1}))["ok"]
    await cluster.data(insert="c", documents=numbered([2]))
    time = (await cluster.data(insert="c", documents=numbered([LAST])))["operationTime"]
    assert keys(await events(cluster, startAtOperationTime=time)) == [LAST]
