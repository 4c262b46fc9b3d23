"""Installing a Raft snapshot, including power failures between its steps."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import msgspec
import pytest

from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_store.engine import Engine
from psdb_store.files import snapshot
from psdb_store.indexes import key_version
from psdb_store.log.lines import PREFIX_BYTES, seal
from psdb_store.maintenance import compact
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.slices import sample
from support.store_kit import DBPATH, check_consistent, open_engine, put, run, state_of
from support.store_workload import INDEXES, Workload
from support.typed_documents import typed_fields


async def _leader(world: World, seed: int) -> Engine:
    engine = await open_engine(world)
    work = Workload(engine, random.Random(seed), world.disk)  # type: ignore[arg-type]
    c = await engine.create_collection("d", "c", {})
    for spec in INDEXES[:2]:
        await engine.create_index(c, spec)
    for _ in range(40):
        await work.step()
    await engine.checkpoint()
    return engine


async def _received(leader: Engine, engine: Engine, piece: int = 700) -> snapshot.IncomingSnapshot:
    pinned = await snapshot.pin(leader)
    incoming = snapshot.IncomingSnapshot(engine, pinned.line)
    for number, file in enumerate(pinned.files):
        for offset in range(0, file["bytes"], piece):
            await incoming.write(number, offset, await pinned.read(file, offset, piece))
    pinned.release()
    await incoming.finish()
    return incoming


async def _other(world: World, seed: int) -> tuple[World, Engine]:
    """Open a store with a history of its own."""
    other = msgspec.structs.replace(world, disk=SimDisk(seed))
    engine = await _leader(other, seed)
    await engine.close()
    return other, await open_engine(other, alone=False)


@pytest.mark.parametrize("seed", sample(range(4), 2))
def test_the_store_equals_the_snapshot_and_continues_after_it(seed: int) -> None:
    async def main(world: World) -> None:
        leader = await _leader(world, seed)
        other, engine = await _other(world, 100 + seed)
        at = leader.commit_index
        installed = await (await _received(leader, engine)).install()
        assert state_of(installed) == state_of(leader)
        assert installed.journal.end == leader.journal.end
        check_consistent(installed)
        c = leader.collection("d", "c")
        if c is None:
            c = await leader.create_collection("d", "c", {})
        with leader.unit() as unit:
            unit.insert(c, b"\x0e\x00\x00\x00\x10_id\x00\x07\x00\x00\x00\x00")
            unit.commit()
        await leader.committed(leader.log_end)
        installed.raft_log.receive(await leader.journal.read(at, 100, leader.log_end))
        await installed.journal.settle()
        installed.raft_log.advance_commit(leader.log_end)
        assert state_of(installed) == state_of(leader)
        await installed.close()
        again = await open_engine(other, alone=False)
        assert state_of(again) == state_of(leader)

    run(main, SimDisk(seed))


@pytest.mark.long
def test_seed_1042_a_snapshot_abandoned_during_installation_keeps_its_files() -> None:
    """The member was stopped midway, and removed files that its manifest already named."""

    async def main(world: World) -> None:
        leader = await _leader(world, 1)
        other, engine = await _other(world, 2)
        incoming = await _received(leader, engine)
        late = snapshot.IncomingSnapshot(engine, (await snapshot.pin(leader)).line)
        await late.write(0, 0, b"of another snapshot")
        await engine.close(save=False)
        snapshot.switch_manifest(incoming._engine, incoming.manifest)
        for one in (incoming, late):
            await one.abandon()
        again = await open_engine(other, alone=False)
        assert state_of(again) == state_of(leader)
        with pytest.raises(MongoError, match="another snapshot was installed meanwhile"):
            await late.write(0, 19, b"goes on")

    run(main, SimDisk(3))


@pytest.mark.long
@pytest.mark.parametrize("turns", [0, 1, 2, 4, 8, 16, 32])
def test_seed_2229_a_running_checkpoint_leaves_the_snapshot_intact(turns: int) -> None:
    """The checkpoint continued in the replaced store, and even wrote that store's manifest."""

    async def main(world: World) -> None:
        leader = await _leader(world, 1)
        other, engine = await _other(world, 2)
        incoming = await _received(leader, engine)
        for c in engine.catalog.all():
            c.rewrite = True
        checkpoint = asyncio.create_task(engine.checkpoint())
        for _ in range(turns):
            await asyncio.sleep(0)
        installed = await incoming.install()
        (result,) = await asyncio.gather(checkpoint, return_exceptions=True)
        assert result is None or (type(result) is MongoError and result.code == 11602)
        assert installed.writer.failure is engine.writer.failure is None
        await installed.close(save=False)
        assert state_of(await open_engine(other, alone=False)) == state_of(leader)

    run(main, SimDisk(3))


@pytest.mark.parametrize("step", ["received", "segment", "manifest", "removing"])
def test_a_power_cut_leaves_the_old_state_or_the_new_one(step: str) -> None:
    async def main(world: World) -> None:
        leader = await _leader(world, 1)
        other, engine = await _other(world, 2)
        old = state_of(engine)
        incoming = await _received(leader, engine)
        await engine.close(save=False)
        disk: Any = other.disk
        if step == "segment":
            _cut_before_the_manifest(incoming)
        elif step != "received":
            snapshot.switch_manifest(incoming._engine, incoming.manifest)
        if step == "removing":
            name = next(name for name in disk.list(f"{DBPATH}/journal") if name[-1] == "l")
            disk.remove(f"{DBPATH}/journal/{name}")
            disk.fsync_dir(f"{DBPATH}/journal")
        again = await open_engine(other, alone=False)
        assert state_of(again) == (state_of(leader) if step in ("manifest", "removing") else old)
        check_consistent(again)
        names = disk.list(f"{DBPATH}/journal")
        assert not any(name.endswith(".new") for name in names)
        assert not disk.exists(f"{DBPATH}/unlisted")

    run(main, SimDisk(3))


def _cut_before_the_manifest(incoming: snapshot.IncomingSnapshot) -> None:
    """Do the first step of the switch only."""
    disk: Any = incoming._disk
    rename = disk.rename

    def fail(source: str, target: str) -> None:
        raise OSError(f"the power went before {source} became {target}")

    disk.rename = fail
    try:
        with pytest.raises(OSError, match="power"):
            snapshot.switch_manifest(incoming._engine, incoming.manifest)
    finally:
        disk.rename = rename


@pytest.mark.long
def test_a_damaged_snapshot_is_refused() -> None:
    async def main(world: World) -> None:
        leader = await _leader(world, 5)
        _, engine = await _other(world, 6)
        pinned = await snapshot.pin(leader)
        with pytest.raises(MongoError):
            snapshot.IncomingSnapshot(engine, pinned.line[:-3] + b"0}}")
        newer = pinned.line[PREFIX_BYTES:].replace(b'"format":3', b'"format":4', 1)
        with pytest.raises(MongoError) as refused:
            snapshot.IncomingSnapshot(engine, seal(newer)[:-1])
        assert refused.value.code == 12
        incoming = snapshot.IncomingSnapshot(engine, pinned.line)
        for number, file in enumerate(pinned.files):
            data = await pinned.read(file, 0, file["bytes"])
            await incoming.write(number, 0, data[:-2] + b"\n\n")
        with pytest.raises(MongoError):
            await incoming.finish()
        await incoming.abandon()

    run(main, SimDisk(7))


def test_evicted_results_are_part_of_the_snapshot() -> None:
    async def main(world: World) -> None:
        leader, lsid, result = await open_engine(world), SessionId(b"s" * 16), {"v": "x" * 2000}
        with leader.unit() as unit:
            unit.statement(0, result)
            unit.commit(lsid, 1)
        await leader.checkpoint()
        engine = await open_engine(msgspec.structs.replace(world, disk=SimDisk()), alone=False)
        installed = await (await _received(leader, engine)).install()
        record = installed.sessions.get(lsid)
        assert (record.results_in_range(0, 0), record.own_runs) == ({0: result}, [])

    run(main, SimDisk())


@pytest.mark.parametrize("fault", ["none", "root", "pages", "blocks", "offsets", "key version"])
def test_derived_files_accompany_a_snapshot_and_are_used_if_intact(fault, monkeypatch) -> None:
    async def main(world: World) -> None:
        paged = {"eager_documents": 0, "unpaged_ratio": 0, "cache_bytes": 0}
        leader = await open_engine(world, **paged)
        c = await leader.create_collection("d", "c", {})
        await leader.create_index(c, INDEXES[0])
        await put(leader, c, *({"_id": n, "n": n % 7, **typed_fields(n)} for n in range(30)))
        await put(leader, c, {"_id": 30, "long": "x" * 9000})
        await leader.checkpoint()
        state, pinned, rebuilt = state_of(leader), await snapshot.pin(leader), []
        await put(leader, c, {"_id": 31, "long": "x" * 9000})
        await leader.checkpoint()  # extends the pinned files
        await compact(leader, c)  # replaces them
        other = msgspec.structs.replace(world, disk=SimDisk())
        engine = await open_engine(other, **paged, on_loading=lambda *at: rebuilt.append(at))
        incoming = snapshot.IncomingSnapshot(engine, pinned.line)
        await incoming.write(0, 0, await pinned.read(pinned.files[0], 0, 10**6))
        async for number, offset, data in pinned.derived(700):
            is_damaged = fault == ["root", "pages", "blocks", "offsets"][number - 1]
            await incoming.write(number, offset, data[::-1] if is_damaged else data)
        await incoming.finish()
        if fault == "key version":
            monkeypatch.setattr(key_version, "FORMAT", 0)
        installed = await incoming.install()
        assert state_of(installed) == state
        check_consistent(installed)
        assert bool(rebuilt) == (fault in ("root", "pages", "key version"))
        assert bool(installed.record_cache.conversions) == (fault in ("blocks", "offsets"))
        assert not [path for path in other.disk.files() if "/incoming/" in path]

    run(main, SimDisk())
