"""What a shard reports about its part in a cluster, and how a router treats its errors."""

from __future__ import annotations

import asyncio

from bson.binary import Binary
from bson.int64 import Int64
from bson.max_key import MaxKey

from psdb_router.transactions.commit import commit_internal
from psdb_router.writes import document_moves
from sim.operations.scripted import DB, NS, A, B, scripted


@scripted
async def test_a_shard_lists_its_ranges(cluster):
    await cluster.shard(splits=[10])
    await cluster.move(15, B)
    there = cluster.direct(cluster.primary(B))
    reply = await there.command("admin", {"getShardVersion": NS, "fullMetadata": True})
    assert reply["metadata"]["chunks"] == [[{"k": 10}, {"k": MaxKey()}]]
    assert reply["metadata"]["shardVersion"] == reply["global"]


@scripted
async def test_the_coordinator_counts_its_commits(cluster):
    await cluster.shard(splits=[10])
    await cluster.move(15, B)
    fields = {"lsid": {"id": Binary(b"s" * 16, 4)}, "txnNumber": Int64(1), "autocommit": False}
    await cluster.data(insert="c", documents=[{"k": 1}, {"k": 20}], startTransaction=True, **fields)
    await cluster.admin(commitTransaction=1, **fields)
    await asyncio.sleep(1)
    status = await cluster.direct(cluster.primary(A)).command("admin", {"serverStatus": 1})
    counts = status["twoPhaseCommitCoordinator"]
    assert set(counts.pop("currentInSteps").values()) == {0}
    assert counts == {
        "totalCreated": 1,
        "totalStartedTwoPhaseCommit": 1,
        "totalAbortedTwoPhaseCommit": 0,
        "totalCommittedTwoPhaseCommit": 1,
    }


@scripted
async def test_a_snapshot_read_is_retried_after_any_snapshot_error(cluster):
    await cluster.shard([{"_id": 7, "k": 1}])
    there = cluster.direct(cluster.primary(A))
    cluster.primary(A).member.parameters.values["enableTestCommands"] = True
    for code in (250, 272):
        data = {"failCommands": ["find"], "errorCode": code, "failInternalCommands": True}
        await there.command(
            "admin", {"configureFailPoint": "failCommand", "mode": {"times": 2}, "data": data}
        )
        reply = await cluster.data(find="c", readConcern={"level": "snapshot"})
        assert reply["cursor"]["firstBatch"] == [{"_id": 7, "k": 1}]


@scripted
async def test_a_shard_key_update_that_a_migration_aborts_is_a_write_conflict(cluster, monkeypatch):
    await cluster.shard([{"_id": 1, "k": 1}], [10, 20])
    await cluster.move(15, B)

    async def commit_after_migration(*arguments):
        await cluster.move(25, B)
        return await commit_internal(*arguments)

    monkeypatch.setattr(document_moves, "commit_internal", commit_after_migration)
    session = {"lsid": {"id": Binary(b"s" * 16, 4)}, "txnNumber": Int64(1)}
    reply = await cluster.reply(
        DB,
        client=cluster.router_client().inner,
        findAndModify="c",
        query={"k": 1},
        update={"k": 15},
        **session,
    )
    assert reply["code"] == 112
    assert (await cluster.data(find="c"))["cursor"]["firstBatch"] == [{"_id": 1, "k": 1}]


@scripted
async def test_a_shard_reports_its_orphans(cluster):
    await cluster.shard([{"k": k} for k in (1, 11, 12, 13)], [10])
    await cluster.move(15, B)
    status = await cluster.direct(cluster.primary(A)).command("admin", {"serverStatus": 1})
    assert status["shardingStatistics"] == {"rangeDeleterTasks": 1}
    for hint in ({"$natural": 1}, "k_1"):
        reply = await cluster.data(explain={"find": "c", "hint": hint})
        merge = reply["executionStats"]["executionStages"]
        assert [part["executionStages"]["chunkSkips"] for part in merge["shards"]] == [3, 0]
        assert merge["totalChildMillis"] == sum(
            row["executionTimeMillis"] for row in merge["shards"]
        )


@scripted
async def test_a_snapshot_error_aborts_a_transaction_on_one_shard(cluster):
    await cluster.shard()
    fields = {"lsid": {"id": Binary(b"s" * 16, 4)}, "txnNumber": Int64(1), "autocommit": False}
    await cluster.data(insert="c", documents=[{"k": 1}], startTransaction=True, **fields)
    cluster.primary(A).member.parameters.values["enableTestCommands"] = True
    data = {"failCommands": ["find"], "errorCode": 272, "failInternalCommands": True}
    await cluster.direct(cluster.primary(A)).command(
        "admin", {"configureFailPoint": "failCommand", "mode": {"times": 1}, "data": data}
    )
    reply = await cluster.reply(DB, find="c", **fields)
    assert reply["errorLabels"] == ["TransientTransactionError"]
    assert (await cluster.reply("admin", commitTransaction=1, **fields))["code"] == 251
