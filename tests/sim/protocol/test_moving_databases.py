"""While `movePrimary` copies, only the changes to what it copies wait."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest

from sim.operations.scripted import DB, A, C, scripted
from sim.protocol.steps import (
    Transaction,
    client_of,
    held,
    is_waiting,
    numbered,
    on_two_shards,
    stored,
)

INCREMENT = {"q": {}, "u": {"$inc": {"n": 1}}, "multi": True}
LOOKUP = {"$lookup": {"from": "u", "localField": "k", "foreignField": "k", "as": "joined"}}


def aggregate(name, *stages):
    return {"aggregate": name, "pipeline": list(stages), "cursor": {}}


@asynccontextmanager
async def copying(cluster):
    """Hold a move after its last batch. `c` is sharded, `m` is moved, and `u` is being copied."""
    await on_two_shards(cluster, numbered([1, 101]))
    for name in "um":
        await cluster.data(insert=name, documents=numbered([1]))
    await cluster.admin(moveCollection=f"{DB}.m", toShard=C)
    await cluster.admin(moveCollection=f"{DB}.m", toShard=A)
    move = client_of(cluster).command("admin", {"movePrimary": DB, "to": C})
    async with held(cluster, cluster.primary(C), "_shardsvrArrive", move, skip=1):
        yield


@scripted(members=2)
async def test_reads_and_writes_of_tracked_collections_continue(cluster):
    async with copying(cluster), asyncio.timeout(2):
        assert await stored(cluster, "u") == numbered([1])
        assert len((await cluster.data(listCollections=1))["cursor"]["firstBatch"]) == 3
        rows = (await cluster.data(**aggregate("c", {"$sort": {"k": 1}}, LOOKUP)))["cursor"]
        assert [row["joined"] for row in rows["firstBatch"]] == [numbered([1]), []]
        for name in "cm":
            await cluster.data(insert=name, documents=numbered([2]))
            reply = await cluster.data(update=name, updates=[INCREMENT])
        causal = {"level": "majority", "afterClusterTime": reply["operationTime"]}
        secondary = {"readConcern": causal, "$readPreference": {"mode": "secondary"}}
        assert (await cluster.data(count="u", **secondary))["n"] == 1
        transaction = Transaction(cluster)
        assert (await transaction.run(find="u"))["cursor"]["firstBatch"] == numbered([1])
        await transaction.run(insert="c", documents=numbered([3, 103], n=1))
        assert (await transaction.commit())["ok"]
    assert await stored(cluster) == numbered([1, 2, 3, 101, 103], n=1)
    assert await stored(cluster, "m") == numbered([1, 2], n=1)


WAITING = {
    "insert": {"insert": "u", "documents": numbered([2])},
    "update": {"update": "u", "updates": [INCREMENT]},
    "creating insert": {"insert": "new", "documents": numbered([2])},
    "create": {"create": "new"},
    "$out": aggregate("c", {"$out": "new"}),
    "$merge": aggregate("u", {"$set": {"n": 1}}, {"$merge": "u"}),
    "index of a sharded one": {"createIndexes": "c", "indexes": [{"key": {"n": 1}, "name": "n"}]},
    "collMod of a sharded one": {"collMod": "c", "validator": {"k": {"$gt": 0}}},
    "drop of a sharded one": {"drop": "c"},
    "drop": {"drop": "u"},
}


@pytest.mark.sweep
@pytest.mark.parametrize("case", WAITING)
@scripted
async def test_other_changes_wait_and_take_effect_on_the_new_primary_shard(cluster, case):
    def contents(shard):
        collections = cluster.primary(shard).member.engine.collections(DB)
        return {
            c.name: ([one.raw for one in c.scan(None, 9)], [*c.indexes], c.options)
            for c in collections
        }

    async with copying(cluster):
        copied = contents(C)
        task = asyncio.ensure_future(client_of(cluster).command(DB, WAITING[case]))
        assert await is_waiting(task)
    assert "writeErrors" not in await task
    assert contents(C) != copied
    assert contents(A).keys() <= {"c", "m"}


@pytest.mark.long
@scripted
async def test_a_late_refresh_does_not_make_the_donor_the_primary_shard_again(cluster):
    await cluster.data(insert="u", documents=numbered([1]))
    stale, donor = client_of(cluster, second_router=True), cluster.primary(A).member.sharding
    await stale.command(DB, {"count": "u"})
    fetch, moved = donor.fetch_metadata, asyncio.Event()

    async def late(ns):
        del donor.fetch_metadata
        reply = await fetch(ns)
        await moved.wait()
        return reply

    donor.fetch_metadata = late
    refresh = asyncio.ensure_future(donor.refresh(f"{DB}.other"))
    assert await is_waiting(refresh)
    await cluster.admin(movePrimary=DB, to=C)
    moved.set()
    await refresh
    await stale.command(DB, {"insert": "u", "documents": numbered([2])})
    assert await stored(cluster, "u") == numbered([1, 2])


@pytest.mark.long
@scripted
async def test_a_transaction_on_sharded_collections_outlasts_the_move(cluster):
    transaction = Transaction(cluster)
    async with copying(cluster):
        await transaction.run(insert="c", documents=numbered([2]))
    assert (await transaction.commit())["ok"]
    assert await stored(cluster) == numbered([1, 2, 101])
