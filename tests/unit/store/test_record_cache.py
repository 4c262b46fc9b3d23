"""The record cache: evicted records are read back intact, or the read fails with an error."""

from __future__ import annotations

import errno
import gc
import random
import sys
import weakref
from collections import deque
from collections.abc import Iterator
from typing import Any

import pytest

from psdb_base.documents.order import key
from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_query.bounds.ranges import PREFIX_END
from psdb_store.engine import Engine
from psdb_store.errors import StorageDamagedError
from psdb_store.records.collection import Collection
from psdb_store.records.record import CACHE_BYTES, DOCUMENT_CACHE, EvictedRecord
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.slices import sample
from support.store_kit import DBPATH, by_id, check_consistent, open_engine, put, run, state_of

DATA = f"{DBPATH}/data/db/c/00000001.jsonl"


@pytest.fixture(autouse=True)
def _hot_documents() -> Iterator[None]:
    yield
    DOCUMENT_CACHE.bytes_max = CACHE_BYTES


async def filled(world: World, count: int = 40, **options: Any) -> tuple[Engine, Collection]:
    """Open a store whose single collection is checkpointed and evicted from memory."""
    engine = await open_engine(world, cache_bytes=0, eager_documents=0, **options)
    c = await engine.create_collection("db", "c", {})
    await put(engine, c, *({"_id": n, "n": n % 7, "t": "x" * n} for n in range(count)))
    await engine.checkpoint()
    assert engine.record_cache.records == count
    return engine, c


def test_reading_the_bytes_reloads_an_evicted_record() -> None:
    async def scenario(world: World) -> None:
        engine, c = await filled(world)
        record = c.by_id(key(5))
        assert type(record) is EvictedRecord
        assert record.document() == {"_id": 5, "n": 5, "t": "xxxxx"}
        assert type(record) is not EvictedRecord
        assert engine.record_cache.records == 39
        assert (
            engine.record_cache.evicted_bytes + engine.record_cache.resident_bytes
            == c.data_size_bytes
        )

    run(scenario, SimDisk())


@pytest.mark.long
@pytest.mark.parametrize("restart", [False, True])
def test_a_scan_reads_adjacent_records_together(restart: bool) -> None:
    async def scenario(world: World) -> None:
        disk: Any = world.disk
        engine, c = await filled(world, 2000)
        if restart:
            await engine.close()
            engine = await open_engine(world, cache_bytes=0, eager_documents=0)
            found = engine.collection("db", "c")
            assert found is not None
            c = found
        reads: list[int] = []
        disk.on_read = lambda _path, size: reads.append(size)
        size = disk.open(f"{DBPATH}/{c.data.path}").size() if c.data is not None else 0
        seen = sum(len(record.raw) for batch in c.batches(256) for record in batch)
        assert seen == c.data_size_bytes
        assert len(reads) < 60
        assert sum(reads) < 1.5 * size

    run(scenario, SimDisk())


@pytest.mark.long
def test_startup_creates_records_lazily():
    async def scenario(world):
        engine, c = await filled(world, 1000)
        await put(engine, c, {"_id": 1000, "exact": float("inf")})
        with engine.unit() as unit:
            unit.remove(c, 300)
            unit.put(c, {"_id": 301, "n": -1})
            unit.commit()
        before = state_of(engine)
        await engine.close()
        engine = await open_engine(world, cache_bytes=0, eager_documents=0)
        c = engine.collection("db", "c")
        assert (len(c.records), len(c.records.loaded)) == (1000, 0)
        assert (by_id(c, 300), by_id(c, 301)) == (None, {"_id": 301, "n": -1})
        with engine.unit() as unit:  # nothing brings a deleted one back
            unit.remove(c, 0)
            unit.remove(c, 1000)
            assert (c.get(1), c.get(1001), len(c.records)) == (None, None, 998)
        assert state_of(engine) == before
        check_consistent(engine)

    run(scenario, SimDisk())


@pytest.mark.sweep
@pytest.mark.parametrize("saved", [False, True], ids=["from the log", "from the file"])
def test_extreme_values_round_trip_bit_for_bit(saved):
    deep = 1
    for _ in range(178):
        deep = {"a": deep}
    rng = random.Random(1)
    doubles = [-0.0, 5e-324, 1e16, 1.7976931348623157e308, *(rng.random() for _ in range(200))]
    values = [deep, doubles, -(2**31), "\0\u2028\U0010ffff", {"": {"\n": None}}, '{"$a']
    rows = [{"_id": n, "v": value} for n, value in enumerate(values)]

    async def write(world):
        engine = await open_engine(world)
        await put(engine, await engine.create_collection("db", "c", {}), *rows)
        if saved:
            await engine.close()

    async def read(world):
        engine = await open_engine(world, cache_bytes=0, eager_documents=0)
        assert engine.record_cache.records == (len(rows) if saved else 0)
        return [record.raw for record in engine.collection("db", "c").scan(None, 10)]

    disk = SimDisk()
    run(write, disk)
    assert run(read, disk.copy()) == list(map(encode, rows))


@pytest.mark.long
def test_lines_of_all_sizes_are_read_back_whole() -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world, cache_bytes=0)
        c = await engine.create_collection("db", "c", {})
        sizes = [1, 2_000_000, 3, 4096, 70_000, 4_000_000, 0, 300_000]
        await put(engine, c, *({"_id": n, "t": "x" * size} for n, size in enumerate(sizes)))
        await engine.checkpoint()
        for n in (5, 0, 7, 6, 1, 3):
            document = by_id(c, n)
            assert document is not None
            assert len(document["t"]) == sizes[n]
        engine.record_cache.make_room(10**9)
        found = c.scan(None, 100)
        assert [len(one.document()["t"]) for one in found] == sizes

    run(scenario, SimDisk())


@pytest.mark.long
def test_the_bound_holds_and_small_collections_stay() -> None:
    async def scenario(world: World) -> None:
        # Unpaged tables would take the whole budget, and leave barely room for the small records.
        engine = await open_engine(world, cache_bytes=400_000, eager_documents=1000)
        large = await engine.create_collection("db", "large", {})
        small = await engine.create_collection("db", "small", {})
        await put(engine, small, *({"_id": n, "t": "s" * 50} for n in range(20)))
        for start in range(0, 1500, 100):
            await put(
                engine, large, *({"_id": n, "t": "x" * 200} for n in range(start, start + 100))
            )
            await engine.checkpoint()
            assert engine.record_cache.resident_bytes <= 400_000
        for batch in large.batches(50):
            assert all(len(record.raw) > 200 for record in batch)
            assert engine.record_cache.resident_bytes <= 400_000
        assert large.data.cached_file.evicted_count
        assert not [one for one in small.records.values() if type(one) is EvictedRecord]
        cache = engine.stats()["cache"]
        assert cache["recordBytes"] == engine.record_cache.resident_bytes
        assert cache["unsavedRecordBytes"] == 0
        check_consistent(engine)

    run(scenario, SimDisk())


@pytest.mark.long
@pytest.mark.parametrize("how", ["drop", "delete"])
def test_cache_and_tables_release_the_memory_of_removed_records(how, monkeypatch):
    monkeypatch.setattr(DOCUMENT_CACHE, "_records", deque())
    monkeypatch.setattr(DOCUMENT_CACHE, "_bytes", 0)

    async def scenario(world):
        engine = await open_engine(world)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n} for n in range(5000)))
        records = c.scan(None, 5000)
        assert all(record.document() and record.is_decoded for record in records)
        if how == "drop":
            await engine.drop_collection(c)
        else:
            with engine.unit() as unit:
                for record in records[10:]:
                    unit.delete(c, record)
                unit.commit()
            await engine.committed(engine.log_end)
            assert sum(map(sys.getsizeof, (c.records, c.ids, c.tombstones))) < 100_000
            check_consistent(engine)
        assert not any(record.is_decoded for record in records[10:])

    run(scenario, SimDisk())


@pytest.mark.long
def test_superseded_records_do_not_count_toward_the_limit() -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world, cache_bytes=10**6)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, {"_id": 1, "n": 0})
        for n in range(3000):
            with engine.unit() as unit:
                unit.update(c, c.records[1], encode({"_id": 1, "n": n}))
                unit.commit()
            await engine.checkpoint()
        assert c.data is not None
        assert len(c.data.cached_file._resident) < 1200
        assert engine.record_cache.resident_bytes == len(c.records[1].raw)

    run(scenario, SimDisk())


@pytest.mark.long
@pytest.mark.parametrize("seed", sample(range(6), 2))
def test_memory_indexes_and_restarts_change_no_answer(seed: int) -> None:
    """The same random operations, with and without each of them, give the same documents."""
    results = [
        run(lambda world, o=options: _life(world, seed, *o), SimDisk(seed))
        for options in (
            (10**6, False, False),
            (0, False, False),
            (0, True, False),
            (300, True, True),
            (10**6, True, True),
            (0, False, True),
        )
    ]
    assert all(result == results[0] for result in results)


async def _life(
    world: World, seed: int, cache_bytes: int, indexed: bool, restarts: bool
) -> list[Any]:
    rng = random.Random(seed)
    options = {"cache_bytes": cache_bytes, "eager_documents": 0, "compact_garbage_bytes": 500}
    engine = await open_engine(world, **options)
    c = await engine.create_collection("db", "c", {})
    if indexed:
        await engine.create_index(c, {"key": {"n": 1}, "name": "n_1"})
        await engine.create_index(c, {"key": {"tags": 1, "n": -1}, "name": "tags_1_n_-1"})
    answers: list[Any] = []
    for number in range(60):
        with engine.unit() as unit:
            for _ in range(rng.randrange(1, 8)):
                _change(rng, unit, c, number)
            unit.commit()
        await engine.committed(engine.log_end)
        if rng.random() < 0.3:
            await engine.checkpoint()
        name = rng.choice(["c", "d"])
        if rng.random() < 0.1 and c.name != name:
            await engine.rename_collection(c, "db", name)
        if rng.random() < 0.2 and restarts:
            await engine.close()
            engine = await open_engine(world, **options)
            (c,) = engine.collections("db")
        n = rng.randrange(6)
        answers.append(_with_n(c, n))
    check_consistent(engine)
    answers.append({rid: record.raw for rid, record in c.records.items()})
    await engine.close()
    return answers


def _change(rng: random.Random, unit: Any, c: Collection, number: int) -> None:
    ids = sorted(c.ids)
    choice, value = rng.random(), rng.randrange(10**6)
    doc = {
        "_id": value, "n": rng.randrange(6), "tags": [1, 2, 3][: rng.randrange(4)],
        "t": "é" * rng.randrange(60), "at": number,
    }  # fmt: skip
    if rng.random() < 0.1:
        doc["$odd"] = float("nan")
    if not ids or choice < 0.5:
        if key(value) not in c.ids:
            unit.insert(c, encode(doc))
        return
    record = c.by_id(rng.choice(ids))
    assert record is not None
    if choice < 0.8:
        unit.update(c, record, encode({**doc, "_id": record.document()["_id"]}))
    else:
        unit.delete(c, record)


def _with_n(c: Collection, n: int) -> list[bytes]:
    """Find documents by an index where there is one."""
    if "n_1" not in c.indexes:
        return [one.raw for batch in c.batches(7) for one in batch if one.document()["n"] == n]
    found = c.indexes["n_1"].scan(key(n), key(n) + PREFIX_END, limit=10**6)
    return [c.records[rid].raw for _, rid in found]


def test_undo_and_views_do_not_need_the_file() -> None:
    async def scenario(world: World) -> None:
        engine, c = await filled(world)
        before = state_of(engine)
        await engine.checkpoint()
        with engine.view() as view, engine.unit() as unit:
            for n in range(0, 40, 2):
                record = c.by_id(key(n))
                assert record is not None
                unit.update(c, record, encode({"_id": n, "new": True}))
            for n in range(1, 40, 2):
                record = c.by_id(key(n))
                assert record is not None
                unit.delete(c, record)
            assert {one.rid: one.raw for one in view.scan(c, None, 100)} == (
                before["db.c"]["records"]
            )
            unit.abort()
        assert state_of(engine) == before
        await engine.checkpoint()
        check_consistent(engine)

    run(scenario, SimDisk())


def test_a_record_of_a_dropped_collection_is_not_read_back() -> None:
    async def scenario(world: World) -> None:
        engine, c = await filled(world)
        record = c.records[3]
        await engine.drop_collection(c)
        await engine.checkpoint()
        with pytest.raises(MongoError) as caught:
            record.document()
        assert caught.value.code == 175
        assert engine.record_cache.records == engine.record_cache.resident_bytes == 0

    run(scenario, SimDisk())


def test_every_flipped_bit_of_an_evicted_line_is_detected() -> None:
    async def scenario(world: World) -> None:
        disk: Any = world.disk
        _engine, c = await filled(world, 6)
        good = disk.read(DATA)
        line = good.split(b"\n")[3]
        start = good.index(line)
        inode = disk._names[DATA]
        for bit in range(8 * len(line)):
            at = start + bit // 8
            inode.data[at] ^= 1 << bit % 8
            with pytest.raises(StorageDamagedError) as caught:
                c.records[3].document()
            inode.data[at] ^= 1 << bit % 8
            assert (caught.value.path, caught.value.line) == (DATA, 4)
        assert c.records[3].document()["_id"] == 2

    run(scenario, SimDisk())


def test_a_read_error_is_reported_and_changes_nothing() -> None:
    async def scenario(world: World) -> None:
        disk: Any = world.disk
        engine, c = await filled(world)
        end = engine.log_end

        def broken(path: str, _size: int) -> None:
            raise OSError(errno.EIO, "Input/output error", path)

        disk.on_read = broken
        with engine.unit() as unit:
            with pytest.raises(MongoError) as caught:
                unit.update(c, c.records[3], encode({"_id": 2}))
            assert caught.value.code == 39
            with pytest.raises(MongoError):
                unit.delete(c, c.records[3])
            unit.commit()
        assert engine.log_end == end
        disk.on_read = None
        assert by_id(c, 2) == {"_id": 2, "n": 2, "t": "xx"}
        check_consistent(engine)

    run(scenario, SimDisk())


@pytest.mark.parametrize("ids", [
    ["a", 'q"uote', "back\\slash", "é", "", "x\n"], [-5, 0, 7, 2**31, 2**40, 1.5, True, None],
    [{"a": 1}, {"$odd": 1}, float("nan"), [1] and {"b": [1]}],
])  # fmt: skip
def test_ids_of_all_kinds_are_found_without_reading_documents(ids: list[Any]) -> None:
    async def scenario(world: World) -> None:
        engine = await open_engine(world)
        c = await engine.create_collection("db", "c", {})
        with engine.unit() as unit:
            for value in ids:
                unit.insert(c, encode({"_id": value, "v": 1}))
            unit.commit()
        expected = {record.raw for record in c.records.values()}
        await engine.close()
        engine = await open_engine(world, eager_documents=0)
        (c,) = engine.collections("db")
        assert engine.record_cache.records > 0
        assert {record.raw for batch in c.batches(3) for record in batch} == expected
        check_consistent(engine)

    run(scenario, SimDisk())


def test_a_closed_cache_does_not_keep_the_owner_of_its_engine() -> None:
    class Owner:
        pass

    async def scenario(world: World) -> None:
        owner = Owner()
        owner.engine, _ = await filled(world)
        owner.engine.record_cache.uses_blocks = lambda owner=owner: bool(owner)
        await owner.engine.close()
        owners.append(weakref.ref(owner))

    owners = []
    run(scenario, SimDisk())
    gc.collect()
    assert [owner() for owner in owners] == [None]
