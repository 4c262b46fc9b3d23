"""`fsyncLock` keeps a member's files unchanged, whatever the rest of its cluster does."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from sim.hosts.deployment import admin
from sim.hosts.scripted import THREE, count_on, finding, insert, play
from sim.operations.scripted import A, B, scripted

LOCK, UNLOCK = {"fsync": 1, "lock": True}, {"fsyncUnlock": 1}


@pytest.mark.sweep
@pytest.mark.parametrize("writes", [5, 150])
def test_a_locked_secondary_keeps_its_files_and_then_catches_up(writes):
    async def script(trial, cluster, one, two, three):
        async def write():
            for _ in range(writes):
                await insert(one, text="x" * 20_000)

        await insert(one)
        writer = asyncio.create_task(write())
        await admin(two, LOCK)
        before = two.machine.disk.files()
        await writer
        assert (await finding(trial, two, "fsyncLocked"))["command"] == "db.fsyncUnlock()"
        for command in (LOCK, {"fsync": 1}, UNLOCK):
            await admin(two, command)
        await asyncio.sleep(65)
        assert two.machine.disk.files() == before
        await admin(two, UNLOCK)
        await trial.within(30, lambda: two.member.engine.commit_index == one.member.engine.log_end)
        assert await count_on(two) == 1 + writes

    play(script, THREE)


@pytest.mark.sweep
@pytest.mark.parametrize("members", [2, 3])
def test_a_locked_secondary_that_the_majority_needs_only_appends_to_its_journal(members):
    async def script(trial, cluster, one, two, *others):
        core = one.member.replica_set.driver.core
        core.settings = replace(core.settings, window_bytes=50_000)
        await insert(one)
        await admin(two, LOCK)
        for node in others:
            node.cut_power()
        before = two.machine.disk.files()
        for _ in range(30):
            await insert(one, text="x" * 5000)
            for path, data in (after := two.machine.disk.files()).items():
                assert data.startswith(before.get(path, b""))
                assert "/journal/" in path or data == before[path]
            before = after
        assert (await finding(trial, two, "fsyncLocked"))["severity"] == "warning"
        await admin(two, UNLOCK)
        await trial.within(30, lambda: two.member.engine.commit_index == one.member.engine.log_end)
        assert await count_on(two) == 31

    play(script, THREE[:members])


@pytest.mark.long
def test_a_needed_secondary_is_locked_although_its_journal_is_never_idle():
    async def script(_trial, _cluster, one, two):
        await insert(one)
        two.machine.disk.delay_seconds = 0.1
        async with asyncio.TaskGroup() as tasks:
            lock = tasks.create_task(admin(two, LOCK))
            for _ in range(1500):
                tasks.create_task(insert(one))
                if (await asyncio.wait([lock], timeout=0.002))[0]:
                    break
            was_locked = lock.done()
        await admin(two, UNLOCK)
        two.machine.disk.delay_seconds = one.machine.disk.delay_seconds
        assert was_locked

    play(script, THREE[:2])


def test_a_locked_member_does_not_take_over():
    async def script(trial, cluster, one, two, three):
        await insert(one)
        await admin(two, LOCK)
        before = two.machine.disk.files()
        await admin(one, {"replSetStepDown": 120})
        await trial.within(10, lambda: three.member.is_primary)
        await asyncio.sleep(15)
        await insert(three)
        assert two.machine.disk.files() == before
        await admin(two, UNLOCK)
        await trial.within(30, lambda: two.member.is_primary)
        assert await count_on(two) == 2

    play(script, [{"priority": 3}, {"priority": 2}, {}])


def test_a_reconfiguration_and_a_resize_wait_for_the_unlock():
    async def script(trial, cluster, one, two, three):
        await insert(one)
        config = (await admin(one, {"replSetGetConfig": 1}))["config"]
        config["version"] += 1
        await admin(one, LOCK)
        before = one.machine.disk.files()
        commands = {"replSetReconfig": config}, {"replSetResizeOplog": 1, "size": 1000}
        tasks = [asyncio.create_task(admin(one, command)) for command in commands]
        done, _ = await asyncio.wait(tasks, timeout=3)
        assert (done, one.machine.disk.files()) == (set(), before)
        await admin(one, UNLOCK)
        assert [reply["ok"] for reply in await asyncio.gather(*tasks)] == [1, 1]

    play(script, THREE)


@pytest.mark.long
@scripted
async def test_the_background_writers_of_a_locked_cluster_wait(cluster):
    await cluster.shard([{"k": k} for k in range(20)], [10])
    delay = {"setParameter": 1, "orphanCleanupDelaySecs": 5}
    await cluster.direct(cluster.primary(A)).command("admin", delay)
    await cluster.move(15, B)
    await cluster.admin(balancerStart=1)
    await cluster.admin(**LOCK)
    before = [node.machine.disk.files() for node in cluster.nodes]
    await asyncio.sleep(65)
    assert (await cluster.data(count="c"))["n"] == 20
    assert [node.machine.disk.files() for node in cluster.nodes] == before
    await cluster.admin(**UNLOCK)
    await cluster.until(lambda: cluster.part(A).count == 10)
