"""Pages that are lost, or a collection that is paged, in the middle of other work."""

import random

import pytest

from psdb_base.documents.order import key
from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import Code, MongoError
from psdb_store.indexes import builds
from psdb_store.indexes.btree import BTree
from psdb_store.pages.page_files import PageFile
from psdb_store.records.record import Record
from psdb_store.records.rows import deletes, inserts
from support.simdisk import SimDisk
from support.store_kit import check_consistent, open_engine, put, run
from support.thresholds import draw_page_thresholds, shrunk

COUNT = 60
WRITES = {
    "insert": lambda unit, c: unit.put(c, {"_id": -1, "a": [0, 59]}),
    "update": lambda unit, c: unit.put(c, {"_id": 1, "a": [30, 58]}),
    "delete": lambda unit, c: unit.remove(c, 30),
    "batch insert": lambda unit, c: insert_all(unit, c, range(100, 140)),
    "batch delete": lambda unit, c: unit.write(deletes(c, c.get_all([1, *range(20, 60)]))),
}


@pytest.fixture(autouse=True)
def _tiny_pages():
    with shrunk(draw_page_thresholds(random.Random(5))):
        yield


def insert_all(unit, c, ids):
    docs = [{"_id": n, "a": 5 if n % 20 == 0 else 50} for n in ids]
    unit.write(inserts(c, list(map(encode, docs)), docs))


async def indexed(world, **options):
    engine = await open_engine(world, cache_bytes=0, **options)
    c = await engine.create_collection("db", "c", {})
    await engine.create_index(c, {"key": {"a": 1}, "name": "a"})
    await put(engine, c, *({"_id": n, "a": n} for n in range(COUNT)))
    return engine, c


def lose_pages(disk):
    for path in disk.files():
        if path.endswith(".pages"):
            disk.open(path).truncate(0)


@pytest.mark.long
@pytest.mark.parametrize("undo", [False, True])
@pytest.mark.parametrize("write", WRITES)
def test_pages_can_be_lost_before_any_read_of_a_write(write, undo, monkeypatch):
    read, reads_left = PageFile.read, [0]

    def losing(file, location):
        reads_left[0] -= 1
        if reads_left[0] == 0:
            lose_pages(disk)
        return read(file, location)

    async def scenario(world):
        engine, c = await indexed(world, eager_documents=0)
        await engine.checkpoint()
        reads_left[0] = nth
        with engine.unit() as unit:
            WRITES[write](unit, c)
            unit.abort() if undo else unit.commit()
        reads_left[0] = 0
        await engine.committed(engine.log_end)
        check_consistent(engine)

    monkeypatch.setattr(PageFile, "read", losing)
    for nth in (1, 2, 3, 5):  # noqa: B007
        disk = SimDisk()
        run(scenario, disk)


def test_pages_can_be_lost_while_a_large_change_is_merged(monkeypatch):
    monkeypatch.setattr("psdb_store.indexes.index.MERGE_ENTRIES", 0)

    async def scenario(world):
        engine, c = await indexed(world, eager_documents=0)
        await engine.checkpoint()
        index = c.indexes["a"]
        old, new = (BTree([key(value) + (1).to_bytes(8)]) for value in (0, 40))
        c.replace(Record(1, encode({"_id": 0, "a": 40}), 0), c.records[1])
        index.change(old, new)
        lose_pages(world.disk)
        assert index.is_merging
        assert (index.count(key(0), key(1)), index.count(key(40), key(41))) == (0, 2)
        check_consistent(engine)

    run(scenario, SimDisk())


def test_a_collection_can_be_paged_while_an_index_is_refilled():
    async def scenario(world):
        engine, c = await indexed(world, eager_documents=0)
        steps = builds.refill(c, [c.indexes["a"]], 7)
        while next(steps) <= builds._SCAN_SHARE:
            pass
        await engine.checkpoint()
        assert c.pages is not None
        list(steps)
        await put(engine, c, {"_id": -1, "a": 3})
        await engine.checkpoint()
        check_consistent(engine)

    run(scenario, SimDisk())


def test_a_build_is_aborted_if_its_files_are_discarded_within_a_batch(monkeypatch):
    collect = builds._collect

    async def scenario(world):
        async def after_a_drop(*arguments):
            await engine.drop_collection(c)
            await engine.checkpoint()
            return await collect(*arguments)

        engine, c = await indexed(world, eager_documents=0)
        await engine.checkpoint()
        monkeypatch.setattr(builds, "_collect", after_a_drop)
        with pytest.raises(MongoError) as refused:
            await engine.create_index(c, {"key": {"a": -1}, "name": "descending"})
        assert refused.value.code == Code.INDEX_BUILD_ABORTED

    run(scenario, SimDisk())
