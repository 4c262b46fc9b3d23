"""Cleanup through a router waits for no dead shard, and still reaches the healthy ones."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest
from bson.binary import Binary
from bson.int64 import Int64

from psdb_router import housekeeping
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from sim.operations.scripted import A, B, scripted
from sim.replicas import OPTIONS, SimReplicas
from support.sim_members import command


def session(number):
    return {"id": Binary(number.to_bytes(16, "big"), 4)}


def transaction(lsid, number=1):
    return {"lsid": lsid, "txnNumber": Int64(number), "autocommit": False, "startTransaction": True}


async def spread(cluster):
    await cluster.shard([{"_id": k, "k": k} for k in range(400)], [200])
    await cluster.move(200, B)


async def cursor(cluster, **fields):
    return (await cluster.data(find="c", batchSize=1, **fields))["cursor"]["id"]


@pytest.mark.sweep
@pytest.mark.parametrize("down_seconds", [0, 40])
@scripted
async def test_cleanup_does_not_wait_for_a_dead_shard(cluster, down_seconds):
    await spread(cluster)
    stream = await cluster.data(aggregate="c", pipeline=[{"$changeStream": {}}], cursor={})
    single = await cursor(cluster, filter={"k": {"$lt": 100}})
    cursors = [stream["cursor"]["id"], await cursor(cluster), single]
    await cursor(cluster, lsid=session(1))
    for lsid in (session(2), session(3)):
        await cluster.data(insert="c", documents=[{"k": -1}, {"k": 500}], **transaction(lsid))
    cluster.primary(A).cut_power()
    await asyncio.sleep(down_seconds)

    async with asyncio.timeout(1):
        assert (await cluster.data(killCursors="c", cursors=cursors))["cursorsKilled"] == cursors
    async with asyncio.timeout(1):
        await cluster.data(find="c", filter={"k": 300}, **transaction(session(3), 2))
    async with asyncio.timeout(1):
        await cluster.admin(endSessions=[session(1), session(2), session(3)])
    healthy = cluster.primary(B).member
    assert not healthy.engine.transactions
    await cluster.until(lambda: not healthy.cursors.open)


@pytest.mark.long
@pytest.mark.parametrize("name", ["killSessions", "killAllSessions", "killAllSessionsByPattern"])
@scripted
async def test_a_kill_reaches_the_healthy_shards_and_reports_the_dead_one(cluster, name):
    await spread(cluster)
    cluster.primary(A).cut_power()
    await asyncio.sleep(40)
    await cluster.data(insert="c", documents=[{"k": 500}], **transaction(session(1)))
    async with asyncio.timeout(1):
        assert (await cluster.reply("admin", **{name: []}))["code"] == 6
    assert not cluster.primary(B).member.engine.transactions


@pytest.mark.long
@scripted
async def test_the_backlog_of_a_dead_shard_is_bounded(cluster, monkeypatch):
    monkeypatch.setattr(housekeeping, "COMMANDS_MAX", 20)
    await spread(cluster)
    cluster.primary(A).cut_power()

    def tasks():
        return sum(router.node.world.task_statistics.running for router in cluster.routers)

    before = tasks()
    for number in range(100):
        await cluster.admin(endSessions=[session(number)])
    assert 20 <= tasks() - before < 25
    await cluster.until(lambda: tasks() - before < 5, seconds=70)


@pytest.mark.long
@scripted
async def test_sessions_are_refreshed_on_the_shards_after_a_dead_one(cluster):
    await spread(cluster)
    await cursor(cluster, filter={"k": {"$gt": 300}}, lsid=session(1))
    cluster.primary(A).cut_power()
    last_use = cluster.primary(B).member.sessions.last_use
    lsid = next(one for one in last_use if one.id == bytes(session(1)["id"]))
    used = last_use[lsid]
    await cluster.until(lambda: last_use[lsid] > used, seconds=600)


@pytest.mark.long
def test_the_session_timeout_is_a_parameter():
    async def script(replicas):
        run = partial(command, replicas, node := replicas.primary())
        assert (await run({"hello": 1}))["logicalSessionTimeoutMinutes"] == 2
        assert (await run({"startSession": 1}))["timeoutMinutes"] == 2
        await run({"insert": "c", "documents": [{}, {}]}, "db")
        await run({"find": "c", "batchSize": 1, "lsid": session(1)}, "db")
        write = {"insert": "d", "documents": [{}], "lsid": session(2), "txnNumber": Int64(1)}
        await run(write, "db")
        await asyncio.sleep(110)
        assert node.member.cursors.open
        await asyncio.sleep(50)
        assert not node.member.cursors.open
        await run(write, "db")  # a late retry is still recognized
        assert (await run({"count": "d"}, "db"))["n"] == 1

    replicas = SimReplicas(1)
    options = OPTIONS | {"setParameter": {"localLogicalSessionTimeoutMinutes": "2"}}
    replicas.nodes[0].make = lambda world: Member(world, MEMBER_COMMANDS, options, "/data")
    replicas.run(script)
