"""A snapshot read has one time on several shards, and on every member of a shard."""

from __future__ import annotations

import asyncio
import random

import pytest
from bson import MaxKey, MinKey

from sim.operations.scripted import DB, NS, A, B, C, scripted
from sim.protocol.steps import client_of, drained, fail_point, held, numbered, on_two_shards


@scripted
async def test_a_snapshot_read_in_a_causal_session(cluster):
    await on_two_shards(cluster)
    written = await cluster.data(insert="c", documents=numbered([1, 101]))
    concern = {"level": "snapshot", "afterClusterTime": written["operationTime"]}
    find = {
        "find": "c",
        "sort": {"k": 1},
        "readConcern": concern,
        "$clusterTime": written["$clusterTime"],
    }
    assert await client_of(cluster, second_router=True).find_all(DB, find) == numbered([1, 101])


@scripted(members=3)
async def test_a_snapshot_session_outlasts_a_failover(cluster):
    await on_two_shards(cluster, numbered([1, 101]))
    find = {"find": "c", "sort": {"k": 1}, "readConcern": {"level": "snapshot"}}
    find["readConcern"]["atClusterTime"] = (await cluster.data(**find))["cursor"]["atClusterTime"]
    await cluster.data(update="c", updates=[{"q": {}, "u": {"$set": {"n": 1}}, "multi": True}])
    former = cluster.primary(A)
    await former.stop()
    others = [node.member for node in cluster.groups[A] if node is not former]
    await cluster.until(lambda: any(member.is_primary for member in others))
    assert await client_of(cluster).find_all(DB, find) == numbered([1, 101])


@scripted(members=3)
async def test_a_set_stops_keeping_history_after_its_snapshot_reads(cluster):
    members = [node.member for node in cluster.groups[A]]
    for member in members:
        member.parameters.values["minSnapshotHistoryWindowInSeconds"] = 5
    await on_two_shards(cluster, numbered([1]))
    await cluster.data(find="c", readConcern={"level": "snapshot"})
    await cluster.until(lambda: all(member.engine.versions.history_ms for member in members))
    await cluster.until(lambda: not any(member.engine.versions.history_ms for member in members))


async def snapshot_of(cluster):
    """Return the read concern of a snapshot at the present, and the documents in it."""
    find = {"find": "c", "sort": {"k": 1}, "readConcern": {"level": "snapshot"}, "batchSize": 999}
    cursor = (await cluster.data(**find))["cursor"]
    return {"level": "snapshot", "atClusterTime": cursor["atClusterTime"]}, cursor["firstBatch"]


async def check_reads(client, concern, documents, **options):
    async def read(**command):
        reply = await client.command(DB, command | {"readConcern": concern} | options)
        return reply["values"] if "values" in reply else await drained(client, reply)

    keys = [one["k"] for one in documents]
    assert await read(find="c", sort={"k": 1}, batchSize=3) == documents
    assert await read(find="view", sort={"k": 1}) == documents
    for one in documents[::5]:
        assert await read(find="c", filter={"k": one["k"]}) == [one]
        assert await read(find="c", filter={"_id": one["_id"]}) == [one]
    assert await read(distinct="c", key="k") == keys
    count = [{"$count": "n"}]
    assert await read(aggregate="c", pipeline=count, cursor={}) == [{"n": len(keys)}]
    join = {"$lookup": {"from": "c", "localField": "k", "foreignField": "k", "as": "same"}}
    joined = await read(
        aggregate="c", pipeline=[{"$sort": {"k": 1}}, join], cursor={"batchSize": 1}
    )
    assert joined == [one | {"same": [one]} for one in documents]
    union = [{"$unionWith": "c"}, *count]
    assert await read(aggregate="c", pipeline=union, cursor={}) == [{"n": 2 * len(keys)}]


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 12))]
)
@scripted(members=2)
async def test_snapshots_outlast_migrations(cluster, seed):
    rng, snapshots = random.Random(seed), []
    await on_two_shards(cluster, numbered(range(0, 200, 10)))
    await cluster.data(create="view", viewOn="c", pipeline=[])
    for turn in range(4):
        snapshots.append(await snapshot_of(cluster))
        await cluster.admin(split=NS, middle={"k": rng.randrange(20) * 10 + turn + 1})
        for chunk in await cluster.config("chunks"):
            if rng.random() < 0.6:
                to = rng.choice([name for name in cluster.shards if name != chunk["shard"]])
                bounds = [chunk["min"], chunk["max"]]
                await cluster.admin(moveChunk=NS, bounds=bounds, to=to, _waitForDelete=True)
        await cluster.data(insert="c", documents=numbered([rng.randrange(20) * 10 + turn + 5]))
        await cluster.data(delete="c", deletes=[{"q": {"k": rng.randrange(20) * 10}, "limit": 1}])
        await cluster.data(update="c", updates=[{"q": {}, "u": {"$inc": {"n": 1}}, "multi": True}])
        for concern, documents in snapshots:
            await check_reads(client_of(cluster, second_router=turn % 2), concern, documents)
    secondary = {"$readPreference": {"mode": "secondary"}}
    await check_reads(client_of(cluster), *snapshots[1], **secondary)


@scripted
async def test_a_cursor_joins_at_its_snapshot_while_the_orphans_remain(cluster):
    await on_two_shards(cluster, numbered(range(0, 200, 2)))
    join = {"$lookup": {"from": "c", "localField": "k", "foreignField": "k", "as": "same"}}
    command = {"pipeline": [{"$sort": {"k": 1}}, join], "readConcern": {"level": "snapshot"}}
    reply = await cluster.data(aggregate="c", cursor={"batchSize": 1}, **command)
    await cluster.move(100, A)
    await cluster.data(delete="c", deletes=[{"q": {}, "limit": 0}])
    expected = [one | {"same": [one]} for one in numbered(range(0, 200, 2))]
    assert await drained(cluster.inner, reply) == expected


@scripted
async def test_chunks_keep_their_history_while_a_snapshot_may_need_it(cluster):
    await on_two_shards(cluster, numbered([1, 101]))
    concern, documents = await snapshot_of(cluster)
    for shard in (B, C, B, C, B, C, B):
        await cluster.move(1, shard)
    await cluster.admin(mergeAllChunksOnShard=NS, shard=B)
    find = {"find": "c", "sort": {"k": 1}, "readConcern": concern}
    assert (await cluster.data(**find))["cursor"]["firstBatch"] == documents
    windows = {"minSnapshotHistoryWindowInSeconds": 1, "transactionLifetimeLimitSeconds": 1}
    await cluster.direct(cluster.primary()).command("admin", {"setParameter": 1, **windows})
    await asyncio.sleep(3)
    await cluster.admin(mergeAllChunksOnShard=NS, shard=B)
    assert len(await cluster.config("chunks")) == 1


@pytest.mark.parametrize("change", ["merge", "reshard"])
@scripted
async def test_a_snapshot_is_refused_if_the_former_owners_are_unknown(cluster, change):
    await on_two_shards(cluster, numbered([1, 101]))
    concern, _documents = await snapshot_of(cluster)
    await cluster.move(1, B)
    if change == "merge":
        await cluster.admin(mergeChunks=NS, bounds=[{"k": MinKey()}, {"k": MaxKey()}])
        assert len(await cluster.config("chunks")) == 1
    else:
        await cluster.admin(reshardCollection=NS, key={"_id": 1}, numInitialChunks=1)
    assert (await cluster.reply(DB, find="c", readConcern=concern))["code"] == 246


@scripted
async def test_a_read_at_a_given_time_is_repeated_only_if_the_placement_has_changed(cluster):
    await on_two_shards(cluster, numbered([1, 101]))
    concern, documents = await snapshot_of(cluster)
    find = {"find": "c", "sort": {"k": 1}, "readConcern": concern}
    for code in (239, 246, 250):
        error = {"failCommands": ["find"], "errorCode": code, "failInternalCommands": True}
        await fail_point(cluster, cluster.primary(A), "failCommand", {"times": 1}, **error)
        assert (await cluster.reply(DB, **find)).get("code") == code
    await cluster.admin(split=NS, middle={"k": 50})  # no chunk moves, but a shard's record changes
    await cluster.primary(A).member.sharding.refresh(NS)
    assert (await cluster.data(**find))["cursor"]["firstBatch"] == documents


@scripted
async def test_a_join_starts_again_at_a_later_time_without_the_config_servers(cluster):
    await on_two_shards(cluster, numbered([101]))
    await cluster.data(insert="local", documents=numbered([101]))
    join = {"$lookup": {"from": "c", "localField": "k", "foreignField": "k", "as": "same"}}
    command = {"aggregate": "local", "pipeline": [join], "cursor": {}}
    await cluster.data(**command)  # the router caches both placements
    await cluster.primary().stop()
    read = cluster.data(**command, readConcern={"level": "snapshot"})
    async with held(cluster, cluster.primary(A), "aggregate", read) as reading:
        await asyncio.sleep(1)
        update = {"update": "c", "updates": [{"q": {"k": 101}, "u": {"$set": {"n": 1}}}]}
        await client_of(cluster).command(DB, update)  # `B` has no history yet
        await asyncio.sleep(1)
    (joined,) = reading.result()["cursor"]["firstBatch"]
    assert joined["same"] == numbered([101], n=1)
