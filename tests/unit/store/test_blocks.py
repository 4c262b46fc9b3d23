"""Derived BSON blocks: reads convert no JSON, and the JSON files remain the database."""

import asyncio
import gc
import random

import msgspec
import pytest

from psdb_base.documents.order import key
from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_shardsvr.pipelines.spill import SpillFile
from psdb_store.columns.reader import ColumnReader
from psdb_store.errors import StorageDamagedError
from psdb_store.files import checkpoint
from psdb_store.maintenance import compact, verify_files
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.repair.salvage import Salvage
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


@pytest.mark.parametrize("seed", sample(range(4), 1))
def test_a_cold_scan_reads_a_run_of_large_documents_once(seed, monkeypatch):
    async def scenario(world):
        engine, c, raws = await with_a_run_of_large_documents(world, seed)
        reads = engine.record_cache.reads
        assert [record.raw for batch in c.batches(50 + seed) for record in batch] == raws
        assert engine.record_cache.reads - reads == len(raws)
        check_consistent(engine)

    monkeypatch.setattr("psdb_store.records.record_cache.UNCACHED_BYTES_MAX", 50_000)
    run(scenario, SimDisk())


@pytest.mark.long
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
    monkeypatch.setattr("psdb_store.records.record_cache.UNCACHED_BYTES_MAX", 50_000)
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
            await put(engine, engine.collection("db", "c"), {"_id": -1, "text": "x" * 200_000})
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


@pytest.mark.parametrize("work", ["write", "checkpoint", "spill"])
def test_required_work_gets_the_space_of_the_blocks_at_once(monkeypatch, work):
    async def scenario(world):
        await stopped(world)
        engine, disk = await open_engine(world, **PAGED), world.disk
        await put(engine, c := engine.collection("db", "c"), {"_id": -1})
        await engine.journal.settle()
        disk.capacity_bytes = disk.used_bytes + 10
        if work == "write":
            await put(engine, c, {"_id": -2})
        else:
            await (SpillFile(engine).append(bytes(99)) if work == "spill" else engine.checkpoint())
        state, disk.capacity_bytes = state_of(engine), None
        await engine.close(save=False)
        assert state_of(await open_engine(world, **PAGED)) == state

    monkeypatch.setattr("psdb_store.files.free_space.RESERVE_BYTES_MAX", 0)
    run(scenario, SimDisk())


@pytest.mark.parametrize(("limit", "stay"), [(-1, False), (100, False), (2**20, True)])
def test_blocks_leave_room_for_a_copy_of_the_data_unless_they_have_a_limit(limit, stay):
    async def scenario(world):
        await stopped(world)
        engine, disk = await open_engine(world, **PAGED, background=True), world.disk
        engine.blocks.bytes_max = lambda: limit
        disk.capacity_bytes = disk.used_bytes + engine.collection("db", "c").data.size - 1
        await asyncio.sleep(2 * HOUR)
        size = sum(map(len, block_files(disk).values()))
        assert (size > 0, engine.stats()["blocksSize"]) == (stay, size)

    run(scenario, SimDisk())


def misspelled(lines):
    return [line.replace(b"mark1", b"mork1") for line in lines]


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("deletes", [False, True])
def test_no_write_depends_on_a_block(in_transaction, deletes):
    async def scenario(world):
        await stopped(world)
        edit_lines(engine := await open_engine(world, eager_documents=20), misspelled)
        record = (c := engine.collection("db", "c")).by_id(key(12))
        raw = encode(record.peek() | {"m": "new"})
        writer = engine.transactions.begin() if in_transaction else engine.unit()
        with writer, pytest.raises(StorageDamagedError):
            writer.delete(c, record) if deletes else writer.update(c, record, raw)

    run(scenario, SimDisk())


def test_a_write_beside_a_damaged_line_survives_the_loss_of_the_derived_files():
    async def scenario(world):
        await stopped(world)
        edit_lines(engine := await open_engine(world, **PAGED), misspelled)
        record = (c := engine.collection("db", "c")).by_id(key(5))
        raw = encode(record.peek() | {"m": "new"})
        with engine.unit() as unit:
            unit.update(c, record, raw)
            unit.commit()
        await engine.close(save=False)
        for path in [path for path in world.disk.files() if "/derived/" in path]:
            world.disk.remove(path)
        assert raw in Salvage(world, DBPATH).records[bytes(c.uuid)].values()

    run(scenario, SimDisk())


def test_a_file_that_is_newer_than_the_manifest_is_verified_at_startup():
    async def scenario(world):
        await stopped(world)
        engine = await open_engine(world, **PAGED, background=True)
        await asyncio.sleep(100)
        await engine.close()
        edit_lines(engine, misspelled)
        for modified, seconds in ((lambda path: path.endswith(".jsonl"), 1), (lambda _: 0, 100)):
            world.disk.modified = modified
            engine = await open_engine(world, **PAGED, background=True)
            await asyncio.sleep(seconds)
            assert engine.damage.errors
            await engine.close()

    run(scenario, SimDisk())


@pytest.mark.parametrize(
    ("edit", "has_root"),
    [
        (misspelled, True),
        (lambda lines: [line.replace(b"mark", b"longer") for line in lines], False),
        (lambda lines: [*lines[:5], bytes(900), *lines[30:]], True),
        (
            lambda lines: [line for line in lines if b"gone" not in line and b"new" not in line],
            True,
        ),
        (lambda _lines: [], True),
    ],
    ids=["changed", "shifted", "zeroed", "outdated", "emptied"],
)
def test_a_repair_takes_lost_lines_from_their_blocks(edit, has_root):
    async def scenario(world):
        await stopped(world)
        engine = await open_engine(world, **PAGED, segment_bytes=1, oplog_bytes=0)
        with engine.unit() as unit:
            unit.remove(c := engine.collection("db", "c"), 3)
            unit.put(c, {"_id": 5, "m": "new", "long": "x" * 3000})
            unit.commit()
        await engine.create_collection("db", "other", {})
        await engine.checkpoint()
        await put(engine, c, {"_id": "only in the journal"})
        raws = [record.raw for record in c.scan(None, 100)]
        await engine.close(save=False)
        edit_lines(engine, edit)
        for path in [path for path in world.disk.files() if ".root" in path and not has_root]:
            world.disk.remove(path)
        salvage = Salvage(world, DBPATH)
        assert list(salvage.records[bytes(c.uuid)].values()) == raws
        assert "restored from the derived blocks" in salvage.findings[-1]
        assert not salvage.has_losses

    run(scenario, SimDisk())


def test_a_pin_keeps_only_the_files_of_its_manifest():
    async def scenario(world):
        def numbers():
            paths = [path for path in world.disk.files() if "/db/c/" in path or ".blocks" in path]
            return sorted(int(path.rpartition("/")[2][:8]) for path in paths)

        await stopped(world)
        engine = await open_engine(world, **PAGED, background=True)
        _, unpin = await engine.checkpointer.obsolete.pin()
        for _ in range(4):
            await compact(engine, engine.collection("db", "c"))
        assert numbers() == [1, 1, 5, 5]
        unpin()
        await asyncio.sleep(1)
        assert numbers() == [5, 5]

    run(scenario, SimDisk())
