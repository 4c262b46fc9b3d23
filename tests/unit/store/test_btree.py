"""The B+ tree behaves like a sorted set, and an online index build misses no write."""

from __future__ import annotations

import asyncio
import gc
import random
import sys

import pytest
from sortedcontainers import SortedSet

from psdb_base.errors import MongoError
from psdb_store.indexes import btree
from psdb_store.indexes.btree import BTree
from support.simdisk import SimDisk
from support.slices import sample
from support.store_kit import check_consistent, open_engine, put, run


@pytest.fixture
def small(monkeypatch):
    for name, value in {"LEAF_ENTRIES": 2, "OPEN_LEAVES": 3, "RUN_ENTRIES": 7}.items():
        monkeypatch.setattr(btree, name, value)


@pytest.mark.parametrize("seed", sample(range(10), 2))
def test_the_tree_behaves_like_a_sorted_set(small, seed):
    def draw():
        return bytes(rng.choices(b"\0a\xff", k=rng.randrange(4))) * rng.choice([1] * 9 + [3000])

    rng = random.Random(seed)
    first = sorted(draw() for _ in range(seed * 3))
    ours, model = BTree(first), SortedSet(first)
    for step in range(800):
        one, low, high = draw(), draw(), draw()
        if step % 40 == 39:
            many = sorted(low + draw() for _ in range(rng.randrange(20)))
            ours.merge(many)
            model.update(many)
        elif step % 40 == 19:
            run_of_entries = model[rng.randrange(len(model) + 1) :][: rng.randrange(9)]
            many = sorted([*run_of_entries, *(draw() for _ in range(rng.randrange(6)))])
            ours.subtract(many)
            model.difference_update(many)
        elif rng.random() < (0.8 if step // 200 % 2 else 0.1):
            ours.update([one])
            model.add(one)
        else:
            one = rng.choice([one, *model])
            ours.difference_update([one])
            model.discard(one)
        how = (rng.random() < 0.5, rng.random() < 0.5), rng.random() < 0.5
        assert list(ours.irange(low, high, *how)) == list(model.irange(low, high, *how))
        assert ours.between(low, high) == sum(low <= entry < high for entry in model)
        assert (list(ours), low in ours) == (list(model), low in model)
        assert (ours.count, ours.size_bytes) == (len(model), sum(map(len, model)))


@pytest.mark.parametrize("count", [0, 1, 7, 300])
@pytest.mark.parametrize("order", [list, sorted, lambda some: sorted(some, reverse=True)])
def test_runs_return_all_entries_in_order(small, count, order):
    rng, runs = random.Random(count), btree.EntrySorter()
    given = order(rng.randbytes(1) for _ in range(count))
    for at in range(0, count, 3):
        runs.extend(given[at : at + 3])
    pieces = list(runs.drain(5))
    assert [entry for piece in pieces for entry in piece] == sorted(given)
    assert all(0 < len(piece) <= 5 for piece in pieces)


def bytes_held(root):
    """Sum the sizes of reachable objects. `tracemalloc` would also count other threads' work."""
    sizes, waiting = {}, [root]
    while waiting:
        one = waiting.pop()
        if id(one) not in sizes and not isinstance(one, type):
            sizes[id(one)] = sys.getsizeof(one)
            waiting += gc.get_referents(one)
    return sum(sizes.values())


@pytest.mark.parametrize(("open_leaves", "low", "high"), [(4, 18, 30), (5000, 50, 70)])
def test_an_entry_takes_little_more_than_its_bytes_once_packed(monkeypatch, open_leaves, low, high):
    monkeypatch.setattr(btree, "OPEN_LEAVES", open_leaves)
    rng, ours = random.Random(1), BTree([])
    ours.update(rng.randbytes(18) for _ in range(5000))
    assert low < bytes_held(ours) / ours.count < high


@pytest.mark.parametrize("seed", sample(range(30), 7))
def test_writes_during_every_step_of_a_build(small, seed):
    async def scenario(world):
        rng, engine = random.Random(seed), await open_engine(world, slice_documents=3)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "k": n} for n in range(40)))
        spec = {"key": {"k": 1}, "name": "k", "unique": seed % 3 > 0}
        building = asyncio.ensure_future(engine.create_index(c, spec))
        while c.busy is None and not building.done():
            n = rng.randrange(50)
            with engine.unit() as unit:
                if rng.random() < 0.2:
                    unit.remove(c, n)
                else:
                    unit.put(c, {"_id": n, "k": rng.choice([n, -n, [n, -n]] * 12 + [n + 1])})
                unit.commit()
            await asyncio.sleep(0)
        held = [record.peek()["k"] for record in c.records.values()]
        keys = [key for one in held for key in (set(one) if type(one) is list else [one])]
        if spec["unique"] and len(set(keys)) < len(keys):
            with pytest.raises(MongoError, match="E11000"):
                await building
        else:
            await building
        await engine.committed(engine.log_end)
        assert engine.log_end > 40
        check_consistent(engine)

    run(scenario, SimDisk(seed))
