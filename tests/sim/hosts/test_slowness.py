"""Slow is not dead: slow and stalled disks, and a slow link that keeps breaking."""

from __future__ import annotations

import asyncio

import pytest

from sim.hosts.deployment import Shape
from sim.hosts.scripted import THREE, count_on, finding, insert, logged, play
from sim.replicas import set_of
from sim.workloads.replica_workload import DB


@pytest.mark.long
@pytest.mark.parametrize(
    ("count", "slow", "seconds"), [(1, 1, 20), (3, 1, 4), (3, 3, 2), (3, 3, 9)]
)
def test_a_disk_that_makes_progress_deposes_no_primary(count, slow, seconds):
    async def script(trial, cluster, one, *others):
        term = set_of(one).term
        for node in (one, *others)[:slow]:
            node.machine.disk.sync_seconds = seconds
        for _ in range(2):
            await insert(one, pad="x" * 5000)
        assert (one.member.is_primary, set_of(one).term) == (True, term)

    play(script, [{}] * count)


@pytest.mark.parametrize("count", [1, pytest.param(2, marks=pytest.mark.long)])
def test_an_irreplaceable_primary_serves_reads_while_its_disk_stalls(count):
    async def script(trial, cluster, one, *_):
        await insert(one)
        one.hang_disk("journal", 20)
        await asyncio.sleep(0.1)
        stalled = asyncio.ensure_future(insert(one))
        assert (await finding(trial, one, "stalledDisk"))["severity"] == "error"
        client = cluster.client()
        async with asyncio.timeout(1):
            for level in ("local", "majority"):
                find = {"find": "docs", "readConcern": {"level": level}}
                assert (await client.command(DB, find))["cursor"]["firstBatch"]
            assert (await client.command(DB, {"count": "docs"}))["n"]
            assert await client.command(DB, {"listCollections": 1})
        await stalled

    play(script, [{}] * count)


@pytest.mark.long
def test_an_initial_sync_resumes_after_broken_connections(monkeypatch):
    async def script(trial, cluster, one, _two, new):
        for _ in range(20):
            await insert(one, pad="x" * 50_000)
        await one.run(one.member.engine.checkpoint())
        await asyncio.sleep(12)
        one.machine.log.lines.clear()
        new.wipe()
        trial.fabric.bytes_per_second[new.name] = 50_000
        await new.start()
        resets = 0
        while not await trial.within(4, lambda: set_of(new).state_name == "SECONDARY"):
            trial.fabric.reset_all(new.name)
            assert (resets := resets + 1) < 12
        assert resets > 3
        assert len(logged(one, "Sending a snapshot")) == 1
        assert await count_on(new) == 20

    monkeypatch.setattr("psdb_shardsvr.replication.snapshots.PIECE_BYTES", 20_000)
    play(script, Shape({"rs0": THREE}, short_logs=True))


@pytest.mark.long
def test_a_long_entry_on_a_slow_link_deposes_no_primary():
    async def script(trial, cluster, one, two):
        term = set_of(one).term
        trial.fabric.bytes_per_second[two.name] = 1e5
        await insert(one, pad="x" * 500_000)
        assert (one.member.is_primary, set_of(one).term) == (True, term)

    play(script, [{}, {}])
