"""The bounds on superseded versions and on unsaved changes."""

from __future__ import annotations

import asyncio
import gc
import sys
import weakref

import pytest

from psdb_base.documents.order import key
from psdb_base.errors import MongoError
from psdb_store.transactions.snapshot import Snapshot
from support.simdisk import SimDisk
from support.store_kit import open_engine, put, run


async def rewrite(engine, c, values, size=1000, documents=1):
    for value in values:
        with engine.unit() as unit:
            unit.put(c, {"_id": value % documents, "v": value, "pad": str(value % 10) * size})
            unit.commit()
        await engine.committed(engine.log_end)
        await asyncio.sleep(0)


@pytest.mark.parametrize("history_ms", [0, 10**9])
def test_the_oldest_snapshots_expire_at_the_limit(history_ms):
    async def main(world):
        engine = await open_engine(world, history_ms=history_ms)
        engine.versions.pinned_bytes, engine.versions.held_ms = 20_000, 60_000
        c, emptied = [await engine.create_collection("d", name, {}) for name in "ab"]
        await put(engine, emptied, {"_id": 1})
        await rewrite(engine, c, range(20), documents=20)
        old, transaction = Snapshot(emptied, engine.view()), engine.transactions.begin()
        with engine.unit() as unit:
            unit.remove(emptied, 1)
            unit.commit()
        await rewrite(engine, c, range(20, 30), documents=20)
        assert (old.count, transaction.is_open) == (1, True)
        recent = engine.view()
        await rewrite(engine, c, range(30, 40), documents=20)

        assert engine.versions.kept_bytes <= 20_000
        assert recent.by_id(c, key(19)).document()["v"] == 19
        assert (transaction.is_open, engine.stats()["viewsExpired"]) == (False, 2)
        for read in (
            lambda: old.count,
            lambda: old.get(1),
            lambda: old.by_id(key(1)),
            lambda: old.scan(None, 10),
            lambda: old.index_scan(emptied.id_index, b"", b"\xff", after=None, limit=10),
            lambda: list(old.index_records(emptied.id_index, [(b"", b"\xff")], reverse=False)),
            lambda: engine.versions.open_view(old.view.at),
        ):
            with pytest.raises(MongoError) as raised:
                read()
            assert raised.value.code == 239

    run(main, SimDisk())


def test_an_old_version_does_not_keep_its_dropped_collection():
    async def main(world):
        engine = await open_engine(world, history_bytes=0)
        c = await engine.create_collection("d", "c", {})
        with engine.view():
            await rewrite(engine, c, range(3))
            await engine.drop_collection(c)
            reference, c = weakref.ref(c), None
            await asyncio.sleep(1)
            gc.collect()
            assert reference() is None
        assert engine.versions.kept_bytes == 0

    run(main, SimDisk())


def test_the_eviction_queue_does_not_keep_large_superseded_documents():
    async def main(world):
        engine = await open_engine(world)
        c = await engine.create_collection("d", "c", {})
        await rewrite(engine, c, [0], size=300_000)
        await engine.checkpoint()
        old = c.by_id(key(0))
        await rewrite(engine, c, [1])
        unreferenced = object()
        assert sys.getrefcount(old) == sys.getrefcount(unreferenced)

    run(main, SimDisk())


def test_a_writer_waits_until_a_slow_checkpoint_ends():
    async def main(world):
        engine = await open_engine(world, background=True, checkpoint_log_bytes=5000, cache_bytes=0)
        c, disk_answers = await engine.create_collection("d", "c", {}), asyncio.Event()
        checkpoint = engine.checkpoint

        async def slow():
            await disk_answers.wait()
            await checkpoint()

        engine.checkpoint = slow
        await rewrite(engine, c, range(20))
        writer = asyncio.create_task(engine.throttle())
        await asyncio.sleep(30)
        assert not writer.done()
        disk_answers.set()
        await asyncio.wait_for(writer, 1)

    run(main, SimDisk())
