"""Readers and migrations do not harm each other."""

from __future__ import annotations

import asyncio

import pytest
from bson.datetime_ms import DatetimeMS

from sim.operations.scripted import DB, NS, A, B, scripted

DOCUMENTS = [{"_id": k, "k": k} for k in range(20)]
WATCH = {"aggregate": "c", "pipeline": [{"$changeStream": {}}], "cursor": {}}


async def set_parameters(cluster, **values):
    for name, value in values.items():
        await cluster.direct(cluster.primary(A)).command("admin", {"setParameter": 1, name: value})


@scripted
async def test_a_change_stream_holds_no_orphans(cluster):
    await cluster.shard(DOCUMENTS, [10])
    await set_parameters(cluster, orphanCleanupDelaySecs=0)
    cursor = (await cluster.data(**WATCH))["cursor"]["id"]
    await cluster.move(15, B)
    await cluster.until(lambda: cluster.part(A).count == 10, seconds=3)
    await cluster.move(15, A)
    assert (await cluster.data(getMore=cursor, collection="c"))["cursor"]["nextBatch"] == []


@pytest.mark.long
@scripted
async def test_a_disabled_deleter_keeps_the_orphans(cluster):
    await cluster.shard(DOCUMENTS, [10])
    await set_parameters(cluster, orphanCleanupDelaySecs=0, disableResumableRangeDeleter=True)
    await cluster.move(15, B)
    await asyncio.sleep(10)
    assert cluster.part(A).count == 20
    await set_parameters(cluster, disableResumableRangeDeleter=False)
    await cluster.until(lambda: cluster.part(A).count == 10, seconds=3)


@pytest.mark.long
@scripted(members=3)
async def test_a_cursor_on_a_secondary_survives_a_migration(cluster):
    await cluster.shard(DOCUMENTS, [10])
    await asyncio.sleep(1)
    preference = {"$readPreference": {"mode": "secondary"}}
    cursor = (await cluster.data(find="c", batchSize=2, **preference))["cursor"]
    await cluster.move(15, B)
    await asyncio.sleep(5)
    rest = (await cluster.data(getMore=cursor["id"], collection="c"))["cursor"]["nextBatch"]
    assert cursor["firstBatch"] + rest == DOCUMENTS


@pytest.mark.long
@scripted
async def test_the_delay_lasts_an_hour_and_survives_a_restart(cluster):
    await cluster.shard(DOCUMENTS, [10])
    await cluster.move(15, B)
    node = cluster.primary(A)
    node.machine.clock.skew_ms = cluster.primary().member.clock.now.time * 1000 - (
        node.machine.clock.now_ms() - node.machine.clock.skew_ms - 3_580_000
    )
    await cluster.restart(node)
    await asyncio.sleep(5)
    assert cluster.part(A).count == 20
    assert (await cluster.data(count="c"))["n"] == 20
    await cluster.until(lambda: cluster.part(A).count == 10, seconds=20)


@pytest.mark.long
@pytest.mark.parametrize("how", ["return", "_waitForDelete", "cleanupOrphaned", "setParameter"])
@scripted
async def test_the_delay_can_be_ended(cluster, how):
    await cluster.shard(DOCUMENTS, [10])
    began = cluster.loop.time()
    await cluster.move(15, B, _waitForDelete=how == "_waitForDelete")
    if how == "return":
        await cluster.data(delete="c", deletes=[{"q": {"k": {"$gte": 10}}, "limit": 0}])
        await cluster.move(15, A)
    elif how == "cleanupOrphaned":
        await cluster.direct(cluster.primary(A)).command("admin", {"cleanupOrphaned": NS})
    elif how == "setParameter":
        await set_parameters(cluster, orphanCleanupDelaySecs=0)
        await asyncio.sleep(1.5)
    assert cluster.part(A).count == 10
    assert cluster.loop.time() - began < 2


@pytest.mark.long
@scripted
async def test_deletion_pauses_between_batches(cluster):
    await cluster.shard(DOCUMENTS, [10])
    await set_parameters(cluster, rangeDeleterBatchSize=3, rangeDeleterBatchDelayMS=1000)
    began = cluster.loop.time()
    await cluster.move(15, B, _waitForDelete=True)
    assert 3 < cluster.loop.time() - began < 4


@pytest.mark.long
@scripted
async def test_an_expired_document_is_reported_once_although_an_orphan_remains(cluster):
    await cluster.shard([{"_id": k, "k": k, "t": DatetimeMS(0)} for k in range(300)], [200])
    await cluster.move(1, B)
    cursor = (await cluster.data(**WATCH))["cursor"]["id"]
    index = {"key": {"t": 1}, "name": "t", "expireAfterSeconds": 0}
    await cluster.data(createIndexes="c", indexes=[index])
    await asyncio.sleep(15)
    deleted = []
    for _ in range(10):
        batch = (await cluster.data(getMore=cursor, collection="c"))["cursor"]["nextBatch"]
        deleted += [event["documentKey"]["_id"] for event in batch]
    assert sorted(deleted) == list(range(300))


@pytest.mark.long
@scripted
async def test_orphans_outlive_a_refinement_of_the_shard_key(cluster):
    await cluster.shard(DOCUMENTS, [10])
    await cluster.data(createIndexes="c", indexes=[{"key": {"k": 1, "j": 1}, "name": "kj"}])
    await cluster.move(15, B)
    await cluster.move(15, A)
    await cluster.admin(refineCollectionShardKey=NS, key={"k": 1, "j": 1})
    await cluster.admin(moveChunk=NS, find={"k": 15, "j": 0}, to=B)
    assert await cluster.owned() == {A: 10, B: 10}
    assert len(await cluster.inner.find_all(DB, {"find": "c"})) == 20


@pytest.mark.long
@scripted(members=3)
async def test_a_cursor_from_before_a_refinement_notices_a_deleted_range(cluster):
    await cluster.shard(DOCUMENTS)
    await cluster.data(createIndexes="c", indexes=[{"key": {"k": 1, "j": 1}, "name": "kj"}])
    await asyncio.sleep(1)
    preference = {"$readPreference": {"mode": "secondary"}}
    cursor = (await cluster.data(find="c", batchSize=2, **preference))["cursor"]
    await cluster.admin(refineCollectionShardKey=NS, key={"k": 1, "j": 1})
    await cluster.admin(split=NS, middle={"k": 10, "j": 5})
    await cluster.admin(moveChunk=NS, find={"k": 15, "j": 0}, to=B, _waitForDelete=True)
    await asyncio.sleep(1)
    assert (await cluster.reply(DB, getMore=cursor["id"], collection="c"))["code"] == 175


@pytest.mark.long
@scripted(members=3)
async def test_a_reelected_primary_repeats_a_batch_that_was_rolled_back(cluster):
    await cluster.shard(DOCUMENTS, [10])
    await set_parameters(
        cluster, orphanCleanupDelaySecs=0, rangeDeleterBatchSize=4, rangeDeleterBatchDelayMS=10_000
    )
    await cluster.move(15, B)
    node, part = cluster.primary(A), cluster.part(A)
    others = [other for other in cluster.groups[A] if other is not node]
    await cluster.until(lambda: part.count == 16)
    await asyncio.sleep(9.8)
    for other in others:
        cluster.fabric.cut(node.name, other.name)
    await cluster.until(lambda: part.count == 12)
    await cluster.until(lambda: any(other.member.is_primary for other in others))
    cluster.fabric.heal()
    await asyncio.sleep(3)
    assert part.count == 16
    await cluster.direct(node).command("admin", {"replSetStepUp": 1})
    await cluster.until(lambda: not node.member.engine.collection("config", "rangeDeletions").count)
    assert part.count == 10
