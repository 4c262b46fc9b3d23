"""Startup removes what the server has claimed, and sets aside what a user has added."""

from __future__ import annotations

import errno

import pytest

from support.simdisk import SimDisk
from support.store_kit import DBPATH, open_engine, put, run

ORDERS, ITEMS = "data/shop/orders/00000001.jsonl", "data/shop/items/00000002.jsonl"
MINE = b'{"_id":99999,"name":"mine"}\n'


def files(disk, directory=""):
    prefix = f"{DBPATH}/{directory}"
    found = disk.files().items()
    return {path.removeprefix(prefix): data for path, data in found if path.startswith(prefix)}


@pytest.fixture
def stopped():
    """A directory whose collection `orders` has been dropped, and its earlier files."""
    disk = SimDisk()

    async def build(world):
        engine = await open_engine(world)
        for name in ("orders", "items"):
            await put(engine, await engine.create_collection("shop", name, {}), {"_id": 1})
            await engine.checkpoint()
        earlier = files(disk)
        await engine.drop_collection(engine.collection("shop", "orders"))
        await engine.close()
        return earlier

    return disk, run(build, disk)


async def restart(world):
    engine = await open_engine(world)
    assert engine.collection("shop", "items").count == 1
    await engine.close()


@pytest.mark.parametrize(
    "path", [ORDERS, ORDERS.replace("shop", "shop.bak"), "data/shop/items/00000077.jsonl"]
)
def test_an_added_file_is_set_aside_once(stopped, path):
    disk, earlier = stopped
    disk.make_dirs(f"{DBPATH}/{path}".rpartition("/")[0])
    disk.put(f"{DBPATH}/{path}", earlier[ORDERS])
    for _ in range(2):
        run(restart, disk)
        assert files(disk, "unlisted/") == {f"1/{path}": earlier[ORDERS]}
        assert path not in files(disk)


@pytest.mark.parametrize("has_checksums", [False, True])
def test_appended_lines_are_set_aside(stopped, has_checksums):
    disk, earlier = stopped
    lines = earlier[ORDERS] if has_checksums else MINE
    disk.put(f"{DBPATH}/{ITEMS}", earlier[ITEMS] + lines)
    run(restart, disk)
    assert files(disk, "unlisted/") == {f"1/{ITEMS}": lines}
    assert files(disk)[ITEMS] == earlier[ITEMS]


def test_a_full_disk_only_postpones_it(stopped, monkeypatch):
    disk, earlier = stopped
    added, make_dirs = "data/shop/items/00000003.jsonl", SimDisk.make_dirs
    disk.put(f"{DBPATH}/{ITEMS}", earlier[ITEMS] + MINE)
    disk.put(f"{DBPATH}/{added}", earlier[ORDERS])

    def without_room(self, path):
        if "unlisted" in path:
            raise OSError(errno.ENOSPC, "No space left on device")
        make_dirs(self, path)

    async def scenario(world):
        with monkeypatch.context() as patch:
            patch.setattr(SimDisk, "make_dirs", without_room)
            engine = await open_engine(world)
        assert files(disk)[ITEMS].endswith(MINE)
        await put(engine, engine.collection("shop", "items"), {"_id": 2})
        await engine.close()
        assert (await open_engine(world)).collection("shop", "items").count == 2

    run(scenario, disk)
    assert files(disk, "unlisted/") == {f"1/{ITEMS}": MINE, f"2/{added}": earlier[ORDERS]}


def test_an_old_segment_is_set_aside_and_other_files_among_derived_ones_stay(stopped):
    async def trim(world):
        engine = await open_engine(world, segment_bytes=1, oplog_bytes=0)
        for name in "abc":
            await engine.create_collection("other", name, {})
        await engine.close()

    disk, earlier = stopped
    run(trim, disk)
    old = {path: data for path, data in earlier.items() if path.startswith("journal/")}
    mine = {f"derived/{name}/mine.json": MINE for name in ("blocks", "collections", "incoming")}
    disk.load({f"{DBPATH}/{path}": data for path, data in (old | mine).items()})
    run(restart, disk)
    assert files(disk, "unlisted/1/") == old
    assert mine.items() <= files(disk).items()


def test_a_new_file_does_not_replace_one_that_was_added_since_startup(stopped):
    disk, _ = stopped
    mine = {f"data/shop/orders/{number:08d}.jsonl": MINE for number in range(1, 9)}

    async def scenario(world):
        engine = await open_engine(world)
        disk.make_dirs(f"{DBPATH}/data/shop/orders")
        for path, data in mine.items():
            disk.put(f"{DBPATH}/{path}", data)
        await put(engine, await engine.create_collection("shop", "orders", {}), {"_id": 1})
        await engine.close()

    run(scenario, disk)
    run(restart, disk)
    assert files(disk, "unlisted/1/") == mine
