"""An operation holds every collection that it uses, until its cursor or transaction ends."""

from __future__ import annotations

import asyncio
from unittest.mock import patch

import pytest

from psdb_base.errors import MongoError
from psdb_query.stages import output
from psdb_store.indexes import builds
from sim.operations.scripted import DB, A, B, C, scripted
from sim.protocol.steps import (
    TRANSIENT,
    Transaction,
    client_of,
    drained,
    held,
    is_waiting,
    numbered,
    on_two_shards,
    stored,
)


@scripted
async def test_a_move_aborts_a_transaction_that_has_created_a_collection(cluster):
    transaction = Transaction(cluster)
    await transaction.run(insert="c", documents=numbered(range(9)))
    await cluster.admin(movePrimary=DB, to=B)
    assert (await transaction.commit()).get("errorLabels") == TRANSIENT
    again = Transaction(cluster)
    await again.run(insert="c", documents=numbered(range(9)))
    assert (await again.commit())["ok"]
    assert await stored(cluster) == numbered(range(9))


@scripted
async def test_a_snapshot_predates_a_database_that_was_reloaded_elsewhere(cluster):
    for name in ("c", "gone"):
        await cluster.data(insert=name, documents=numbered([1]))
    await cluster.inner.command("other", {"create": "c"})
    update = [{"q": {}, "u": {"$set": {"n": 1}}}]
    commands = [{"find": "c"}, {"find": "gone"}, {"update": "c", "updates": update}]
    transactions = [Transaction(cluster, "snapshot") for _ in commands]
    for transaction in transactions:
        assert (await transaction.run("other", find="c"))["ok"]
    await cluster.data(dropDatabase=1)
    await cluster.admin(enableSharding=DB, primaryShard=C)
    await cluster.data(insert="c", documents=numbered([1]))
    for transaction, command in zip(transactions, commands, strict=True):
        assert (await transaction.run(**command)).get("errorLabels") == TRANSIENT

    await cluster.data(dropDatabase=1)
    creator = Transaction(cluster, "snapshot")
    assert (await creator.run(insert="c", documents=numbered([2]))).get("n") == 1
    assert (await creator.commit())["ok"]


@scripted
async def test_a_snapshot_cannot_insert_into_a_chunk_that_has_returned(cluster):
    await cluster.shard(numbered([1, 101]), [100])
    await cluster.data(create="u")
    transaction = Transaction(cluster, "snapshot")
    await transaction.run(find="u")
    await cluster.move(100, B)
    await cluster.move(100, A)
    assert (await transaction.run(insert="c", documents=numbered([2]))).get("n") == 1
    assert (await transaction.run(insert="c", documents=numbered([102]))).get("code") == 272


JOIN = {"$lookup": {"from": "c", "localField": "_id", "foreignField": "_id", "as": "j"}}
ADD = {"$merge": {"into": "sums", "whenMatched": [{"$set": {"n": {"$add": ["$n", 1]}}}]}}


async def aggregated(client, source, *stages):
    command = {"aggregate": source, "pipeline": list(stages), "cursor": {}}
    return await drained(client, await client.command(DB, command))


@pytest.mark.long
@pytest.mark.parametrize("source", ["old", 1])
@scripted
async def test_a_stale_router_unites_with_a_collection_that_has_moved(cluster, source):
    old = numbered(range(1000, 6000), n=1) if source == "old" else []
    await cluster.data(insert="old", documents=old or [{}])
    await cluster.data(insert="c", documents=numbered([1, 101], n=1))
    stale = client_of(cluster, second_router=True)
    await stale.command(DB, {"find": "c"})
    await cluster.admin(moveCollection="d.c", toShard=B)
    stages = [*([] if old else [{"$documents": []}]), {"$unionWith": "c"}]
    with patch.object(output, "WRITE_BATCH_COUNT_MAX", 1000):  # so it writes before the union
        await aggregated(stale, source, *stages, ADD)
    assert await stored(cluster, "sums") == numbered([1, 101], n=1) + old
    explained = {"aggregate": source, "pipeline": stages, "cursor": {}}
    assert (await stale.command(DB, {"explain": explained}))["mergeType"] == "router"


async def joining(cluster, source="u"):
    """Open a cursor that has joined only a part of its input."""
    for name in ("u", "c"):
        await cluster.data(insert=name, documents=numbered(range(3000)))
    await cluster.data(create="v", viewOn="u", pipeline=[JOIN])
    stages = [JOIN] if source == "u" else []
    return await cluster.data(aggregate=source, pipeline=stages, cursor={"batchSize": 1})


@pytest.mark.sweep
@pytest.mark.parametrize("change", ["moveCollection", "movePrimary", "range deletion"])
@scripted
async def test_a_join_fails_if_its_documents_leave(cluster, change):
    reply = await joining(cluster, "u" if change == "moveCollection" else "v")
    if change == "moveCollection":
        await cluster.admin(moveCollection="d.c", toShard=B)
    elif change == "movePrimary":
        await cluster.admin(movePrimary=DB, to=B)
    else:
        await cluster.admin(shardCollection="d.c", key={"_id": 1})
        await cluster.admin(moveRange="d.c", min={"_id": 2990}, toShard=B, waitForDelete=True)
    with pytest.raises(MongoError) as raised:
        await drained(cluster.inner, reply)
    assert raised.value.code == 175


@scripted
async def test_a_join_continues_while_its_documents_stay(cluster):
    reply = await joining(cluster)
    await cluster.admin(shardCollection="d.c", key={"_id": 1})
    await cluster.admin(moveRange="d.c", min={"_id": 2990}, toShard=B)
    assert [row["j"][0] for row in await drained(cluster.inner, reply)] == numbered(range(3000))


@scripted
async def test_a_move_waits_for_a_change_of_a_definition(cluster):
    await cluster.data(insert="c", documents=numbered([1]))
    async with cluster.primary(A).member.engine.catalog_lock:
        rename = {"renameCollection": "d.c", "to": "d.new"}
        renaming = asyncio.ensure_future(client_of(cluster).command("admin", rename))
        creating = asyncio.ensure_future(client_of(cluster).command(DB, {"create": "empty"}))
        assert await is_waiting(renaming)
        move = asyncio.ensure_future(cluster.admin(movePrimary=DB, to=B))
        assert await is_waiting(move)
    await asyncio.gather(renaming, creating, move)
    listed = await drained(cluster.inner, await cluster.data(listCollections=1))
    assert sorted(row["name"] for row in listed) == ["empty", "new"]


@scripted
async def test_a_merge_that_has_written_is_not_started_again(cluster):
    await cluster.data(insert="u", documents=numbered(range(5000), n=1))
    await cluster.data(insert="c", documents=numbered([-1], n=1))
    await cluster.data(create="sums")
    obstacle = Transaction(cluster)
    await obstacle.run(insert="sums", documents=[{"_id": 5}])
    merging = asyncio.ensure_future(aggregated(client_of(cluster), "u", {"$unionWith": "c"}, ADD))
    assert await is_waiting(merging)
    await cluster.admin(moveCollection="d.c", toShard=B)
    await obstacle.run("admin", abortTransaction=1)
    (outcome,) = await asyncio.gather(merging, return_exceptions=True)
    assert (await cluster.data(distinct="sums", key="n"))["values"] == [1]
    assert outcome.code == 175


@scripted
async def test_an_unsatisfiable_write_concern_keeps_the_target_of_out(cluster):
    await on_two_shards(cluster, numbered([1, 101]))
    await cluster.data(insert="u", documents=numbered([2]))
    await cluster.data(insert="target", documents=numbered([3]))
    options = {"cursor": {}, "writeConcern": {"w": 5}}
    for source in ("c", "u"):
        reply = await cluster.reply(DB, aggregate=source, pipeline=[{"$out": "target"}], **options)
        assert reply.get("codeName") == "UnsatisfiableWriteConcern"
    assert await stored(cluster, "target") == numbered([3])
    assert len(await drained(cluster.inner, await cluster.data(listCollections=1))) == 3
    reply = await cluster.reply(DB, aggregate="c", pipeline=[{"$merge": "target"}], **options)
    assert reply.get("codeName") == "UnsatisfiableWriteConcern"


@pytest.mark.sweep
@pytest.mark.parametrize("is_finished", [False, True])
@pytest.mark.parametrize(
    "name", ["shardCollection", "refineCollectionShardKey", "reshardCollection"]
)
@scripted
async def test_a_shard_key_is_not_set_across_a_new_unique_index(
    cluster, name, is_finished, monkeypatch
):
    async def slowly(*arguments, build=builds.build):
        await build(*arguments)
        await asyncio.sleep(0 if is_finished else 5)

    command = {name: "d.c", "key": {"k": 1, "_id": 1}}
    if name != "shardCollection":
        await cluster.shard()
    if name == "reshardCollection":
        command["numInitialChunks"] = 1
    await cluster.data(insert="c", documents=numbered(range(10)))
    await cluster.data(createIndexes="c", indexes=[{"key": command["key"], "name": "key"}])
    unique = {"key": {"k": 1, "z": 1}, "name": "unique", "unique": True}
    change = cluster.reply("admin", **command)
    async with held(cluster, cluster.primary(A), "_shardsvrBlock", change) as task:
        monkeypatch.setattr(builds, "build", slowly)
        create = cluster.reply(DB, client_of(cluster), createIndexes="c", indexes=[unique])
        build = asyncio.ensure_future(create)
        assert await is_waiting(build) != is_finished
    assert (task.result().get("codeName"), (await build)["ok"]) == ("InvalidOptions", 1)
    assert "unique" in cluster.indexes(A)
