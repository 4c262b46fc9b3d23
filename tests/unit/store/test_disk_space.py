"""Garbage, compaction and checkpoints on a disk with little space, and writes on a full one."""

import asyncio
import errno

import pytest

from psdb_base.errors import MongoError
from psdb_shardsvr.pipelines.spill import SpillFile
from psdb_store.errors import DiskFullError, StorageDamagedError
from psdb_store.files import manifest
from psdb_store.maintenance import compact
from support.simdisk import SimDisk
from support.store_kit import DBPATH, by_id, check_lines, open_engine, put, run, state_of


async def filled(world, count=100, **options):
    engine = await open_engine(world, **options)
    c = await engine.create_collection("d", "c", {})
    await put(engine, c, *({"_id": n, "p": "x" * 1000} for n in range(count)))
    await engine.checkpoint()
    return engine, c


async def change(engine, c, *, put=(), remove=()):
    with engine.unit() as unit:
        for document in put:
            unit.put(c, document)
        for id_ in remove:
            unit.remove(c, id_)
        index = unit.commit()
    await engine.committed(index)
    await engine.journal.settle()


def data_files(disk):
    return {path: data for path, data in disk.files().items() if "/data/" in path}


@pytest.mark.parametrize("eager_documents", [0, 1000])
def test_garbage_is_what_a_compaction_frees(eager_documents):
    async def scenario(world):
        options = {"eager_documents": eager_documents, "compact_garbage_bytes": 10**9}
        engine, c = await filled(world, **options)
        for n in range(3):
            await change(engine, c, put=[{"_id": "big", "p": "é" * 9000, "n": n}], remove=[n])
            await engine.close()
            engine = await open_engine(world, **options)
            c = engine.collection("d", "c")
        size, garbage = c.data.size, c.data.garbage_bytes
        await compact(engine, c)
        assert (size - c.data.size, c.data.garbage_bytes) == (garbage, 0)

    run(scenario, SimDisk())


def test_a_bloated_file_of_an_older_manifest_is_compacted():
    async def scenario(world):
        engine, c = await filled(world, compact_garbage_bytes=10**9)
        for n in range(10):
            await change(engine, c, put=[{"_id": "big", "p": "x" * 100_000, "n": n}])
            await engine.checkpoint()
        await engine.close()
        older = manifest.read_manifest(world.disk, DBPATH)
        del older["collections"][0]["files"][0]["garbage"]
        world.disk.put(f"{DBPATH}/{manifest.NAME}", manifest.line_of(older))
        await (await open_engine(world)).close()
        assert sum(map(len, data_files(world.disk).values())) < 210_000

    run(scenario, SimDisk())


@pytest.mark.parametrize("is_foreseen", [True, False])
def test_a_compaction_that_does_not_fit_is_left_for_later(is_foreseen):
    async def scenario(world):
        disk, (engine, c) = world.disk, await filled(world)
        await change(engine, c, remove=range(60))
        if is_foreseen:
            disk.capacity_bytes = disk.used_bytes + 45_000  # the copy would take the reserve
            with pytest.raises(DiskFullError, match=r"a copy of d\.c"):
                await compact(engine, c)
        else:
            disk.before = lambda operation, path: fail_on(operation, path, "00000002.jsonl")
        await engine.checkpoint()
        assert list(data_files(disk)) == [f"{DBPATH}/data/d/c/00000001.jsonl"]
        assert engine.checkpointer.position.index == engine.log_end
        await change(engine, c, put=[{"_id": "later"}])
        disk.capacity_bytes = disk.before = None
        await engine.checkpoint()
        assert sum(map(len, data_files(disk).values())) < 45_000

    def fail_on(operation, path, name):
        if operation == "write" and path.endswith(name):
            raise OSError(errno.ENOSPC, "No space left on device")

    run(scenario, SimDisk())


@pytest.mark.parametrize("limit", ["capacity_bytes", "room_bytes"])
def test_a_checkpoint_that_does_not_fit_takes_no_space_and_stops_no_write(limit):
    async def scenario(world):
        disk, (engine, c) = world.disk, await filled(world, eager_documents=0, cache_bytes=0)
        await change(engine, c, put=[{"_id": n, "p": "y" * 1000} for n in range(90, 110)])
        await put(engine, await engine.create_collection("d", "new", {}), {"_id": "z" * 30_000})
        before = data_files(disk)
        setattr(disk, limit, 40_000 + (disk.used_bytes if limit == "capacity_bytes" else 0))
        with pytest.raises(DiskFullError):
            await engine.checkpoint()
        assert data_files(disk) == before
        setattr(disk, limit, None)
        await change(engine, c, remove=[95, 105])
        state = state_of(engine)
        await engine.close()
        assert state_of(await open_engine(world)) == state

    run(scenario, SimDisk())


@pytest.mark.parametrize("segment_bytes", [1, 10**6])
@pytest.mark.parametrize("nth", range(1, 5))
def test_writes_resume_when_space_returns(nth, segment_bytes):
    async def scenario(world):
        disk, (engine, c) = world.disk, await filled(world, 1, segment_bytes=segment_bytes)
        await engine.journal.settle()
        state = state_of(engine)
        disk.room_bytes = [10, 400, 1000, 1250][nth - 1]
        writes = [put(engine, c, {"_id": n, "p": "x" * 300}) for n in (1, 2, 3)]
        errors = await asyncio.gather(*writes, return_exceptions=True)
        assert list(map(type, errors)) == [DiskFullError] * 3
        assert state_of(engine) == state
        await asyncio.sleep(5)
        check_lines(disk)
        with pytest.raises(DiskFullError):
            engine.unit()
        disk.room_bytes = None
        await asyncio.sleep(2)
        with pytest.raises(DiskFullError):  # as for a command that began before the failure
            engine.check_nothing_undone(0)
        await put(engine, c, {"_id": 2})
        assert [by_id(c, n) for n in (1, 2, 3)] == [None, {"_id": 2}, None]
        state = state_of(engine)
        await engine.close(save=False)
        assert state_of(await open_engine(world)) == state

    run(scenario, SimDisk())


def test_a_query_does_not_spill_into_the_reserve():
    async def scenario(world):
        spill = SpillFile(await open_engine(world))
        world.disk.capacity_bytes = 100_000
        await spill.append(bytes(95_000 - world.disk.used_bytes))
        with pytest.raises(DiskFullError):
            await spill.append(b"x")

    run(scenario, SimDisk())


def test_a_server_that_starts_on_a_full_disk_accepts_writes_later():
    async def scenario(world):
        await (await filled(world, 1))[0].close()
        world.disk.room_bytes = 0
        engine = await open_engine(world)
        with pytest.raises(MongoError, match="no space left"):
            engine.unit()
        world.disk.room_bytes = None
        await asyncio.sleep(2)
        await put(engine, engine.collection("d", "c"), {"_id": 1})

    run(scenario, SimDisk())


@pytest.mark.parametrize("is_running", [False, True])
def test_no_byte_of_a_damaged_file_is_removed(is_running):
    async def scenario(world):
        disk, (engine, c) = world.disk, await filled(world, eager_documents=0)
        path = f"{DBPATH}/{c.data.path}"
        if not is_running:
            await engine.close()
        edited = disk.read(path).replace(b'"_id":50,', b'"_id":50,"note":"%b",' % (b"n" * 3000))
        disk.open(path).truncate(0)
        disk.open(path).write(edited)
        for n in range(2):
            if engine.is_closed:
                engine = await open_engine(world, eager_documents=0)
            c = engine.collection("d", "c")
            if n or is_running:
                await put(engine, c, {"_id": f"new{n}"})
            else:  # this saves a new root, without an append
                await engine.set_options(c, {"x": 1})
            await engine.close()
            assert disk.read(path).startswith(edited)
        engine = await open_engine(world, eager_documents=0)
        with pytest.raises(StorageDamagedError):
            state_of(engine)
        content = disk.read(path)
        await engine.drop_collection(engine.collection("d", "c"))
        await engine.checkpoint()
        assert data_files(disk) == {path.replace("/data/", "/damaged/1/data/"): content}

    run(scenario, SimDisk())
