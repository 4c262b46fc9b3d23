"""Cursors beyond the memory budget move to temporary files, and return the same results."""

from __future__ import annotations

import asyncio
import errno

import pytest

from psdb_server.sessions import cursor_memory
from psdb_server.sessions.spilled_results import ResultFiles
from sim.operations.scripted import DB, A, B, scripted

pytestmark = pytest.mark.long
COUNT, BUDGET = 900, 1 << 20
GROUP = [{"$group": {"_id": "$k", "all": {"$push": "$t"}}}, {"$sort": {"_id": 1}}]
SORT = [{"$set": {"t": {"$concat": ["$t", "y"]}}}, {"$sort": {"t": 1}}]


@pytest.fixture(autouse=True)
def _estimate_every_cursor(monkeypatch):
    monkeypatch.setattr(cursor_memory, "_BRIEF_SECONDS", 0)  # simulated work takes no time


async def fill(cluster, *, sharded=False):
    """Return the cursor registries of the servers, each with a small budget."""
    documents = [{"_id": k, "k": k, "t": f"{k:04}" * 500} for k in range(COUNT)]
    if sharded:
        await cluster.shard(documents, [COUNT // 2])
        await cluster.move(COUNT // 2, B)
    else:
        await cluster.data(insert="c", documents=documents)
    nodes = [cluster.primary(A).member, cluster.primary(B).member]
    nodes += [router.node for router in cluster.routers]
    for node in nodes:
        node.parameters.values["idleCursorMemoryMB"] = 1
    return [node.cursors for node in nodes]


async def start(cluster, pipeline, size=1):
    reply = await cluster.data(aggregate="c", pipeline=pipeline, cursor={"batchSize": size})
    more = {"getMore": reply["cursor"]["id"], "collection": "c"}
    if not size:
        await cluster.data(**more, batchSize=1)
    return more


async def rest(cluster, more):
    ids = []
    while True:
        cursor = (await cluster.data(**more, batchSize=250))["cursor"]
        ids += [document["_id"] for document in cursor["nextBatch"]]
        if not cursor["id"]:
            return ids


def spilled(registries):
    return sum(bool(cursor.spilled) for one in registries for cursor in one.open.values())


def holds_nothing(registries):
    return not any(one.memory.used_bytes or one.memory._files._extents for one in registries)


@pytest.mark.parametrize("sharded", [False, True])
@pytest.mark.parametrize("pipeline", [GROUP, SORT], ids=["group", "sort"])
@scripted
async def test_spilled_cursors_return_their_results(cluster, pipeline, sharded):
    registries = await fill(cluster, sharded=sharded)
    *cursors, last = [await start(cluster, pipeline, size) for size in (1, 0, 1, 1)]
    assert spilled(registries) >= 3
    assert max(one.memory.used_bytes for one in registries) <= BUDGET
    for more in cursors:
        assert await rest(cluster, more) == list(range(1, COUNT))
    await cluster.data(killCursors="c", cursors=[last["getMore"]])
    await cluster.until(lambda: holds_nothing(registries))


@scripted
async def test_an_error_waits_for_the_client_and_a_drop_frees_the_files(cluster):
    registries = await fill(cluster)
    fails = {"$set": {"q": {"$divide": [1, {"$subtract": ["$_id", COUNT - 1]}]}}}
    failing, dropped = await start(cluster, [*GROUP, fails]), await start(cluster, GROUP)
    assert spilled(registries) == 2
    assert len((await cluster.data(**failing, batchSize=100))["cursor"]["nextBatch"]) == 100
    assert "$divide" in (await cluster.reply(DB, **failing))["errmsg"]
    await cluster.data(drop="c")
    assert holds_nothing(registries)
    assert (await cluster.reply(DB, **dropped))["code"] == 175


@scripted
async def test_without_a_disk_only_the_oldest_idle_cursors_close(cluster, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(ResultFiles, "write", fail)
    member, *_ = await fill(cluster)
    oldest, *_, newest = [await start(cluster, GROUP) for _ in range(8)]
    assert member.memory.used_bytes > 8 * BUDGET
    await asyncio.sleep(100)
    assert member.memory.used_bytes <= 8 * BUDGET
    assert (await cluster.reply(DB, **oldest))["code"] == 43
    assert await rest(cluster, newest) == list(range(1, COUNT))


@scripted
async def test_an_idle_stream_over_the_budget_closes_and_resumes(cluster):
    registries = await fill(cluster)
    streams = [await start(cluster, [{"$changeStream": {}}]) for _ in range(8)]
    await cluster.data(insert="c", documents=[{"_id": -n, "t": "x" * 40_000} for n in range(1, 40)])
    for more in streams:
        while not (events := (await cluster.data(**more, batchSize=1))["cursor"]["nextBatch"]):
            pass
    await asyncio.sleep(100)
    assert max(one.memory.used_bytes for one in registries) <= BUDGET
    while (reply := await cluster.reply(DB, **streams[0]))["ok"]:
        assert reply["cursor"]["nextBatch"]
    assert reply["code"] == 43
    stage = {"$changeStream": {"resumeAfter": events[0]["_id"]}}
    reply = await cluster.data(aggregate="c", pipeline=[stage], cursor={"batchSize": 0})
    reply = await cluster.data(getMore=reply["cursor"]["id"], collection="c")
    assert reply["cursor"]["nextBatch"][0]["documentKey"] == {"_id": -2}


@scripted
async def test_a_find_reads_little_more_than_its_batch(cluster):
    for _ in range(4):
        await cluster.data(insert="c", documents=[{"t": "x" * 15_000}] * 800)
    await cluster.data(find="c", batchSize=4000)
    (cursor,) = cluster.primary(A).member.cursors.open.values()
    assert sum(map(len, cursor.pending)) < 8 << 20


@scripted
async def test_streams_do_not_make_brief_requests_pay_for_estimates(cluster, monkeypatch):
    monkeypatch.setattr(cursor_memory, "_BRIEF_SECONDS", 60)
    monkeypatch.setattr(cursor_memory, "_FEW_CURSORS", 2)
    registries = await fill(cluster)
    for _ in range(3):
        await start(cluster, [{"$changeStream": {}}])
        more = await start(cluster, GROUP)
        assert holds_nothing(registries)
        await rest(cluster, more)
    for _ in range(3):
        await start(cluster, GROUP)
    assert spilled(registries) == 1


@scripted
async def test_a_query_with_a_time_limit_spills_last(cluster):
    member, *_ = await fill(cluster)
    command = {"aggregate": "c", "pipeline": GROUP, "cursor": {}, "maxTimeMS": 60_000}
    await cluster.data(**command)
    assert member.memory.used_bytes > BUDGET
    assert not spilled([member])
    for _ in range(8):
        await cluster.data(**command)
    assert spilled([member])
    assert member.memory.used_bytes <= 8 * BUDGET
