"""A catalog change that has answered takes away no later write, and holds back no other request."""

from __future__ import annotations

import asyncio

import pytest

from sim.operations.scripted import DB, NS, A, B, C, scripted
from sim.protocol.steps import (
    TRANSIENT,
    Transaction,
    client_of,
    fail_point,
    held,
    is_waiting,
    numbered,
    on_two_shards,
    stored,
)
from sim.workloads.sharded import CONFIG

DROPS = {"database": {"dropDatabase": 1}, "collection": {"drop": "c"}}


def started(client, db=DB, **command):
    return asyncio.ensure_future(client.command(db, command))


async def restart(cluster, name):
    node = cluster.primary(name)
    node.cut_power()
    await node.start()
    await cluster.until(lambda: node.member.is_primary)


async def stale_client(cluster):
    """Return a client of the other router, which has cached the placement of `c`."""
    client = client_of(cluster, second_router=True)
    await client.command(DB, {"count": "c"})
    return client


async def all_released(cluster):
    members = [cluster.primary(name).member for name in (A, B, C, CONFIG)]
    await cluster.until(lambda: not any(member.coordinators.running for member in members))
    assert not any(member.sharding.sections.barriers for member in members)


@pytest.mark.sweep
@pytest.mark.parametrize("restarted", [A, None, CONFIG])
@scripted
async def test_an_unfinished_drop_of_a_database_holds_back_only_its_writes(cluster, restarted):
    await cluster.data(insert="c", documents=numbered([1]))
    await cluster.admin(enableSharding="e", primaryShard=A)
    other, down = await stale_client(cluster), cluster.primary(B)
    down.cut_power()
    assert "not on all shards yet" in (await cluster.reply(DB, dropDatabase=1))["errmsg"]
    if restarted:
        await restart(cluster, restarted)
    writes = [  # retryable, because the routers have yet to notice their lost connections
        asyncio.ensure_future(client.write(DB, {"insert": name, "documents": numbered([key])}))
        for client, name, key in [(other, "c", 2), (client_of(cluster), "new", 3)]
    ]
    assert not (await asyncio.wait(writes, timeout=45))[0]
    async with asyncio.timeout(1):
        assert await stored(cluster) == numbered([1])
        await cluster.inner.command("e", {"insert": "c", "documents": [{}]})
    reply = await Transaction(cluster).run(insert="c", documents=numbered([4]))
    assert reply["errorLabels"] == TRANSIENT
    await down.start()
    await asyncio.gather(*writes)
    await all_released(cluster)
    assert await stored(cluster) + await stored(cluster, "new") == numbered([2, 3])


@pytest.mark.sweep
@pytest.mark.parametrize("drop", DROPS)
@scripted
async def test_a_drop_that_gives_up_on_an_owner_has_no_effect(cluster, drop):
    await on_two_shards(cluster, numbered([1, 101]))
    other, down = await stale_client(cluster), cluster.primary(B)
    down.cut_power()
    assert (await cluster.reply(DB, **DROPS[drop], maxTimeMS=25_000))["code"] == 50
    async with asyncio.timeout(1):
        await other.command(DB, {"insert": "c", "documents": numbered([2])})
    await down.start()
    await other.command(DB, {"insert": "c", "documents": numbered([102])})
    await all_released(cluster)
    assert await stored(cluster) == numbered([1, 2, 101, 102])


@pytest.mark.sweep
@pytest.mark.parametrize("drop", DROPS)
@scripted
async def test_a_drop_waits_for_an_owner_that_is_down(cluster, drop):
    await on_two_shards(cluster, numbered([1, 101]))
    other, down = await stale_client(cluster), cluster.primary(B)
    down.cut_power()
    dropping = started(client_of(cluster), **DROPS[drop])
    assert await is_waiting(dropping)
    write = started(other, insert="c", documents=numbered([2]))
    assert not (await asyncio.wait([dropping, write], timeout=45))[0]
    assert await stored(cluster, k=1) == numbered([1])
    await down.start()
    await asyncio.gather(dropping, write)
    await all_released(cluster)
    assert await stored(cluster) == numbered([2])


@pytest.mark.sweep
@pytest.mark.parametrize("drop", ["collection", "database"])
@scripted
async def test_a_slow_owner_acknowledges_no_write_to_its_dropped_part(cluster, drop):
    await on_two_shards(cluster, numbered([1, 101]))
    other, dropping = await stale_client(cluster), cluster.reply(DB, **DROPS[drop])
    async with held(cluster, cluster.primary(B), "_shardsvrDropPart", dropping) as task:
        assert "not on all shards yet" in (await task)["errmsg"]
        write = started(other, insert="c", documents=numbered([102]))
        assert await is_waiting(write)
    await write
    await all_released(cluster)
    assert await stored(cluster) == numbered([102])


@pytest.mark.long
@scripted
async def test_a_dropped_name_is_writable_while_a_shard_without_chunks_is_down(cluster):
    await on_two_shards(cluster, numbered([1, 101]))
    other, down = await stale_client(cluster), cluster.primary(C)
    down.cut_power()
    assert "not on all shards yet" in (await cluster.reply(DB, drop="c"))["errmsg"]
    await cluster.data(insert="c", documents=numbered([2]))
    await down.start()
    await other.command(DB, {"insert": "c", "documents": numbered([102])})
    await all_released(cluster)
    assert await stored(cluster) == numbered([2, 102])


@pytest.mark.sweep
@pytest.mark.parametrize("drop", DROPS)
@scripted
async def test_a_drop_does_not_begin_after_its_client_has_left(cluster, drop):
    await cluster.data(insert="c", documents=numbered([1]))
    move = client_of(cluster).command("admin", {"moveCollection": NS, "toShard": B})
    async with held(cluster, cluster.primary(B), "_shardsvrReshardBegin", move):
        assert (await cluster.reply(DB, **DROPS[drop], maxTimeMS=25_000))["code"] == 50
        await cluster.data(insert="c", documents=numbered([2]))
    await all_released(cluster)
    assert await stored(cluster) == numbered([1, 2])


@pytest.mark.long
@scripted
async def test_a_rename_keeps_a_target_that_was_written_after_its_answer(cluster):
    await on_two_shards(cluster, numbered([1]))
    rename = {"renameCollection": NS, "to": f"{DB}.t", "dropTarget": True, "maxTimeMS": 1000}
    renaming = cluster.reply("admin", **rename)
    async with held(cluster, cluster.primary(C), "_shardsvrTakeSessions", renaming) as task:
        assert (await task)["code"] == 50
        await cluster.data(insert="t", documents=numbered([2]))
    await all_released(cluster)
    assert await stored(cluster) + await stored(cluster, "t") == numbered([1, 2])


@pytest.mark.sweep
@pytest.mark.parametrize("drop", DROPS)
@scripted
async def test_a_drop_lets_open_transactions_finish_and_holds_back_other_writes(cluster, drop):
    await on_two_shards(cluster, numbered([1, 101]))
    other, transaction = await stale_client(cluster), Transaction(cluster)
    await transaction.run(insert="c", documents=numbered([2]))
    dropping = started(client_of(cluster), **DROPS[drop])
    assert await is_waiting(dropping)
    writes = [
        started(client, insert="c", documents=numbered([key]))
        for client, key in [(client_of(cluster), 3), (other, 103)]
    ]
    assert not (await asyncio.wait(writes, timeout=2))[0]
    reader = Transaction(cluster)
    assert (await reader.run(find="c", filter={"k": 101}))["cursor"]["firstBatch"]
    assert (await transaction.run(insert="c", documents=numbered([4])))["n"] == 1
    async with asyncio.timeout(1):  # the idle reader does not delay the drop
        assert (await transaction.commit())["ok"]
        await asyncio.gather(dropping, *writes)
    assert (await reader.commit())["errorLabels"] == TRANSIENT
    assert await stored(cluster) == numbered([3, 103])


@pytest.mark.long
@scripted
async def test_a_conversion_that_has_timed_out_keeps_later_writes(cluster):
    await cluster.data(insert="c", documents=numbered([1]))
    transaction = Transaction(cluster)
    await transaction.run(insert="c", documents=numbered([2]))
    assert (await cluster.reply(DB, convertToCapped="c", size=9999, maxTimeMS=500))["code"] == 50
    await cluster.data(insert="c", documents=numbered([3]))
    conversion = started(client_of(cluster), convertToCapped="c", size=9999)
    assert await is_waiting(conversion)
    assert (await transaction.commit())["ok"]
    await conversion
    assert await stored(cluster) == numbered([1, 2, 3])


@pytest.mark.long
@scripted
async def test_a_drop_that_makes_progress_does_not_answer_early(cluster):
    for name in "abcdefghi":
        await cluster.admin(shardCollection=f"{DB}.{name}", key={"k": 1})
    delay = {"failCommands": ["_shardsvrDropPart"], "blockConnection": True, "blockTimeMS": 12_000}
    await fail_point(cluster, cluster.primary(B), "failCommand", failInternalCommands=True, **delay)
    await cluster.data(dropDatabase=1)
    assert await cluster.config("databases") == []
