"""The memory budget: caches grow into free memory, and give way in proportion to their weights."""

from __future__ import annotations

import random

import pytest

from psdb_base.encoding.bson_codec import encode
from psdb_base.memory_budget import WEIGHTS, MemoryBudget
from psdb_query.context import DEFAULT_CONTEXT
from psdb_server.prepared.compiler import bind_update
from psdb_shardsvr.planning.statement_cache import cache_of
from support.simdisk import SimDisk
from support.store_kit import open_engine, put, run

MB = 2**20


class Greedy:
    """A cache that grows whenever it is asked to and may."""

    def __init__(self, budget, name):
        self.used_bytes, self._budget = 0, budget
        budget.add(name, self)

    def resize(self, bytes_max):
        self._bytes_max = bytes_max
        self.used_bytes = min(self.used_bytes, bytes_max)

    def grow(self, times):
        for _ in range(times):
            self.used_bytes = min(self.used_bytes + MB // 4, self._bytes_max)
            self._budget.update()


@pytest.mark.parametrize("seed", range(3))
def test_caches_take_what_is_free_and_converge_on_their_weights(seed):
    rng, budget = random.Random(seed), MemoryBudget(160 * MB)
    caches = {name: Greedy(budget, name) for name in WEIGHTS}
    first, *others = rng.sample(list(WEIGHTS), 3)
    caches[first].grow(1000)
    assert caches[first].used_bytes >= 158 * MB
    budget.fixed_bytes = lambda: 20 * MB
    active = [first, *others]
    for name in active * 60:
        caches[name].grow(10)
        assert budget.used_bytes <= 161 * MB
    share = 140 * MB / sum(WEIGHTS[name] for name in active)
    for name in active:
        assert caches[name].used_bytes == pytest.approx(share * WEIGHTS[name], abs=3 * MB)


def test_the_statement_caches_of_all_collections_share_the_budget():
    async def scenario(world):
        engine = await open_engine(world, cache_bytes=4 * MB)
        tenants = [await engine.create_collection("d", f"c{n}", {}) for n in range(8)]
        await put(engine, tenants[0], *({"_id": n, "s": "x" * 10_000} for n in range(350)))
        await engine.checkpoint()
        budget, records = engine.record_cache.budget, engine.record_cache.resident_bytes
        cache_of(tenants[0]).put("in use", "part")
        for c in tenants[1:]:
            for day in range(20):
                change = {"$inc": {f"counts.day{day}.h{hour}": 1 for hour in range(24)}}
                bind_update(cache_of(c), change, DEFAULT_CONTEXT)
        statements = budget.caches["statements"]
        assert MB / 2 < statements.used_bytes <= MB
        assert statements.used_bytes == sum(cache_of(c).size_bytes for c in tenants)
        assert engine.record_cache.resident_bytes < records
        assert cache_of(tenants[0]).get("in use") == "part"
        for c in tenants:
            await engine.create_index(c, {"key": {"a": 1}, "name": "a"})
        assert statements.used_bytes == 0

    run(scenario, SimDisk())


def test_a_large_open_transaction_evicts_documents():
    async def scenario(world):
        engine = await open_engine(world, cache_bytes=4 * MB)
        c, cache = await engine.create_collection("d", "c", {}), engine.record_cache
        await put(engine, c, *({"_id": n, "s": "x" * 10_000} for n in range(450)))
        await engine.checkpoint()
        before, transaction = cache.resident_bytes, engine.transactions.begin()
        transaction.quota = engine.quota
        for n in range(1, 106):
            transaction.insert(c, encode({"_id": -n, "s": "x" * 10_000}))
        assert cache.resident_bytes < min(before - MB, 2 * MB)
        transaction.end()
        assert cache.budget.used_bytes < 2.5 * MB

    run(scenario, SimDisk())
