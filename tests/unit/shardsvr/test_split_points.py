"""Split points do not depend on the batches that are skipped without decoding their documents."""

import asyncio
import random

import pytest

from psdb_base.sharding.shard_keys import KeyPattern
from psdb_shardsvr.migration.cloning import size_of, split_points
from support.simdisk import SimDisk
from support.store_kit import open_engine, put, run


@pytest.mark.parametrize("seed", range(8))
def test_neither_batches_nor_a_restart_change_a_split_point(seed, monkeypatch):
    async def scenario(world):
        rng, engine = random.Random(seed), await open_engine(world, eager_documents=20)
        c = await engine.create_collection("db", "c", {})
        await engine.create_index(c, {"key": {"k": 1}, "name": "k"})
        keys = rng.choices(range(rng.choice([8, 30, 500])), k=90)
        await put(engine, c, *({"_id": n, "k": k, "p": "x" * n} for n, k in enumerate(keys)))
        limits = {"bytes_max": 1500, "documents_max": rng.choice([None, 17]), "points_max": None}
        found, scan = [], (c, KeyPattern({"k": 1}), b"", b"\xff")
        for size in (1000, 1, 3, 7):
            monkeypatch.setattr("psdb_shardsvr.migration.cloning.YIELD_DOCUMENTS", size)
            found.append(await split_points(*scan, **limits, pause=asyncio.sleep))
        assert len(found[0]) > 2
        assert found == found[:1] * 4
        await engine.close()

        engine = await open_engine(world, eager_documents=20)
        scan = (c := engine.collection("db", "c")), *scan[1:]
        assert await split_points(*scan, **limits, pause=asyncio.sleep) == found[0]
        assert await size_of(*scan, asyncio.sleep) == (c.data_size_bytes, len(keys))
        assert engine.record_cache.resident_count == 0

    run(scenario, SimDisk())


def test_a_run_of_large_documents_is_not_read_again_for_each_slice(monkeypatch):
    async def scenario(world):
        engine = await open_engine(world, eager_documents=20)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "p": "x" * 300_000 * (n < 20)} for n in range(400)))
        await engine.close()

        engine = await open_engine(world, eager_documents=20)
        monkeypatch.setattr("psdb_shardsvr.migration.cloning.YIELD_DOCUMENTS", 20)
        scan = (c := engine.collection("db", "c")), KeyPattern({"_id": 1}), b"", b"\xff"
        assert await size_of(*scan, asyncio.sleep) == (c.data_size_bytes, 400)
        assert engine.record_cache.reads <= 400 + 20

    run(scenario, SimDisk())
