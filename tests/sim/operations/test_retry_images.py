"""A retried `findAndModify` returns its first document, whichever member answers by then."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from psdb_shardsvr.migration import donor
from sim.operations.scripted import DB, NS, A, B, scripted
from support.retries import life_cycle


async def write_all(cluster):
    for command, value in life_cycle():
        assert (await cluster.data(**command))["value"] == value


async def retry_all(cluster):
    """The order is reversed, so that executing the commands again would give other results."""
    for command, value in reversed(life_cycle()):
        assert (await cluster.data(**command))["value"] == value
    assert (await cluster.data(find="c"))["cursor"]["firstBatch"] == []


async def elected(cluster, shard):
    group = cluster.groups[shard]
    await cluster.until(lambda: any(one.node and one.member.is_primary for one in group))


async def crash(cluster, shard):
    for node in cluster.groups[shard]:
        node.cut_power()
    for node in cluster.groups[shard]:
        await node.start()
    await elected(cluster, shard)


@scripted
async def test_after_a_crash(cluster):
    await write_all(cluster)
    await retry_all(cluster)
    await crash(cluster, A)
    await retry_all(cluster)


@pytest.mark.workload
@scripted(members=3)
async def test_after_a_failover(cluster):
    await write_all(cluster)
    cluster.primary(A).cut_power()
    await elected(cluster, A)
    await retry_all(cluster)


@pytest.mark.workload
@scripted(members=3)
async def test_after_an_initial_sync(cluster):
    for node in cluster.groups[A]:
        node.store_options = replace(node.store_options, oplog_bytes=0, segment_bytes=1000)
    await crash(cluster, A)
    await write_all(cluster)
    engine = cluster.primary(A).member.engine
    await engine.checkpoint()
    fresh = next(node for node in cluster.groups[A] if not node.member.is_primary)
    fresh.wipe()
    await fresh.start()
    await cluster.until(lambda: fresh.member.engine.commit_index >= engine.log_end)
    assert fresh.member.engine.journal.first_index > len(life_cycle())
    while not fresh.member.is_primary:
        await cluster.reply("admin", cluster.direct(fresh), replSetStepUp=1)
    await retry_all(cluster)


@pytest.mark.workload
@pytest.mark.parametrize(
    "change",
    [
        {"moveChunk": NS, "find": {"k": 1}, "to": B},
        {"movePrimary": DB, "to": B},
        {"moveCollection": NS, "toShard": B},
        {"reshardCollection": NS, "key": {"_id": 1}, "numInitialChunks": 1}
        | {"shardDistribution": [{"shard": B}]},
    ],
    ids=lambda change: next(iter(change)),
)
@scripted
async def test_after_a_change_of_placement(cluster, change):
    if "moveChunk" in change or "reshardCollection" in change:
        await cluster.shard()
    await write_all(cluster)
    await cluster.admin(**change)
    await crash(cluster, B)
    await retry_all(cluster)


@scripted
async def test_writes_during_a_migration(cluster, monkeypatch):
    catch_up, written = donor.MigrationSource._catch_up, asyncio.Event()
    cloned = asyncio.Event()

    async def wait_for_writes(self, part):
        cloned.set()
        await written.wait()
        await catch_up(self, part)

    monkeypatch.setattr(donor.MigrationSource, "_catch_up", wait_for_writes)
    await cluster.shard()
    move = {"moveChunk": NS, "find": {"k": 1}, "to": B}
    moving = asyncio.create_task(cluster.direct(cluster.routers[0]).command("admin", move))
    await cloned.wait()
    await write_all(cluster)
    written.set()
    await moving
    await retry_all(cluster)
