"""Statistics of a sharded collection are true, and their cost does not follow the stored data."""

from __future__ import annotations

import asyncio
from unittest import mock

import pytest

from psdb_base.errors import Code
from psdb_shardsvr.commands.cluster import sharding
from sim.operations.scripted import DB, NS, A, B, scripted
from sim.protocol.steps import numbered
from sim.workloads.sharded import PORT

pytestmark = pytest.mark.long


async def orphans_on(cluster, node):
    command = {"collStats": "c", "$readPreference": {"mode": "nearest"}}
    return (await cluster.direct(node).command(DB, command))["numOrphanDocs"]


async def range_deletions(cluster, shard):
    client = cluster.direct(cluster.primary(shard))
    return await client.find_all("config", {"find": "rangeDeletions"})


@pytest.mark.parametrize("has_index", [True, False])
@scripted(members=2)
async def test_every_member_counts_its_orphans(cluster, has_index):
    if not has_index:  # no index of a collated collection orders it by the shard key
        await cluster.data(create="c", collation={"locale": "fr"})
    await cluster.shard(numbered(range(100)), [60, 90], collation={"locale": "simple"})
    await cluster.move(60, B)
    await cluster.move(90, B)
    await asyncio.sleep(3)
    assert [await orphans_on(cluster, node) for node in cluster.groups[A][:2]] == [40, 40]
    assert sorted(row["numOrphanDocs"] for row in await range_deletions(cluster, A)) == [10, 30]
    stats = await cluster.data(collStats="c")
    assert stats["count"] - stats["numOrphanDocs"] == 100
    await cluster.move(60, A)  # which deletes the first range's orphans
    await asyncio.sleep(3)
    assert [await orphans_on(cluster, cluster.primary(shard)) for shard in (A, B)] == [10, 30]


@scripted
async def test_an_estimated_count_reads_no_document_beside_orphans(cluster):
    await cluster.shard(numbered(range(100)), [90])
    await cluster.move(90, B)
    counters = cluster.primary(A).member.operations.counters
    for k in (-1, -2):
        await cluster.data(insert="c", documents=numbered([k]))
        examined = counters.docs, counters.keys
        assert (await cluster.data(count="c"))["n"] == 100 - k
        assert (counters.docs, counters.keys) == examined
    await cluster.move(0, B)
    await cluster.move(0, A, _waitForDelete=True)
    await cluster.move(90, A)
    await cluster.move(90, B, _waitForDelete=True)
    direct = cluster.direct(cluster.primary(A))
    await direct.command(DB, {"insert": "c", "documents": numbered([500])})  # it is stranded
    assert (await cluster.data(count="c"))["n"] == 102
    assert await orphans_on(cluster, cluster.primary(A)) == 1


@pytest.mark.parametrize("reply_bytes", [1, 2**20])
@scripted
async def test_the_consistency_check_asks_for_many_collections_at_once(cluster, reply_bytes):
    for n in range(6):
        await cluster.admin(shardCollection=f"{NS}{n}", key={"k": "hashed"})
    member = cluster.primary(B).member
    index = {"key": {"x": 1}, "name": "x"}
    await cluster.direct(cluster.primary(B)).command(
        DB, {"createIndexes": "c4", "indexes": [index]}
    )
    begun = member.operations.counters.begun
    with mock.patch.object(sharding, "_PARTS_BYTES_MAX", reply_bytes):
        reply = await cluster.admin(checkMetadataConsistency=1, checkIndexes=True)
    (found,) = reply["cursor"]["firstBatch"]
    assert (found["type"], found["details"]["namespace"]) == ("InconsistentIndex", f"{NS}4")
    assert begun["_shardsvrDescribeParts"] == {1: 6, 2**20: 1}[reply_bytes]


@scripted
async def test_a_set_without_a_primary_cannot_be_added(cluster):
    (node, *_) = cluster._set("new", 1, 2)
    await node.start()
    reply = await cluster.reply("admin", addShard=f"new/{node.name}:{PORT}")
    assert reply["code"] == Code.FAILED_TO_SATISFY_READ_PREFERENCE
