"""What a shard reports about its part in a cluster, and how a router treats its errors."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest
from bson.binary import Binary
from bson.int64 import Int64
from bson.max_key import MaxKey

from psdb_router.transactions.commit import commit_internal
from psdb_router.writes import document_moves
from sim.operations.scripted import DB, NS, A, B, C, scripted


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


def _statement(number):
    return {"lsid": {"id": Binary(b"t" * 16, 4)}, "txnNumber": Int64(number), "autocommit": False}


@scripted
async def test_a_router_counts_the_shards_that_commands_reach(cluster):
    await cluster.shard(splits=[10, 20])
    await cluster.move(15, B)
    await cluster.move(25, C)
    await cluster.data(create="v", viewOn="c", pipeline=[])
    await cluster.data(insert="c", documents=[{"k": 1}, {"k": 21}])
    await cluster.data(insert="plain", documents=[{}])
    await cluster.data(delete="c", deletes=[{"q": {"k": 1}, "limit": 0}])
    await cluster.data(update="c", updates=[{"q": {}, "u": {"$inc": {"n": 1}}, "multi": True}])
    await cluster.data(find="v", filter={"k": 21})
    counts = (await cluster.admin(serverStatus=1))["shardingStatistics"]["numHostsTargeted"]
    assert {name: +Counter(scopes) for name, scopes in counts.items()} == {
        "find": {},
        "insert": {"manyShards": 1, "unsharded": 1},
        "update": {"allShards": 1},
        "delete": {"oneShard": 1},
        "aggregate": {"oneShard": 1},
    }


@scripted
async def test_only_a_direct_transaction_in_a_cluster_reads_config(cluster):
    shard, config = cluster.direct(cluster.primary(A)), cluster.direct(cluster.primary())
    outsider = cluster.direct(await cluster.other_set("outsider"))
    cases = [
        (config, {"distinct": "shards", "key": "_id"}, {"values": [A, B, C]}),
        (shard, {"distinct": "rangeDeletions", "key": "nss"}, {"values": []}),
        (shard, {"find": "transactions"}, {"code": 263}),
        (shard, {"insert": "notes", "documents": [{}]}, {"code": 263}),
        (outsider, {"find": "notes"}, {"code": 263}),
        (cluster.inner, {"find": "shards"}, {"code": 263}),
    ]
    for number, (client, command, expected) in enumerate(cases):
        reply = await cluster.reply(
            "config", client, **command, **_statement(number), startTransaction=True
        )
        assert reply == reply | expected


@pytest.mark.sweep
@pytest.mark.parametrize(
    "write",
    [
        {"insert": "c", "documents": [{"k": 16}]},
        {"update": "c", "updates": [{"q": {"k": 15}, "u": {"$set": {"n": 1}}}]},
        {"update": "c", "updates": [{"q": {}, "u": {"$set": {"n": 1}}, "multi": True}]},
        {"delete": "c", "deletes": [{"q": {}, "limit": 0}]},
        {"findAndModify": "c", "query": {"k": 15}, "remove": True},
    ],
)
@scripted
async def test_a_snapshot_transaction_cannot_write_to_a_moved_chunk(cluster, write):
    await cluster.shard([{"k": 15}], splits=[10, 20])
    await cluster.move(25, B)
    snapshot = {"startTransaction": True, "readConcern": {"level": "snapshot"}}
    await cluster.data(find="other", **_statement(1), **snapshot)
    await cluster.move(15, B)
    await cluster.data(find="c")
    reply = await cluster.reply(DB, **write, **_statement(1))
    assert (reply["code"], reply["errorLabels"]) == (272, ["TransientTransactionError"])
    await cluster.data(**write, **_statement(2), **snapshot)


@scripted
async def test_a_snapshot_transaction_inserts_into_chunks_that_have_not_moved(cluster):
    await cluster.shard(splits=[10, 20])
    await cluster.move(25, B)
    snapshot = {"startTransaction": True, "readConcern": {"level": "snapshot"}}
    await cluster.data(find="other", **_statement(1), **snapshot)
    await cluster.move(15, B)
    await cluster.data(find="c")
    reply = await cluster.data(insert="c", documents=[{"k": 5}, {"k": 25}], **_statement(1))
    assert reply["n"] == 2
    reply = await cluster.reply(DB, insert="c", documents=[{"k": 26}, {"k": 16}], **_statement(1))
    assert (reply["code"], reply["errorLabels"]) == (272, ["TransientTransactionError"])
