"""A part of a data directory may be a symbolic link, or be on another file system."""

import asyncio
import errno
import itertools
import random
from contextlib import suppress

import pytest

from psdb_store.engine import Engine
from psdb_store.files import departure, relocation
from psdb_store.options import StoreOptions
from psdb_store.repair.rebuild import rebuild
from psdb_store.repair.salvage import Salvage
from psdb_world.real import real_world
from support.simdisk import SimDisk
from support.store_kit import put


async def opened(path):
    return await Engine.open(real_world(), str(path), options=StoreOptions(background=False))


async def fill(path):
    engine = await opened(path)
    await put(engine, await engine.create_collection("d", "c", {}), {"_id": 1})
    await engine.close()


async def repair(path):
    rebuild(real_world(), Salvage(real_world(), str(path)))


async def leave(path):
    engine, kept = await departure.set_aside(await opened(path))
    await engine.close()
    assert await count(kept) == 1
    await fill(path)


async def drop(path):
    engine = await opened(path)
    await engine.drop_collection(engine.collection("d", "c"))
    await engine.close()
    await fill(path)


async def count(path):
    engine = await opened(path)
    try:
        return engine.collection("d", "c").count
    finally:
        await engine.close()


@pytest.mark.parametrize("action", [repair, leave, drop])
@pytest.mark.parametrize(
    ("part", "target"),
    [
        *((part, "../moved") for part in ("data", "data/d", "data/d/c", "journal")),
        ("data/d", "data/a"),
    ],
)
def test_links_and_the_files_of_another_server_stay(tmp_path, action, part, target):
    ours, theirs = tmp_path / "ours", tmp_path / "theirs"

    async def scenario():
        await fill(ours)
        await fill(theirs)
        (ours / "data/other").symlink_to(theirs / "data/d")
        (ours / part).symlink_to((ours / part).rename(ours / target))
        await action(ours)
        return await count(ours), await count(theirs)

    assert asyncio.run(scenario()) == (1, 1)
    assert (ours / part).is_symlink()


def test_a_move_between_file_systems_survives_a_power_failure(monkeypatch):
    rename = SimDisk.rename

    def within_device(disk, source, target):
        if source.startswith("/db/data/") != target.startswith("/db/data/"):
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        rename(disk, source, target)

    monkeypatch.setattr(SimDisk, "rename", within_device)
    before = {"/db/data/a": b"old", "/db/new/a": b"new"}
    after = {"/db/data/a": b"new", "/db/kept/a": b"old"}
    for step in itertools.count():
        disk, is_done = SimDisk(), False
        disk.load(before)
        disk.fail_at(step)
        with suppress(OSError):
            relocation.move_files(disk, "/db", [("data/a", "kept/a")], [("new/a", "data/a")])
            is_done = True
        for seed in range(8):
            relocation.finish(crashed := disk.crash(random.Random(seed)), "/db")
            files = crashed.files()
            files.pop("/db/moves.json.tmp", None)
            assert files == after or (files == before and not is_done)
        if is_done:
            return
