"""The bound on uncommitted writes, with its default value."""

from __future__ import annotations

import asyncio

import pytest

from psdb_store.options import StoreOptions
from support.sim_members import command, insert
from support.sim_replica_scripts import play
from support.simdisk import SimDisk
from support.store_kit import open_engine, run

MIB = 1024 * 1024


def load(megabytes):
    documents, concern = [{"text": "x" * MIB}] * megabytes, {"w": "majority", "wtimeout": 500}
    return {"insert": "c", "documents": documents, "writeConcern": concern}


@pytest.mark.long
@play({}, {}, options=StoreOptions())
async def test_a_large_insert_reaches_its_wtimeout_while_replication_is_stalled(replicas, one, two):
    await insert(replicas, one, 0)
    two.member.parameters.values["enableTestCommands"] = True
    await command(replicas, two, {"configureFailPoint": "stopReplProducer", "mode": "alwaysOn"})
    for count, seconds in (14, 3), (1, 1):
        reply = await asyncio.wait_for(command(replicas, one, load(count), "db"), seconds)
        assert (reply["n"], reply["writeConcernError"]["code"]) == (count, 64)


@pytest.mark.long
@play({}, {}, options=StoreOptions())
async def test_its_wtimeout_expires_before_a_lone_primary_steps_down(replicas, one, two):
    await insert(replicas, one, 0)
    loop = asyncio.get_running_loop()
    loop.pause(two.owner)
    start = loop.time()
    reply = await command(replicas, one, load(14), "db")
    loop.resume(two.owner)
    assert (reply["n"], reply["writeConcernError"]["code"]) == (14, 64)
    assert 0.5 <= loop.time() - start < 0.75


@pytest.mark.parametrize(
    ("cache", "usual", "stalled"), [(0, 8, 8), (256, 8, 32), (1024, 32, 128), (65536, 256, 256)]
)
def test_the_bounds_follow_the_cache_size(cache, usual, stalled):
    options = StoreOptions(cache_bytes=cache * MIB)
    assert (options.backlog_bytes, options.stalled_backlog_bytes) == (usual * MIB, stalled * MIB)


@pytest.mark.long
def test_a_small_write_gets_its_turn_among_entries_beyond_the_bound():
    async def main(world):
        engine, order = await open_engine(world), []
        c = await engine.create_collection("d", "c", {})

        async def write(name, size, count):
            for _ in range(count):
                await engine.throttle()
                assert engine.versions.tail_bytes <= 8 * MIB
                with engine.unit() as unit:
                    unit.put(c, {"_id": len(order), "text": "x" * size})
                    unit.commit()
                order.append(name)
                await asyncio.sleep(0)  # a command yields between its write units

        await asyncio.gather(write("large", 9 * MIB, 4), write("small", 1, 1))
        assert order.index("small") <= 2

    run(main, SimDisk())
