"""A retry returns its first result after that has left memory, wherever the document is by then."""

from __future__ import annotations

import pytest
from bson.binary import Binary
from bson.int64 import Int64

from psdb_shardsvr.migration import donor
from sim.operations.scripted import DB, NS, A, B, scripted

DOCUMENT = {"_id": 1, "k": 1, "n": 0, "text": "x" * 5000}


async def write_all(cluster):
    for number in range(7):
        reply = await cluster.data(
            findAndModify="c",
            query={"_id": 1, "k": 1},
            update={"$inc": {"n": 1}},
            lsid={"id": Binary(bytes([number]) * 16, 4)},
            txnNumber=Int64(1),
        )
        assert reply["value"] == DOCUMENT | {"n": number}


async def evict(cluster):
    for shard in (A, B):
        end = cluster.primary(shard).member.engine.log_end
        for engine in [node.member.engine for node in cluster.groups[shard] if node.node]:
            await engine.committed(end)
            await engine.checkpoint()
            records = engine.sessions.snapshot().values()
            assert all(len(run[2]) < 5000 for one in records for run in one.own_runs)


@pytest.mark.long
@pytest.mark.parametrize("event", ["failover", "moveChunk", "moveCollection", "movePrimary"])
@scripted(members=3)
async def test_a_retry_returns_its_first_result(cluster, event, monkeypatch):
    monkeypatch.setattr(donor, "_BATCH_BYTES", 12_000)
    if event == "moveChunk":
        await cluster.shard()
    await cluster.data(insert="c", documents=[DOCUMENT])
    await write_all(cluster)
    await evict(cluster)
    if event == "failover":
        cluster.primary(A).cut_power()
        await cluster.until(
            lambda: any(one.node and one.member.is_primary for one in cluster.groups[A])
        )
    elif event == "moveChunk":
        await cluster.move(1, B)
    elif event == "moveCollection":
        await cluster.admin(moveCollection=NS, toShard=B)
    else:
        await cluster.admin(movePrimary=DB, to=B)
    await evict(cluster)
    await write_all(cluster)
    assert (await cluster.data(find="c"))["cursor"]["firstBatch"] == [DOCUMENT | {"n": 7}]
