"""The engine on a real file system: permissions, locking, restart and abrupt exit."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import stat
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

import pytest

from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_store.engine import Engine, StoreOptions
from psdb_world.ports import World
from psdb_world.real import RealDisk, real_world
from psdb_world.worker import FAST_SECONDS, FAST_STREAK_MIN, Worker
from support.store_kit import by_id, check_consistent, put

OPTIONS = StoreOptions(background=False)


def real_run(body: Any) -> None:
    world = real_world()
    try:
        asyncio.run(body(world))
    finally:
        assert isinstance(world.disk, RealDisk)
        world.disk.close()


def test_files_are_private_and_lines_are_json(tmp_path: Path) -> None:
    dbpath = tmp_path / "deep" / "db"

    async def body(world: World) -> None:
        engine = await Engine.open(world, str(dbpath), options=OPTIONS)
        c = await engine.create_collection("shop", "Orders", {})
        await engine.create_index(c, {"key": {"n": 1}, "name": "n_1"})
        await put(engine, c, *({"_id": n, "n": n % 3} for n in range(10)))
        with pytest.raises(MongoError) as taken:
            await Engine.open(world, str(dbpath), options=OPTIONS)
        assert taken.value.code == 98
        await engine.close()

    real_run(body)
    files = sorted(path for path in dbpath.rglob("*") if path.is_file())
    assert [str(path.relative_to(dbpath)) for path in files] == [
        "data/shop/%4frders/00000001.jsonl", "journal/0000000000000001.jsonl",
        "manifest.json", "member.json", "psdb.lock",
    ]  # fmt: skip
    for path in [dbpath, *dbpath.rglob("*")]:
        assert stat.S_IMODE(path.stat().st_mode) == (0o700 if path.is_dir() else 0o600)
    for path in files:
        if path.suffix != ".lock":
            for line in path.read_text().splitlines():
                json.loads(line)

    async def again(world: World) -> None:
        engine = await Engine.open(world, str(dbpath), options=OPTIONS)
        c = engine.collection("shop", "Orders")
        assert c is not None
        assert by_id(c, 7) == {"_id": 7, "n": 1}
        check_consistent(engine)
        await engine.close()

    real_run(again)


def test_padding_exists_only_while_the_journal_is_busy(tmp_path: Path) -> None:
    options = StoreOptions(background=False, idle_seconds=60, segment_bytes=20_000)

    def ends(name):
        return [path.read_bytes()[-1:] for path in sorted(tmp_path.glob(f"{name}/journal/*"))]

    async def body(world: World) -> None:
        engine = await Engine.open(world, str(tmp_path / "db"), options=options)
        c = await engine.create_collection("db", "c", {})
        for n in range(90):
            await put(engine, c, {"_id": n})
            if n == 25:
                assert ends("db") == [b" "]
                await engine.journal.settle()
                assert ends("db") == [b"\n"]
        assert ends("db") == [b"\n", b" "]
        await engine.journal.verify_chain()
        shutil.copytree(tmp_path / "db", tmp_path / "killed")
        await engine.close()
        for name in ("db", "killed"):
            engine = await Engine.open(world, str(tmp_path / name), options=options)
            assert (engine.collection("db", "c").count, ends(name)) == (90, [b"\n"] * 2)
            await engine.close()

    real_run(body)


CHILD = """
import asyncio, os, sys
from psdb_base.encoding.bson_codec import encode
from psdb_world.real import real_world
from psdb_store.engine import Engine, StoreOptions

async def main():
    engine = await Engine.open(
        real_world(), sys.argv[1], options=StoreOptions(checkpoint_log_bytes=3000)
    )
    c = engine.collection("d", "c") or await engine.create_collection("d", "c", {})
    number = c.count
    while True:
        with engine.unit() as unit:
            unit.insert(c, encode({"_id": number}))
            index = unit.commit()
        await engine.committed(index)
        os.write(1, b"%d\\n" % number)
        number += 1
        if number % 50 == 0:
            os._exit(9)

asyncio.run(main())
"""


@pytest.mark.long
def test_an_abrupt_exit_loses_nothing(tmp_path: Path) -> None:
    dbpath = tmp_path / "db"
    acknowledged = -1
    for _ in range(3):
        done = subprocess.run(
            [sys.executable, "-c", CHILD, str(dbpath)],
            stdout=subprocess.PIPE, timeout=60, cwd=Path(__file__).parents[3],
            env={**os.environ, "PYTHONPATH": "."},
        )  # fmt: skip
        assert done.returncode == 9
        acknowledged = int(done.stdout.split()[-1])
    assert acknowledged == 149

    async def body(world: World) -> None:
        engine = await Engine.open(world, str(dbpath), options=OPTIONS)
        c = engine.collection("d", "c")
        assert c is not None
        assert [record.document()["_id"] for record in c.scan(None, 1000)] == list(range(150))
        await engine.close()

    real_run(body)


@pytest.fixture
def patient(monkeypatch):
    """Let the event loop wait for a flush however busy the machine is."""
    monkeypatch.setattr("psdb_world.worker.WAIT_SECONDS_MAX", 60)


def test_a_fast_disk_that_stalls_does_not_block_the_event_loop(tmp_path, monkeypatch):
    async def body(world):
        engine = await Engine.open(world, str(tmp_path / "db"), options=OPTIONS)
        c = await engine.create_collection("shop", "orders", {})
        await engine.journal.settle()
        world.disk.is_fast, resumed = lambda _: not resumed.is_set(), threading.Event()
        monkeypatch.setattr("psdb_world.real.system.sync_data", lambda _: resumed.wait(20))
        with engine.unit() as unit:
            unit.insert(c, encode({"_id": 1}))
            index = unit.commit()
        engine.journal.flush_inline()
        assert engine.journal.durable.index < index
        resumed.set()
        await engine.committed(index)
        await engine.close()

    real_run(body)


@pytest.mark.usefixtures("patient")
def test_a_single_writer_syncs_without_a_loop_iteration(tmp_path: Path) -> None:
    """This applies once the disk has proved fast. Other writes are batched per loop iteration."""

    async def body(world: World) -> None:
        engine = await Engine.open(world, str(tmp_path / "db"), options=OPTIONS)
        c = await engine.create_collection("shop", "orders", {})
        disk, synced = world.disk, []
        disk.is_fast = lambda thread: thread == "journal"
        here = disk.run_inline
        disk.run_inline = lambda thread, work: (synced.append(thread), here(thread, work))[1]
        for n in range(3):
            await engine.journal.settle()
            with engine.unit() as unit:
                unit.insert(c, encode({"_id": n}))
                index = unit.commit()
            waiting = engine.committed(index, lone=True)
            with pytest.raises(StopIteration):
                waiting.send(None)  # done at the first step: nothing was waited for
            assert engine.journal.durable.index == engine.commit_index == index
        assert synced == ["journal"] * 3
        await asyncio.gather(put(engine, c, {"_id": 3}), put(engine, c, {"_id": 4}))
        assert len(synced) == 4
        await engine.close()
        reopened = await Engine.open(world, str(tmp_path / "db"), options=OPTIONS)
        again = reopened.collection("shop", "orders")
        assert again is not None
        assert again.count == 5
        await reopened.close()

    real_run(body)


@pytest.mark.parametrize(("late", "quick"), [([2], True), ([2, 2, 2], False), ([9], False)])
def test_a_long_fast_streak_tolerates_few_slow_operations(late: list[int], quick: bool) -> None:
    worker = Worker("t")
    worker.stop(5)
    for times in [0] * 100 + late:
        worker.record_duration(times * FAST_SECONDS)
    assert (worker.fast_streak >= FAST_STREAK_MIN) == quick


@pytest.mark.usefixtures("patient")
def test_a_disk_counts_as_fast_after_a_streak_of_fast_operations(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        disk = world.disk
        assert not disk.is_fast("t")
        for _ in range(FAST_STREAK_MIN):
            assert not disk.is_fast("t")
            await disk.submit("t", lambda: None)
        assert disk.is_fast("t")
        assert disk.run_inline("t", lambda: 7) == 7
        slow = disk.submit("t", lambda: time.sleep(2 * FAST_SECONDS))
        assert not disk.is_fast("t")  # it has work
        await slow
        assert not disk.is_fast("t")  # it was slow

    real_run(body)
