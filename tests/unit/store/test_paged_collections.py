"""Paged collections: startup, memory, snapshots, and damage to derived files and data files."""

from __future__ import annotations

import random
from functools import partial

import pytest

from psdb_base.documents.order import key
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import Code
from psdb_store.columns.reader import ColumnReader, records_of
from psdb_store.errors import StorageDamagedError
from psdb_store.files import compaction
from psdb_store.indexes import key_version
from psdb_store.maintenance import compact, verify_files
from psdb_store.pages import page_files, roots
from psdb_store.transactions.snapshot import Snapshot
from support.simdisk import SimDisk
from support.store_kit import by_id, check_consistent, open_engine, put, run, state_of
from support.thresholds import draw_page_thresholds, shrunk

PAGED = {"eager_documents": 20, "cache_bytes": 0}
COUNT = 48


@pytest.fixture(autouse=True)
def _tiny_pages():
    with shrunk(draw_page_thresholds(random.Random(5))):
        yield


async def add(engine, name, first=1000):
    c = await engine.create_collection("db", name, {})
    await engine.create_index(c, {"key": {"tags": 1}, "name": "tags"})
    await engine.create_index(c, {"key": {"u": -1}, "name": "u", "unique": True})
    numbers = range(first, first + COUNT)
    await put(engine, c, *({"_id": n, "u": n * 7, "tags": [n % 3, n % 5 + 3]} for n in numbers))
    return c


async def stopped(world):
    """Leave a directory with two paged collections and a small one; return its state."""
    engine = await open_engine(world, eager_documents=20)
    await add(engine, "c")
    await add(engine, "d", 1200)
    await put(engine, await engine.create_collection("db", "small", {}), {"_id": 1})
    state = state_of(engine)
    await engine.close()
    return state


def paths(disk, part):
    return sorted(path for path in disk.files() if part in path)


def overwrite(disk, path, edit):
    data = edit(disk.read(path))
    file = disk.open(path)
    file.truncate(0)
    file.write(data)


def flipped(data, stride):
    return bytes(byte ^ (at % stride == stride - 1) for at, byte in enumerate(data))


@pytest.mark.long
def test_startup_reads_neither_documents_nor_pages(monkeypatch):
    monkeypatch.setattr(roots, "_TAIL_BYTES", 256)

    async def scenario(world):
        state, read = await stopped(world), dict.fromkeys(world.disk.files(), 0)
        world.disk.on_read = lambda path, size: read.update({path: read.get(path, 0) + size})
        engine = await open_engine(world, **PAGED)
        assert {read[path] for path in paths(world.disk, ".pages")} == {0}
        assert {read[path] for path in paths(world.disk, "/data/db/c/")} == {256}  # its tail
        c = engine.collection("db", "c")
        assert (c.count, c.indexes["tags"].multikey, c.indexes["u"].multikey) == (
            COUNT,
            True,
            False,
        )
        assert c.indexes["tags"].count(key(0), key(3)) == COUNT
        assert state_of(engine) == state
        check_consistent(engine)

    run(scenario, SimDisk())


@pytest.mark.long
@pytest.mark.parametrize(
    "edit",
    [None, lambda data: data[: len(data) // 2], lambda data: flipped(data, 97), lambda _: b""],
    ids=["deleted", "truncated", "flipped", "emptied"],
)
@pytest.mark.parametrize("suffix", [".root", ".pages"])
@pytest.mark.parametrize("while_running", [False, True])
def test_derived_files_are_rebuilt(edit, suffix, while_running, monkeypatch):
    monkeypatch.setattr(page_files, "_OPEN_FILES_MAX", 1)  # so that no handle outlives its file

    async def scenario(world):
        def damage():
            for path in paths(world.disk, suffix):
                world.disk.remove(path) if edit is None else overwrite(world.disk, path, edit)

        await stopped(world)
        if not while_running:
            damage()
        engine = await open_engine(world, **PAGED)
        if while_running:
            damage()
        c = engine.collection("db", "c")
        with engine.unit() as unit:
            unit.put(c, {"_id": 1005, "u": 1, "tags": [9]})
            unit.remove(c, 1040)
            unit.put(c, {"_id": 1, "u": 2, "tags": [0, 9]})
            index = unit.commit()
        await engine.committed(index)
        assert c.indexes["tags"].count(key(9), key(10)) == 2
        for _ in range(2):
            state = state_of(engine)
            assert len(state["db.c"]["records"]) == len(state["db.d"]["records"]) == COUNT
            check_consistent(engine)
            await engine.close()
            engine = await open_engine(world, **PAGED)
            assert state_of(engine) == state
        assert len(paths(world.disk, ".root")) == 2

    run(scenario, SimDisk())


@pytest.mark.long
def test_stale_derived_files_are_not_used(monkeypatch):
    async def scenario(world):
        await stopped(world)
        old = {path: world.disk.read(path) for path in paths(world.disk, "/derived/")}
        engine = await open_engine(world, **PAGED)
        await put(engine, engine.collection("db", "c"), {"_id": 1, "u": 1})
        state = state_of(engine)
        await engine.close()
        for path in paths(world.disk, "/derived/"):
            world.disk.remove(path)
        world.disk.load(old)
        current = key_version.FORMAT
        for version in (current, current + 1):
            monkeypatch.setattr(key_version, "FORMAT", version)
            shown = []
            engine = await open_engine(
                world, **PAGED, on_loading=lambda *at, to=shown: to.append(at)
            )
            total = COUNT + 2 + COUNT * (version > current)  # only a new version rebuilds `d`
            assert shown[-1] == (total, total)
            assert shown[0][0] < shown[-2][0]
            assert state_of(engine) == state
            check_consistent(engine)
            await engine.close()

    run(scenario, SimDisk())


@pytest.mark.sweep("longer file")
@pytest.mark.parametrize("kind", ["bit", "other file", "longer file"])
def test_a_damaged_data_file_is_reported_when_read(kind):
    async def scenario(world):
        state, disk = await stopped(world), world.disk
        (path,), (other,) = paths(disk, "/data/db/c/"), paths(disk, "/data/db/d/")
        if kind == "bit":
            overwrite(disk, path, lambda data: data.replace(b'"u":7070', b'"u":7071'))
        else:
            more = disk.read(other) if kind == "longer file" else b""
            overwrite(disk, path, lambda _: disk.read(other) + more)
        damaged = disk.read(path)
        for blocks in paths(disk, "/blocks/"):
            disk.remove(blocks)
        engine = await open_engine(world, **PAGED)
        assert disk.read(path) == damaged
        for _ in range(2):
            c, d = engine.collection("db", "c"), engine.collection("db", "d")
            with pytest.raises(StorageDamagedError) as error:
                by_id(c, 1010)
            assert (error.value.code, error.value.path) == (Code.DATA_CORRUPTION_DETECTED, path)
            assert error.value.line == 12
            with pytest.raises(StorageDamagedError):
                ColumnReader(c).slice_after(10).documents.heap.field("u")
            with pytest.raises(StorageDamagedError):
                await engine.create_index(c, {"key": {"z": 1}, "name": "z"})
            with pytest.raises(StorageDamagedError):
                await verify_files(engine, c)
            assert {one.rid: one.raw for one in d.scan(None, COUNT)} == state["db.d"]["records"]
            added = {"_id": engine.log_end, "u": engine.log_end}
            await put(engine, c, added)
            await compact(engine, c)  # must not drop the document, or hide the damage
            await engine.close()
            engine = await open_engine(world, **PAGED)
            assert by_id(engine.collection("db", "c"), added["_id"]) == added

    run(scenario, SimDisk())


@pytest.mark.parametrize("limit", [20, 1000], ids=["without derived files", "small"])
@pytest.mark.parametrize("kind", ["bit", "other file"])
def test_damage_that_startup_finds_leaves_other_collections_available(limit, kind):
    async def scenario(world):
        state, disk = await stopped(world), world.disk
        engine = await open_engine(world, **PAGED)
        await put(engine, engine.collection("db", "c"), {"_id": 1, "u": 1})  # only in the journal
        await engine.close(save=False)
        for path in paths(disk, "/derived/"):
            disk.remove(path)
        (path,), (other,) = paths(disk, "/data/db/c/"), paths(disk, "/data/db/d/")
        is_bit = kind == "bit"
        overwrite(
            disk, path, lambda x: x.replace(b":7070", b":7071") if is_bit else disk.read(other)
        )
        damaged = disk.read(path)
        for _ in range(2):
            engine = await open_engine(world, eager_documents=limit)
            c, d = engine.collection("db", "c"), engine.collection("db", "d")
            reads = (
                partial(by_id, c, 1),
                partial(c.scan, None, 1),
                partial(c.scan, None, 1, reverse=True),
                partial(c.indexes["tags"].count, key(0), key(3)),
                partial(c.indexes["_id_"].scan, b"", b"", limit=1),
            )
            for read in reads:
                with pytest.raises(StorageDamagedError) as error:
                    read()
                assert error.value.path == path
                assert error.value.line == 12 if is_bit else "digest" in error.value.message
            with pytest.raises(StorageDamagedError):
                await put(engine, c, {"_id": 2, "u": 2})
            assert {one.rid: one.raw for one in d.scan(None, COUNT)} == state["db.d"]["records"]
            await put(engine, engine.collection("db", "small"), {"_id": engine.log_end})
            await engine.close()
            assert disk.read(path).startswith(damaged)
        engine = await open_engine(world, eager_documents=limit)
        await engine.drop_collection(engine.collection("db", "c"))
        await engine.close()
        assert not disk.exists(path)

    run(scenario, SimDisk())


def test_damage_in_a_collection_of_the_server_ends_startup():
    async def scenario(world):
        engine = await open_engine(world)
        await put(engine, await engine.create_collection("admin", "system.users", {}), {"_id": "x"})
        await engine.close()
        (path,) = paths(world.disk, "/data/admin/")
        overwrite(world.disk, path, lambda data: data.replace(b'"x"', b'"y"'))
        with pytest.raises(StorageDamagedError, match=":2: the line is damaged"):
            await open_engine(world)

    run(scenario, SimDisk())


def test_records_are_forgotten_but_keep_their_identity_and_time():
    async def scenario(world):
        engine = await open_engine(world, **PAGED)
        c = await add(engine, "c")
        held = c.by_id(key(1003))
        with engine.view() as view:
            await put(engine, c, *({"_id": n, "u": n, "nan": -float("nan")} for n in range(50)))
            for _ in range(2):
                await engine.checkpoint()
                assert sum(map(len, c.batches(4))) == COUNT + 50
            assert len(c.records.loaded) < 40
            assert c.by_id(key(1003)) is held
            assert not c.by_id(key(7)).is_plain
            seen = Snapshot(c, view).scan(None, 1000)
            assert [decode(one.raw)["_id"] for one in seen] == list(range(1000, 1000 + COUNT))
        await engine.checkpoint()
        assert c.records.timestamps.size_bytes == 0

    run(scenario, SimDisk())


def test_a_batch_of_columns_keeps_its_versions():
    async def scenario(world):
        await stopped(world)
        engine = await open_engine(world, **PAGED)
        c = engine.collection("db", "c")
        batch = ColumnReader(c).slice_after(0).documents
        assert not c.records.loaded
        with engine.unit() as unit:
            unit.put(c, {"_id": 1001, "u": -1})
            unit.remove(c, 1002)
            unit.commit()
        await compact(engine, c)
        expected = [n * 7 for n in range(1000, 1000 + COUNT)]
        assert batch.heap.field("u").data.tolist() == expected
        assert [record.peek()["u"] for record in records_of(batch)] == expected
        latest = ColumnReader(c).slice_after(0).documents.heap.field("u").data.tolist()
        assert latest == [7000, -1, *expected[3:]]

    run(scenario, SimDisk())


@pytest.mark.long
def test_the_files_of_dropped_collections_and_old_pages_are_removed():
    async def scenario(world):
        await stopped(world)
        engine = await open_engine(world, **PAGED)
        await engine.drop_collection(engine.collection("db", "d"))
        c, sizes = engine.collection("db", "c"), []
        for turn in range(1, 9):
            with engine.unit() as unit:
                for n in range(1000, 1000 + COUNT):
                    unit.put(c, {"_id": n, "u": -n - turn * COUNT, "tags": [turn, -n]})
                unit.commit()
            await engine.checkpoint()
            sizes.append(sum(len(world.disk.read(path)) for path in paths(world.disk, "/derived/")))
        assert len(paths(world.disk, "/derived/")) == 4  # root, pages, blocks and offsets
        assert min(sizes[4:]) < 2 * sizes[0]
        check_consistent(engine)

    run(scenario, SimDisk())


@pytest.mark.parametrize("options", [{}, PAGED])
def test_a_drop_during_a_compaction_leaves_no_data_file(options, monkeypatch):
    async def scenario(world):
        engine = await open_engine(world, **options)
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, {"_id": 1})
        await engine.checkpoint()
        copy_live = compaction.copy_live

        async def copy_and_drop(*arguments):
            directory = await copy_live(*arguments)
            await engine.drop_collection(c)
            return directory

        monkeypatch.setattr(compaction, "copy_live", copy_and_drop)
        c.rewrite = True
        await put(engine, c, {"_id": 2})
        await engine.checkpoint()
        assert c.dropped
        await engine.checkpoint()
        assert paths(world.disk, "/db/c/") == []

    run(scenario, SimDisk())


@pytest.mark.long
def test_many_small_collections_are_paged_until_startup_is_short():
    async def scenario(world):
        engine = await open_engine(world, eager_documents=COUNT)
        for number in range(8):
            await add(engine, f"c{number}")
        await engine.close()
        engine = await open_engine(world, eager_documents=COUNT)
        assert engine.stats()["cache"]["pagedCollections"] == 3

    run(scenario, SimDisk())


def test_small_changes_of_large_documents_trigger_a_checkpoint_and_throttle_the_writer():
    async def scenario(world):
        engine = await open_engine(
            world, background=True, checkpoint_log_bytes=10**5, cache_bytes=0
        )
        c = await engine.create_collection("db", "c", {})
        await put(engine, c, *({"_id": n, "n": 0, "pad": "x" * 10_000} for n in range(60)))
        await engine.checkpoint()
        await engine.schedule.finish()
        before, peak = engine.checkpointer.count, 0
        for n in range(60):
            with engine.unit() as unit:
                record = c.by_id(key(n))
                unit.update(c, record, encode(record.peek() | {"n": 1}), kind="operators")
                unit.commit()
            await engine.throttle()
            peak = max(peak, len(c.dirty))
        await engine.schedule.finish()
        assert engine.schedule.log_bytes < 10**4
        assert (engine.checkpointer.count, peak < 45) == (before + 1, True)

    run(scenario, SimDisk())


@pytest.mark.long
def test_records_leave_room_for_the_pages_that_have_not_been_read():
    async def scenario(world):
        engine = await open_engine(world, eager_documents=20)
        c = await add(engine, "c")
        await put(engine, c, *({"_id": n, "u": n, "text": "x" * 5000} for n in range(200)))
        await engine.close()
        engine = await open_engine(world, eager_documents=20, cache_bytes=600_000)
        c, cache = engine.collection("db", "c"), engine.record_cache
        cache.budget.fixed_bytes = int
        for name in ("columns", "decoded"):  # they are process-wide, and other tests fill them
            del cache.budget.caches[name]
        for batch in c.batches(4):
            assert all(record.raw for record in batch)
        assert cache.pages.size_bytes < 50_000
        assert 200_000 < cache.resident_bytes <= 400_000
        await engine.close()

    run(scenario, SimDisk())
