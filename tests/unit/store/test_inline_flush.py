"""A single writer's entry is flushed and committed without a yield."""

from __future__ import annotations

import asyncio
import errno

import pytest

from psdb_base.documents.order import key
from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import Code, MongoError
from support.simdisk import SimDisk
from support.store_kit import DBPATH, check_lines, open_engine, put, run, state_of


class QuickDisk(SimDisk):
    def is_fast(self, thread):
        return not self._jobs.get(thread)


def write(engine, c, document, writer=1):
    """Write a document as the fast path does, and return whether it was committed at once."""
    engine.journal.hold(writer)
    try:
        with engine.unit() as unit:
            unit.put(c, document)
            index = unit.commit()
    finally:
        engine.journal.release()
    return engine.commit_index == index


async def ready(world, **options):
    engine = await open_engine(world, pad_after_writes=0, **options)
    c = await engine.create_collection("db", "c", {})
    for n in range(3):
        write(engine, c, {"_id": 0, "n": n})
        await engine.committed(engine.log_end)
    return engine, c


def test_the_padding_outlasts_a_short_pause_but_not_a_long_one():
    async def scenario(world):
        engine, c = await ready(world)
        path = f"{DBPATH}/journal/{engine.journal.segments[-1].name}"
        write(engine, c, {"_id": 1})
        await asyncio.sleep(1)
        assert world.disk.read(path).endswith(b" ")
        await asyncio.sleep(2)
        assert world.disk.read(path).endswith(b"}\n")

    run(scenario, QuickDisk(1))


def test_the_first_write_during_a_copy_removes_the_padding():
    async def scenario(world):
        engine, c = await ready(world)
        path = f"{DBPATH}/journal/{engine.journal.segments[-1].name}"
        assert world.disk.read(path).endswith(b" ")
        engine.journal.is_being_copied = True
        assert write(engine, c, {"_id": 1})
        assert world.disk.read(path).endswith(b"}\n")

    run(scenario, QuickDisk(1))


@pytest.mark.parametrize("seed", range(8))
def test_a_read_that_overtakes_the_write_over_the_padding_reports_no_damage(seed):
    async def scenario(world):
        engine, c = await ready(world, recent_bytes=0, block_bytes=1000)
        engine.journal.is_sole_copy = False
        for n in range(1, 12):
            with engine.unit() as unit:
                unit.insert(c, encode({"_id": n, "text": "x" * 3000}))
                index = unit.commit()
            early = await engine.journal.read(index - 1, 1, index)
            await engine.committed(index)
            assert early in ([], await engine.journal.read(index - 1, 1, index))

    run(scenario, QuickDisk(seed))


@pytest.mark.long
def test_the_log_continues_across_padding_markers_and_segments():
    async def scenario(world):
        engine, c = await ready(world, segment_bytes=150_000, recent_bytes=2000)
        first = engine.log_end
        at_once = [write(engine, c, {"_id": n, "text": "x" * 300}) for n in range(1, 700)]
        assert all(at_once)
        assert engine.commit_index == engine.log_end
        assert [one.size // 1000 for one in engine.journal.segments[:2]] == [150, 150]
        for after in range(first, engine.log_end, 97):
            (entry,) = await engine.log_reader.read(after, 1)
            assert entry.effects[0].document["_id"] == after + 1 - first
        await engine.journal.verify_chain()
        wanted = state_of(engine)
        await engine.close(save=False)
        assert state_of(await open_engine(world)) == wanted

    disk = QuickDisk(1)
    run(scenario, disk)
    check_lines(disk)


def test_views_keep_their_snapshot_and_waiters_resume():
    async def scenario(world):
        engine, c = await ready(world)
        view = engine.view()
        waiting = asyncio.ensure_future(engine.committed(engine.log_end + 1))
        await asyncio.sleep(0)
        assert write(engine, c, {"_id": 0, "n": "new"})
        await waiting
        assert view.by_id(c, key(0)).raw == encode({"_id": 0, "n": 2})
        view.close()
        assert c.by_id(key(0)).prev is None

    run(scenario, QuickDisk(1))


def test_an_inline_flush_includes_the_earlier_entries():
    async def scenario(world):
        engine, c = await ready(world)
        earlier = asyncio.ensure_future(put(engine, c, {"_id": 1}))
        await asyncio.sleep(0)
        assert write(engine, c, {"_id": 2})
        assert engine.journal.durable == engine.journal.end
        await earlier

    run(scenario, QuickDisk(1))


def test_concurrent_writers_use_group_commit():
    async def scenario(world):
        engine, c = await ready(world)
        for turn in range(9):
            at_once = [write(engine, c, {"_id": n, "turn": turn}, n) for n in (2, 3, 4)]
            assert turn < 3 or not any(at_once)
            await engine.committed(engine.log_end)
        at_once = []
        for n in range(10, 26):
            at_once.append(write(engine, c, {"_id": n}, n))
            await engine.committed(engine.log_end)
        assert at_once == [False, *[True] * 7] * 2

    run(scenario, QuickDisk(1))


@pytest.mark.parametrize("failing", ["write", "fdatasync"])
def test_a_failed_inline_write_is_not_acknowledged(failing):
    def fail(operation, path):
        if operation == failing:
            raise OSError(errno.EIO, "Input/output error", path)

    async def scenario(world):
        engine, c = await ready(world)
        world.disk.before = fail
        assert not write(engine, c, {"_id": 0, "n": "lost"})
        with pytest.raises(MongoError) as caught:
            await engine.committed(engine.log_end)
        assert caught.value.code == engine.writer.refusal.code == Code.LOG_WRITE_FAILED
        assert engine.commit_index == engine.log_end - 1

    run(scenario, QuickDisk(1))
