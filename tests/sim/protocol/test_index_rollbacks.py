"""The rollback of a refused `createIndexes` fails no other command for the same index."""

from __future__ import annotations

import asyncio
from unittest.mock import patch

from psdb_configsvr.ddl import alter_collection
from psdb_store.indexes import builds
from sim.operations.scripted import DB, A, B, scripted
from sim.protocol.steps import client_of, is_waiting, numbered, on_two_shards

VALID = {"key": {"a": 1}, "name": "a_1"}
PARALLEL = {"key": {"x": 1, "y": 1}, "name": "parallel"}


def create(cluster, *indexes):
    return cluster.reply(DB, client_of(cluster), createIndexes="c", indexes=list(indexes))


def first_build_runs_until_it_is_aborted():
    insert, builds_seen = builds._insert_collected, []

    async def slowly(index, runs, size, end_step):
        builds_seen.append(index)
        while index is builds_seen[0]:
            await asyncio.sleep(0.1)
            await end_step()
        await insert(index, runs, size, end_step)

    return patch.object(builds, "_insert_collected", slowly)


@scripted
async def test_a_build_that_a_rollback_aborts_starts_over(cluster):
    await on_two_shards(cluster, numbered([1], x=[1], y=[1]) + numbered([101]))
    send, has_chosen = alter_collection.send, asyncio.Event()

    async def in_worst_order(context, chunk_map, shard, command):
        """Begin the valid build on `A` after the rollback has chosen its indexes."""
        if shard == A and command.get("indexes") == [VALID]:
            await has_chosen.wait()
        elif "dropIndexes" in command and not has_chosen.is_set():
            with first_build_runs_until_it_is_aborted():
                has_chosen.set()
                await cluster.until(lambda: cluster.part(A).building)
                await asyncio.sleep(1)
        return await send(context, chunk_map, shard, command)

    with patch.object(alter_collection, "send", in_worst_order):
        valid = asyncio.ensure_future(create(cluster, VALID))
        assert await is_waiting(valid)
        assert (await create(cluster, VALID, PARALLEL))["codeName"] == "CannotIndexParallelArrays"
        assert (await valid)["ok"]
    assert all(set(cluster.indexes(shard)) == {"_id_", "k_1", "a_1"} for shard in (A, B))


@scripted
async def test_a_build_that_a_client_aborts_fails(cluster):
    await on_two_shards(cluster, numbered([1, 101]))
    with first_build_runs_until_it_is_aborted():
        build = asyncio.ensure_future(create(cluster, VALID))
        assert await is_waiting(build)
        await cluster.reply(DB, dropIndexes="c", index="a_1")
        assert (await build)["codeName"] == "IndexBuildAborted"
    assert all("a_1" not in cluster.indexes(shard) for shard in (A, B))


@scripted
async def test_a_client_aborts_a_build_after_the_rollback_of_another_index(cluster):
    await on_two_shards(cluster, numbered([1], x=[1], y=[1]) + numbered([101]))
    with first_build_runs_until_it_is_aborted():
        build = asyncio.ensure_future(create(cluster, VALID))
        assert await is_waiting(build)
        assert (await create(cluster, PARALLEL))["codeName"] == "CannotIndexParallelArrays"
        await cluster.reply(DB, dropIndexes="c", index="a_1")
        assert (await build).get("codeName") == "IndexBuildAborted"
    assert all("a_1" not in cluster.indexes(shard) for shard in (A, B))
