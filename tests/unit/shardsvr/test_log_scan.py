"""A scan of the oplog converts few entries beyond those that its reader needs."""

from __future__ import annotations

import pytest

from psdb_base.mongodb_versions import LATEST
from psdb_shardsvr.change_streams.events import changes_of
from psdb_shardsvr.reads.oplog import LogScan, NewestEntry
from psdb_world.hybrid_clock import int_to_timestamp
from support.simdisk import SimDisk
from support.store_kit import open_engine, put, run


@pytest.mark.parametrize("backwards", [False, True])
def test_batches_begin_small_and_are_limited_by_size(backwards, monkeypatch):
    monkeypatch.setattr("psdb_shardsvr.reads.oplog.YIELD_BYTES", 5000)

    async def main(world):
        engine = await open_engine(world)
        c = await engine.create_collection("d", "c", {})
        for n in range(60):
            await put(engine, c, {"_id": n, "pad": "x" * 3000 * (25 < n < 35)})
        scan, batches = LogScan(engine, LATEST, {}, backwards=backwards), []
        while not scan.done:
            batches.append([view.document(time)["o"] for view, time in await scan.next()])
        assert list(map(len, batches[:3])) == [1, 2, 4]
        assert max(sum(len(o.get("pad", "")) for o in batch) for batch in batches) == 6000
        inserted = [o["_id"] for batch in batches for o in batch if "pad" in o]
        assert inserted == sorted(range(60), reverse=backwards)

    run(main, SimDisk())


def test_the_effects_of_an_entry_end_at_its_time():
    async def main(world):
        engine = await open_engine(world)
        c = await engine.create_collection("d", "c", {})
        with engine.unit("update") as unit:
            for n in range(3):
                unit.put(c, {"_id": n})
            index = unit.commit()
        await engine.committed(index)
        (entry,) = await engine.log_reader.read(index - 1, 1)
        time = engine.state.last_at
        assert [change.time - time for change in changes_of(entry)] == [-2, -1, 0]
        for offset in (-2, -1, 0):
            scan = LogScan(engine, LATEST, {"ts": int_to_timestamp(time + offset)})
            assert [found - time for _, found in await scan.next()] == [offset]

    run(main, SimDisk())


@pytest.mark.parametrize("size", [1, 2000])
def test_the_last_document_is_encoded_once_whatever_its_size(size, monkeypatch):
    monkeypatch.setattr("psdb_shardsvr.reads.oplog.FITTING_BYTES", 1000)

    async def main(world):
        engine, newest = await open_engine(world), NewestEntry()
        c = await engine.create_collection("d", "c", {})

        async def last(cache):
            view, time = next(
                await LogScan(engine, LATEST, {}, backwards=True, newest=cache).next()
            )
            return view.encoded(time)

        for n in range(2):
            await put(engine, c, {"_id": n, "pad": "x" * size})
            assert await last(newest) is await last(newest) == await last(None)

    run(main, SimDisk())
