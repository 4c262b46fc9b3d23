"""`MemoryDisk` answers generated operations as the real disk does."""

from __future__ import annotations

import asyncio
import random
from contextlib import closing
from pathlib import Path

import pytest

from psdb_world.files.memory_disk import BLOCK_BYTES, BlockPool, MemoryDisk
from psdb_world.real import RealDisk

DIRECTORIES = ("", "/d", "/d/e")
SIZES = (0, 1, 100, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES + 5)


def transcript(disk, root: str, seed: int) -> list:
    draw, seen = random.Random(seed), []
    disk.make_dirs(root)
    files = [disk.open(f"{root}/a")]

    def directory() -> str:
        return root + draw.choice(DIRECTORIES)

    def name() -> str:
        return f"{directory()}/{draw.choice('ab')}"

    steps = [
        lambda: files.append(disk.open(name())),
        lambda: disk.read(name()),
        lambda: disk.exists(name()),
        lambda: disk.list(directory()),
        lambda: disk.make_dirs(directory()),
        lambda: disk.remove(name()),
        lambda: disk.remove_dir(root + draw.choice(DIRECTORIES[1:])),
        lambda: disk.rename(name(), name()),
        lambda: files[-1].write(draw.randbytes(draw.choice(SIZES))),
        lambda: files[-1].truncate(draw.choice(SIZES)),
        lambda: draw.choice(files).read_at(draw.choice(SIZES), draw.choice(SIZES)),
        lambda: draw.choice(files).size(),
        lambda: files.pop(0).close() if len(files) > 1 else None,
    ]
    for _ in range(400):
        try:
            seen.append(draw.choice(steps)())
        except OSError as error:
            seen.append(error.errno)
    for file in files:
        file.close()
    return seen


@pytest.mark.parametrize("seed", range(5))
def test_it_equals_the_real_disk(tmp_path: Path, seed: int) -> None:
    with closing(RealDisk(durable=False)) as real:
        expected = transcript(real, str(tmp_path), seed)
    pool = BlockPool()
    other = MemoryDisk(pool).open("/other")
    other.write(b"x" * 2 * BLOCK_BYTES)
    assert transcript(MemoryDisk(pool), "/data", seed) == expected
    assert other.read_at(0, other.size()) == b"x" * 2 * BLOCK_BYTES


def test_the_blocks_of_a_discarded_disk_are_reused() -> None:
    pool = BlockPool()
    for _ in range(3):
        MemoryDisk(pool).open("/a").write(bytes(4 * BLOCK_BYTES))
    assert pool._end == 4 * BLOCK_BYTES


def test_a_lock_is_exclusive_until_it_is_released() -> None:
    disk = MemoryDisk(BlockPool())
    release = disk.lock("/lock")
    with pytest.raises(BlockingIOError):
        disk.lock("/lock")
    release()
    disk.lock("/lock")


def test_submitted_work_yields_and_raises_where_it_is_awaited() -> None:
    async def work() -> None:
        disk = MemoryDisk(BlockPool())
        assert not (result := disk.submit("thread", lambda: 1)).done()
        assert await result == 1
        with pytest.raises(FileNotFoundError):
            await disk.submit("thread", lambda: disk.read("/missing"))

    asyncio.run(work())
