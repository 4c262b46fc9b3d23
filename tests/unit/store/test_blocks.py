"""Derived BSON blocks: reads convert no JSON, and the JSON files remain the database."""

import asyncio
import gc
import random

import msgspec
import pytest

from psdb_base.documents.order import key
from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_store.columns.reader import ColumnReader
from psdb_store.errors import StorageDamagedError
from psdb_store.files import checkpoint
from psdb_store.maintenance import compact, verify_files
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from support.simdisk import SimDisk
from support.slices import sample
from support.store_kit import DBPATH, check_consistent, open_engine, put, run, state_of
from support.thresholds import shrunk
from support.typed_documents import damage_blocks, delete_derived, typed_fields

COUNT = 40
PAGED = {"eager_documents": 20, "cache_bytes": 0}
HOUR = 3600


@pytest.fixture(autouse=True)
def _small_blocks():
    sizes = {"block_file._SPAN_BITS": 9, "line_scan._READ_BYTES": 700, "upkeep._STEP_BYTES": 2000}
    with shrunk({f"psdb_store.blocks.{name}": size for name, size in sizes.items()}):
        yield


async def stopped(world, mark="mark"):
    """Leave a paged collection whose last line completes its span, and return its state."""
    engine = await open_engine(world, eager_documents=20)
    c = await engine.create_collection("db", "c", {})
    for first in range(0, COUNT, 10):
        numbers = range(first, first + 10)
        await put(engine, c, *({"_id": n, "m": f"{mark}{n}", **typed_fields(n)} for n in numbers))
        await engine.checkpoint()
    await put(engine, c, {"_id": COUNT, "long": "x" * 3000})
    state = state_of(engine)
    await engine.close()
    return state


def block_files(disk):
    return {path: data for path, data in disk.files().items() if "/blocks/" in path}


def check_reads_no_json(engine, state):
    cache = engine.record_cache
    reads, conversions = cache.reads, cache.conversions
    cache.make_room()
    assert state_of(engine) == state
    assert (cache.reads > reads, cache.conversions) == (True, conversions)


def edit_lines(engine, edit):
    disk, path = engine.world.disk, f"{DBPATH}/{engine.collection('db', 'c').data.path}"
    lines, file = disk.read(path).splitlines(keepends=True), disk.open(path)
    file.truncate(0)
    file.write(b"".join(edit(lines)))


def test_no_cold_reader_converts_json():
    async def scenario(world):
        state = await stopped(world)
        engine = await open_engine(world, **PAGED)
        check_reads_no_json(engine, state)
        c = engine.collection("db", "c")
        ids = ColumnReader(c).slice_after(0).documents.heap.field("_id")
        assert ids.data.tolist() == list(range(COUNT + 1))
        await engine.create_index(c, {"key": {"m": 1}, "name": "m"})
        with engine.unit() as unit:
            unit.remove(c, 3)
            unit.update(c, c.by_id(key(5)), encode({"_id": 5, "long": "y" * 600}))
            unit.commit()
        state = state_of(engine)
        await compact(engine, c)
        check_reads_no_json(engine, state)
        check_consistent(engine)
        await verify_files(engine, c)
        assert (engine.record_cache.conversions, len(block_files(world.disk))) == (0, 2)
        engine.record_cache.uses_blocks = lambda: False
        assert state_of(engine) == state
        assert engine.record_cache.conversions
        await engine.drop_collection(c)
        await engine.checkpoint()
        assert not block_files(world.disk)

    run(scenario, SimDisk())


@pytest.mark.parametrize("cache_bytes", [0, 2**24])
def test_lookups_read_ahead_only_into_spare_memory(cache_bytes):
    async def scenario(world):
        await stopped(world)
        engine = await open_engine(world, **PAGED | {"cache_bytes": cache_bytes})
        c, cache = engine.collection("db", "c"), engine.record_cache
        for n in (20, 30, 0):
            assert c.by_id(key(n)).peek()["m"] == f"mark{n}"
        assert (type(c.by_id(key(4))) is Record) == bool(cache_bytes) == bool(cache.blocks)
        with engine.unit() as unit:
            unit.update(c, c.by_id(key(3)), encode({"_id": 3, "m": "new"}))
            unit.commit()
        await engine.checkpoint()
        marks = [c.by_id(key(n)).peek()["m"] for n in range(COUNT)]
        assert marks == ["new" if n == 3 else f"mark{n}" for n in range(COUNT)]
        check_consistent(engine)

    run(scenario, SimDisk())


def test_a_cold_scan_reads_each_record_once_among_changed_and_deleted_ones():
    async def change(engine, deleted, updated):
        c = engine.collection("db", "c")
        with engine.unit() as unit:
            unit.delete(c, c.by_id(key(deleted)))
            unit.update(c, c.by_id(key(updated)), encode({"_id": updated, "m": "new"}))
            unit.commit()
        return c

    async def scenario(world):
        await stopped(world)
        await change(engine := await open_engine(world, eager_documents=20), 1, 2)
        await engine.close()
        c = await change(engine := await open_engine(world, eager_documents=20), 5, 6)
        reads, records = engine.record_cache.reads, c.read_all(range(1, 9))
        assert (set(map(type, records)), engine.record_cache.reads - reads) == ({Record}, 5)
        marks = [record.peek()["m"] for record in records]
        assert marks == ["mark0", "new", "mark3", "mark4", "new", "mark7"]

    run(scenario, SimDisk())


async def with_a_run_of_large_documents(world, seed, **options):
    """Return a restarted engine, its collection, and the BSON of its documents in natural order."""
    engine, rng = await open_engine(world, eager_documents=20), random.Random(seed)
    c = await engine.create_collection("db", "c", {})
    docs = [{"_id": n, "k": n, **typed_fields(n)} for n in range(600)]
    await put(engine, c, *docs)
    for first in rng.sample(range(340, 500, 20), 8):  # so the lines are not in natural order
        await engine.checkpoint()
        with engine.unit() as unit:
            for doc in docs[first : first + 20]:
                doc["long"] = "x" * rng.randrange(4000, 8000)
                unit.update(c, c.by_id(key(doc["_id"])), encode(doc))
            unit.commit()
    await engine.close()
    engine = await open_engine(world, eager_documents=20, **options)
    return engine, engine.collection("db", "c"), list(map(encode, docs))


@pytest.mark.slow
@pytest.mark.parametrize("seed", sample(range(4), 1))
def test_a_cold_scan_reads_a_run_of_large_documents_once(seed, monkeypatch):
    async def scenario(world):
        engine, c, raws = await with_a_run_of_large_documents(world, seed)
        reads = engine.record_cache.reads
        assert [record.raw for batch in c.batches(50 + seed) for record in batch] == raws
        assert engine.record_cache.reads - reads == len(raws)
        check_consistent(engine)

    monkeypatch.setattr("psdb_store.records.record_cache._UNCACHED_BYTES_MAX", 50_000)
    run(scenario, SimDisk())


@pytest.mark.slow
@pytest.mark.parametrize("seed", sample(range(4), 1))
def test_an_index_build_holds_few_of_a_run_of_large_documents(seed, monkeypatch):
    def warm(c, records, original=Collection.warm):
        original(c, records)
        held.append(c.data.cached_file.resident_bytes)

    async def scenario(world):
        options = {"cache_bytes": 0, "slice_documents": 64 + seed}
        engine, c, _ = await with_a_run_of_large_documents(world, seed, **options)
        monkeypatch.setattr(Collection, "warm", warm)
        await engine.create_index(c, {"key": {"k": 1}, "name": "k"})
        assert 0 < max(held) < 200_000
        check_consistent(engine)

    held = []
    monkeypatch.setattr("psdb_store.records.record_cache._UNCACHED_BYTES_MAX", 50_000)
    run(scenario, SimDisk())


def test_blocks_of_incompressible_documents_take_about_the_size_of_their_bson():
    async def scenario(world):
        engine, rng = await open_engine(world, eager_documents=20), random.Random(1)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "a": rng.randbytes(2000)} for n in range(COUNT)))
        await engine.close()
        assert 0.9 < sum(map(len, block_files(world.disk).values())) / c.data_size_bytes < 1.1

    run(scenario, SimDisk())


def test_a_small_collection_has_no_derived_files():
    async def scenario(world):
        engine = await open_engine(world, background=True)
        await put(engine, await engine.create_collection("db", "c", {}), {"_id": "x" * 5000})
        await asyncio.sleep(HOUR)
        await engine.close()
        assert not world.disk.exists(f"{DBPATH}/derived")

    run(scenario, SimDisk())


@pytest.mark.parametrize("seed", sample(range(24), 3))
def test_lost_blocks_change_no_answer_and_are_rebuilt(seed):
    async def scenario(world):
        def damage():
            damage_blocks(world.disk, random.Random(seed)) if seed % 3 else delete_derived(
                world.disk
            )

        state = await stopped(world)
        if seed % 2:
            damage()
        engine = await open_engine(world, **PAGED, background=True)
        if not seed % 2:
            damage()
        assert state_of(engine) == state
        await asyncio.sleep(30)
        check_reads_no_json(engine, state)
        assert not engine.damage.errors

    run(scenario, SimDisk())


def test_the_blocks_of_other_lines_at_the_same_offsets_are_not_used():
    async def scenario(world):
        other = msgspec.structs.replace(world, disk=SimDisk())
        await stopped(other, "fake")
        state = await stopped(world)
        assert block_files(other.disk).keys() == block_files(world.disk).keys()
        delete_derived(world.disk)
        world.disk.load(block_files(other.disk))
        assert state_of(await open_engine(world, **PAGED)) == state

    run(scenario, SimDisk())


@pytest.mark.parametrize(
    "edit",
    [
        lambda lines: [line.replace(b"mark30", b"mork30") for line in lines],
        lambda lines: [lines[0].replace(b"db.c", b"db.x"), *lines[1:]],
        lambda lines: [*lines[:7], lines[8], lines[7], *lines[9:]],
        lambda lines: lines[:7] + lines[8:],
        lambda lines: lines[:-1],
    ],
    ids=["changed", "header", "exchanged", "removed", "truncated"],
)
def test_the_next_pass_finds_damage_that_reads_do_not(edit):
    async def scenario(world):
        state, reads = await stopped(world), []
        engine = await open_engine(world, **PAGED, background=True, verification_seconds=HOUR)
        await asyncio.sleep(100)
        edit_lines(engine, edit)
        assert state_of(engine) == state
        world.disk.on_read = lambda path, _size: reads.append(path)
        await asyncio.sleep(HOUR - 200)
        assert not reads
        await asyncio.sleep(200)
        assert list(engine.damage.errors) == [engine.collection("db", "c").data.path]

    run(scenario, SimDisk())


def test_the_verification_keeps_its_rate_and_continues_after_restarts():
    async def scenario(world):
        await stopped(world)
        found = []
        for _ in range(6):
            engine = await open_engine(
                world, **PAGED, background=True, verification_bytes_per_second=10
            )
            edit_lines(engine, lambda lines: [one.replace(b"mark25", b"mork25") for one in lines])
            await asyncio.sleep(100)
            found.append([error.line for error in engine.damage.errors.values()])
            await engine.close()
        assert (found[:2], found[-2:]) == ([[], []], [[27], [27]])

    run(scenario, SimDisk())


@pytest.mark.parametrize("seconds", [20, HOUR], ids=["during a pass", "after a pass"])
def test_no_background_task_keeps_a_dropped_collection(seconds):
    async def scenario(world):
        await stopped(world)
        engine = await open_engine(
            world, **PAGED, background=True, verification_bytes_per_second=10
        )
        await asyncio.sleep(seconds)
        await engine.drop_collection(c := engine.collection("db", "c"))
        await asyncio.sleep(HOUR)
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            coroutine = task.get_coro()
            while hasattr(coroutine, "cr_await"):
                assert all(held is not c for held in gc.get_referents(coroutine)), coroutine
                coroutine = coroutine.cr_await
        await engine.close()

    run(scenario, SimDisk())


def test_a_block_does_not_hide_a_wrong_line_from_validation(monkeypatch):
    def wrong(rids, texts, offset, right=checkpoint.record_lines):
        return right(rids, [text.replace(b"mark", b"mork") for text in texts], offset)

    async def scenario(world):
        await stopped(world)
        engine = await open_engine(world, **PAGED)
        with pytest.raises(StorageDamagedError, match="differs from its derived copy"):
            await verify_files(engine, engine.collection("db", "c"))

    monkeypatch.setattr(checkpoint, "record_lines", wrong)
    run(scenario, SimDisk())


def test_nothing_is_written_while_checkpoints_are_held():
    async def scenario(world):
        state = await stopped(world)
        delete_derived(world.disk)
        engine = await open_engine(world, **PAGED, background=True)
        await engine.checkpointer.hold()
        await asyncio.sleep(0.2)  # for the journal's last marker line
        before = world.disk.files()
        assert state_of(engine) == state
        await asyncio.sleep(300)
        assert world.disk.files() == before
        assert not block_files(world.disk)
        engine.checkpointer.is_held = False
        await asyncio.sleep(100)
        check_reads_no_json(engine, state)

    run(scenario, SimDisk())


@pytest.mark.parametrize("damage", [None, *sample(range(8), 2)])
def test_a_full_disk_gets_the_space_of_the_blocks(damage):
    async def scenario(world):
        state, disk = await stopped(world), world.disk
        engine = await open_engine(world, **PAGED, background=True)
        if damage is not None:
            damage_blocks(disk, random.Random(damage))
        disk.capacity_bytes = disk.used_bytes
        with pytest.raises(MongoError, match="no space"):
            await put(engine, engine.collection("db", "c"), {"_id": -1})
        await asyncio.sleep(5)
        assert not block_files(disk)
        assert state_of(engine) == state
        disk.capacity_bytes = None
        await asyncio.sleep(HOUR + 100)
        check_reads_no_json(engine, state)

    run(scenario, SimDisk())


def test_a_compaction_gets_the_space_of_the_blocks(monkeypatch):
    async def scenario(world):
        state, disk = await stopped(world), world.disk
        engine = await open_engine(world, eager_documents=20)
        await engine.checkpoint()
        c = engine.collection("db", "c")
        path, disk.capacity_bytes = c.data.path, disk.used_bytes + c.data.size - 1
        await compact(engine, c)
        assert (c.data.path != path, block_files(disk), state_of(engine)) == (True, {}, state)

    monkeypatch.setattr("psdb_store.files.free_space.RESERVE_BYTES_MAX", 0)
    run(scenario, SimDisk())
