"""The scan cache: its columns match the latest documents and stay within the size limit."""

from __future__ import annotations

import random

from psdb_query.filters.columns import columns_of
from psdb_store.records.scan_cache import ScanCache
from support.simdisk import SimDisk
from support.store_kit import open_engine, put, run

VALUES = [1, "x", None, [1, 2], {"b": 1}, [{"b": 2}, {"b": [3]}], [], float("inf")]


def blocks_of(c, paths):
    after, found = 0, []
    while more := c.block_after(after, frozenset(paths)):
        found.append(more[0])
        after = more[1]
    return found


def shown(column):
    elements = column.elements
    assert set(map(type, column.values)) <= column.kinds
    return column.values, list(column.owners), elements.values, elements.owners


def test_blocks_follow_writes_and_their_undoing():
    async def scenario(world):
        engine, rng = await open_engine(world), random.Random(1)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": {"b": n}} for n in range(600)))
        for turn in range(60):
            with engine.unit() as unit:
                for _ in range(rng.choice([1, 3, 200])):
                    values = VALUES if turn > 30 else VALUES[:5]
                    unit.put(c, {"_id": rng.randrange(601), "a": rng.choice(values)})
                if turn % 10 == 9:
                    unit.remove(c, rng.randrange(600))
                blocks_of(c, ["a"])
                if turn % 3:
                    unit.commit()
            blocks = blocks_of(c, ["a", "a.b"])
            assert [one for block in blocks for one in block.records] == c.scan(None, 1000)
            for block in blocks:
                wanted = columns_of([one.peek() for one in block.records], block.columns)
                for path, column in wanted.items():
                    assert shown(block.columns[path]) == shown(column)
            kept = c.scan_cache._blocks.values()
            assert c.scan_cache._block_bytes == sum(block.size_bytes for block in kept)

    run(scenario, SimDisk(1))


def test_a_full_cache_keeps_the_first_blocks_until_another_filter_comes(monkeypatch):
    async def scenario(world):
        engine = await open_engine(world)
        monkeypatch.setattr(ScanCache, "_all", type(ScanCache._all)())
        monkeypatch.setattr(ScanCache, "bytes_max", 40_000)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": n, "b": n} for n in range(2000)))
        for path in "ab":
            first, again = blocks_of(c, path), blocks_of(c, path)
            kept = [one is other for one, other in zip(first, again, strict=True)]
            assert kept == sorted(kept, reverse=True)
            assert 2 <= sum(kept) <= 3
            assert all(list(block.columns) == [path] for block in again[1:])

    run(scenario, SimDisk(1))
