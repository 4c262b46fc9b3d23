"""A long history of versions is read in linear time, and discarded in slices."""

from __future__ import annotations

import asyncio

import pytest

from psdb_base.encoding.bson_codec import encode
from psdb_store.engine import Engine
from psdb_store.records import mvcc
from psdb_store.records.collection import Collection
from psdb_store.records.read_view import ReadView
from psdb_store.transactions.snapshot import Snapshot
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.store_kit import check_consistent, open_engine, put, run
from support.work import LoopWork


async def updated_under_a_view(world: World, count: int) -> tuple[Engine, Collection, ReadView]:
    engine = await open_engine(world)
    c = await engine.create_collection("d", "c", {})
    await engine.create_index(c, {"v": 2, "key": {"n": 1}, "name": "n"})
    await put(engine, c, *({"_id": n, "n": n} for n in range(count)))
    view = engine.view()
    with engine.unit() as unit:
        for n, record in enumerate(list(c.records.values())):
            unit.update(c, record, encode({"_id": n, "n": -1}))
        index = unit.commit()
    await engine.committed(index)
    return engine, c, view


def scanned(c: Collection, view: ReadView) -> list[int]:
    found: list[tuple[bytes, int]] = []
    while batch := Snapshot(c, view).index_scan(
        c.indexes["n"], b"", b"", after=found[-1] if found else None, limit=4
    ):
        found += batch
    return [rid for _, rid in found]


@pytest.mark.long
def test_an_index_scan_reads_the_old_entries_in_batches() -> None:
    def calls(count: int) -> int:
        async def main(world: World) -> int:
            _, c, view = await updated_under_a_view(world, count)
            with LoopWork() as work:
                assert scanned(c, view) == list(range(1, count + 1))
            return work.total

        return run(main, SimDisk())

    assert calls(400) < 5 * calls(100)


def test_versions_are_discarded_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mvcc, "COLLECT_VERSIONS", 20)

    async def main(world: World) -> None:
        engine, c, view = await updated_under_a_view(world, 200)
        scanned(c, view)
        view.close()
        assert len(engine.versions.superseded) == 180
        with engine.view() as later:
            assert scanned(c, later) == list(range(1, 201))
        left = []
        for _ in range(100):
            await asyncio.sleep(0)
            left.append(len(engine.versions.superseded))
        assert len(set(left)) >= 5
        assert all(record.prev is None for record in c.records.values())
        check_consistent(engine)

    run(main, SimDisk())
