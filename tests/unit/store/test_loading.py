"""Loading at startup: whole and paged collections keep all records and index entries."""

from __future__ import annotations

import pytest
from bson import Binary, DatetimeMS, Int64, ObjectId

from support.simdisk import SimDisk
from support.slices import long
from support.store_kit import check_consistent, open_engine, put, run, state_of

VALUES = {
    "int": lambda n: n + 1,
    "negative": lambda n: -n,
    "long": lambda n: Int64(2**60 + n),
    "double": lambda n: n / 7 * 10.0 ** (n % 600 - 300),
    "text": lambda n: f'$"\n\0é{n}',
    "object id": lambda n: ObjectId(n.to_bytes(12)),
    "date": DatetimeMS,
    "uuid": lambda n: Binary(n.to_bytes(16), 4),
    "object": lambda n: {"z": Int64(n), "a": [-0.0]},
    "exact": lambda n: float("inf") if n == 500 else n,
}


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "field"),
    [
        *((kind, "k") for kind in VALUES),
        ("object", "k.a"),
        ("int", 'a"b'),
        ("int", "é"),
        ("int", "$**"),
        *(long(kind, None) for kind in VALUES if kind != "int"),
        ("int", None),
    ],
)
def test_a_large_collection(kind, field):
    async def scenario(world):
        engine, value = await open_engine(world), VALUES[kind]
        c = await engine.create_collection("db", "c", {})
        if field:
            await engine.create_index(c, {"key": {field: 1}, "name": "one"})
        rows = [{"_id": value(n), "k": value(n % 9), 'a"b': n, "é": n} for n in range(1100)]
        await put(engine, c, *rows)
        for gone in range(3):
            wanted = state_of(engine)
            await engine.close()
            engine = await open_engine(world, eager_documents=0)
            c = engine.collection("db", "c")
            assert c.data.cached_file.evicted_count >= c.count - 1
            assert state_of(engine) == wanted
            check_consistent(engine)
            with engine.unit() as unit:
                unit.put(c, {"_id": value(gone + 5), "k": [gone, "changed"]})
                if gone:
                    unit.remove(c, value(gone))
                unit.commit()

    run(scenario, SimDisk(1))


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("kind", VALUES)
@pytest.mark.parametrize("index", [None, {"k": 1}, {"k": 1, "z": -1}, {"$**": 1}])
def test_inserts_that_are_applied_as_a_batch(kind, index):
    async def scenario(world):
        engine, value = await open_engine(world), VALUES[kind]
        c = await engine.create_collection("db", "c%d", {})
        if index:
            await engine.create_index(c, {"key": index, "name": "one"})
        for first in (480, 490, 500):
            rows = [{"_id": value(n), "k": value(n % 3), "z": [n]} for n in range(first, first + 9)]
            await put(engine, c, *rows)
        wanted = state_of(engine)
        for save in (False, True):  # first from the log, then from the resulting checkpoint
            await engine.close(save=save)
            engine = await open_engine(world)
            assert state_of(engine) == wanted
            check_consistent(engine)

    run(scenario, SimDisk(1))
