"""What a router with its own process reports, defers and refuses, as mongos 8.3 does."""

from __future__ import annotations

import asyncio

from bson.binary import Binary
from bson.int64 import Int64

from sim.operations.scripted import DB, NS, A, B, scripted

SESSION = {"id": Binary(b"s" * 16, 4)}
DEFERRED = {"batchSize": 0}


async def spread(cluster):
    await cluster.shard([{"_id": 1, "k": 1}, {"_id": 2, "k": 20}], [10])
    await cluster.move(20, B)


async def rows_of(cluster, db, *stages, on=1):
    reply = await cluster.inner.command(db, {"aggregate": on, "pipeline": [*stages], "cursor": {}})
    return reply["cursor"]["firstBatch"]


async def get_more(cluster, opened):
    cursor = opened["cursor"]
    return await cluster.reply(DB, getMore=cursor["id"], collection=cursor["ns"].partition(".")[2])


@scripted
async def test_it_counts_each_transaction_once(cluster):
    await spread(cluster)
    runs = [
        ({"insert": "c", "documents": [{"k": 2}, {"k": 30}]}, 1, "commitTransaction"),
        ({"find": "c"}, 1, "commitTransaction"),
        ({"find": "c", "filter": {"k": 1}}, 1, "abortTransaction"),
        ({"insert": "c", "documents": [{"_id": 1, "k": 1}]}, 0, "abortTransaction"),
    ]
    for number, (statement, still_open, end) in enumerate(runs):
        fields = {"lsid": SESSION, "txnNumber": Int64(number), "autocommit": False}
        await cluster.reply(DB, **statement, startTransaction=True, **fields)
        counts = (await cluster.admin(serverStatus=1))["transactions"]
        assert counts["currentOpen"] == counts["currentInactive"] == still_open
        for _ in range(2):
            await cluster.reply("admin", **{end: 1}, **fields)
    counts = (await cluster.admin(serverStatus=1))["transactions"]
    commits = counts.pop("commitTypes").items()
    used = {
        kind: (row["initiated"], row["successful"]) for kind, row in commits if row["initiated"]
    }
    assert used == {"readOnly": (1, 1), "twoPhaseCommit": (1, 1)}
    assert {name: count for name, count in counts.items() if count} == {
        "totalStarted": 4,
        "totalCommitted": 2,
        "totalAborted": 2,
        "abortCause": {"DuplicateKey": 1, "abort": 1},
        "totalContactedParticipants": 6,
        "totalParticipantsAtCommit": 4,
    }


@scripted
async def test_it_counts_the_true_outcome_after_a_malformed_statement(cluster):
    await spread(cluster)
    for number in range(2):
        fields = {"lsid": SESSION, "txnNumber": Int64(number), "autocommit": False}
        await cluster.data(find="u", startTransaction=True, **fields)
        assert (await cluster.reply(DB, find="u", unknown=1, **fields))["code"] == 40415
        end = {"endSessions": [SESSION]} if number else {"commitTransaction": 1, **fields}
        await cluster.admin(**end)
        counts = (await cluster.admin(serverStatus=1))["transactions"]
        assert (counts["totalCommitted"], counts["totalAborted"]) == (1, number)


@scripted
async def test_it_lists_its_own_cursors_on_one_shard(cluster):
    await cluster.data(insert="u", documents=[{"n": n} for n in range(9)])
    await cluster.direct(cluster.primary(A)).command(DB, {"find": "u", "batchSize": 1})
    opened = await cluster.data(find="u", batchSize=3)
    stage = {"$currentOp": {"localOps": True, "idleCursors": True}}
    (row,) = await rows_of(cluster, "admin", stage, {"$match": {"type": "idleCursor"}})
    assert (row["cursor"]["cursorId"], row["cursor"]["nDocsReturned"]) == (
        opened["cursor"]["id"],
        3,
    )
    assert row["host"] == (await cluster.admin(serverStatus=1))["host"]


@scripted
async def test_it_lists_the_sessions_of_the_cluster(cluster):
    await spread(cluster)
    await cluster.data(find="c", lsid=SESSION)
    started = (await cluster.admin(startSession=1))["id"]
    direct = (await cluster.direct(cluster.primary(B)).command("admin", {"startSession": 1}))["id"]
    whole = await rows_of(cluster, "config", {"$listSessions": {}}, on="system.sessions")
    local = await rows_of(cluster, DB, {"$listLocalSessions": {}})
    for rows, counts in ((whole, [1, 1, 1]), (local, [1, 1, 0])):
        ids = [row["_id"]["id"] for row in rows]
        assert [ids.count(one["id"]) for one in (SESSION, started, direct)] == counts
    await cluster.primary(A).stop()
    rows = await rows_of(cluster, "config", {"$listSessions": {}}, on="system.sessions")
    assert direct["id"] in [row["_id"]["id"] for row in rows]


@scripted
async def test_it_explains_stages_as_they_run(cluster):
    await spread(cluster)
    stages = [{"$listLocalSessions": {}}, {"$match": {"n": 4}}]
    reply = await cluster.admin(aggregate=1, pipeline=stages, explain=True)
    assert reply["mongos"]["stages"][1] == {"$match": {"n": {"$eq": 4}}}
    reply = await cluster.data(aggregate="c", pipeline=[{"$merge": "c"}], explain=True)
    assert reply["splitPipeline"]["mergerPart"][-1]["$merge"]["on"] == ["_id", "k"]
    reply = await cluster.data(
        aggregate="c", pipeline=[{"$match": {"k": 20}}, {"$count": "n"}], explain=True
    )
    assert (reply["splitPipeline"], list(reply["shards"])) == (None, [B])
    stream = {"aggregate": "c", "pipeline": [{"$changeStream": {}}], "cursor": {}}
    assert (await cluster.data(explain=stream))["shards"][B]["stages"][0]["nReturned"] == 0


@scripted
async def test_it_scales_the_sum_of_the_sizes(cluster):
    await spread(cluster)
    assert (await cluster.data(dbStats=1))["raw"][cluster.host_of(B)]["objects"] == 1
    exact = await cluster.data(collStats="c")
    scaled = await cluster.data(collStats="c", scale=exact["size"])
    assert (scaled["size"], scaled["shards"][B]["size"], scaled["count"]) == (1, 0, exact["count"])


@scripted
async def test_an_error_after_an_empty_first_batch_names_its_shard(cluster):
    await spread(cluster)
    stage = {"$set": {"r": {"$sqrt": {"$subtract": [5, "$k"]}}}}
    reply = await get_more(
        cluster, await cluster.data(aggregate="c", pipeline=[stage], cursor=DEFERRED)
    )
    assert (reply["code"], cluster.host_of(B) in reply["errmsg"]) == (28714, True)


@scripted
async def test_a_pipeline_that_has_not_started_survives_a_migration(cluster):
    await spread(cluster)
    opened = await cluster.data(aggregate="c", pipeline=[{"$sort": {"k": 1}}], cursor=DEFERRED)
    cluster.primary(A).member.parameters.values["orphanCleanupDelaySecs"] = 0
    await cluster.move(1, B)
    await asyncio.sleep(5)
    assert [row["k"] for row in (await get_more(cluster, opened))["cursor"]["nextBatch"]] == [1, 20]


@scripted
async def test_a_deferred_output_runs_unless_its_target_was_sharded(cluster):
    await cluster.data(insert="u", documents=[{"k": 1}])
    opened = [
        await cluster.data(aggregate="u", pipeline=[stage], cursor=DEFERRED)
        for stage in ({"$out": "o"}, {"$merge": "m"}, {"$out": "c"})
    ]
    await cluster.shard()
    assert [(await get_more(cluster, one)).get("code") for one in opened] == [None, None, 20]
    assert [(await cluster.data(count=name))["n"] for name in "omc"] == [1, 1, 0]


@scripted
async def test_it_drops_a_sharded_collection_by_its_uuid(cluster):
    await spread(cluster)
    (row,) = await cluster.config("collections", _id=NS)
    await cluster.data(drop="c", collectionUUID=row["uuid"])
    assert cluster.part(A) is cluster.part(B) is None


@scripted
async def test_it_refuses_what_mongos_refuses(cluster):
    assert (await cluster.reply("admin", drop="notes"))["code"] == 20
    await cluster.admin(drop="tempusers")
    stages = [{"$listLocalSessions": {}}, {"$out": "o"}]
    assert (await cluster.reply(DB, aggregate=1, pipeline=stages, cursor={}))["code"] == 20
    assert (await cluster.reply(DB, fnid="c"))["errmsg"] == "no such cmd: fnid"
    assert "--configsvr" in (await cluster.reply("config", dropDatabase=1))["errmsg"]
    await cluster.shard()
    await cluster.admin(addShardToZone=A, zone="z")
    await cluster.admin(updateZoneKeyRange=NS, min={"k": 1}, max={"k": 3}, zone="z")
    assert (await cluster.reply("admin", reshardCollection=NS, key={"k": 1}))["code"] == 2


@scripted
async def test_a_database_entry_without_a_version_blocks_no_later_command(cluster):
    await cluster.inner.command(
        "config", {"insert": "databases", "documents": [{"_id": "e", "primary": A}]}
    )
    assert "has no version" in (await cluster.reply("admin", movePrimary="e", to=B))["errmsg"]
    assert not cluster.primary().member.coordinators.running


@scripted
async def test_zones_bound_hashes_and_are_left_to_the_balancer(cluster):
    await cluster.data(insert="c", documents=[{"k": 1}])
    await cluster.data(createIndexes="c", indexes=[{"key": {"k": "hashed"}, "name": "h"}])
    await cluster.admin(addShardToZone=A, zone="z")
    await cluster.admin(updateZoneKeyRange=NS, min={"k": Int64(1)}, max={"k": Int64(3)}, zone="z")
    await cluster.admin(shardCollection=NS, key={"k": "hashed"})
    assert len(await cluster.config("chunks")) == 1
    reply = await cluster.reply(
        "admin", updateZoneKeyRange=NS, min={"k": 5}, max={"k": 7}, zone="z"
    )
    assert reply["code"] == 72


@scripted
async def test_it_lists_the_indexes_of_the_shard_with_the_first_chunk(cluster):
    await cluster.shard(splits=[10])
    await cluster.move(1, B)
    command = {"createIndexes": "c", "indexes": [{"key": {"v": 1}, "name": "v"}]}
    await cluster.direct(cluster.primary(B)).command(DB, command)
    assert (await cluster.data(listIndexes="c"))["cursor"]["firstBatch"][-1]["name"] == "v"


@scripted
async def test_explain_normalizes_the_stages_of_the_shards(cluster):
    await cluster.shard(splits=[10])
    await cluster.move(15, B)
    pipeline = [{"$match": {"size": 4}}, {"$sort": {"price": -1}}]
    reply = await cluster.data(aggregate="c", pipeline=pipeline, explain=True)
    assert reply["splitPipeline"]["shardsPart"] == [
        {"$match": {"size": {"$eq": 4}}},
        {"$sort": {"sortKey": {"price": -1}}},
    ]
