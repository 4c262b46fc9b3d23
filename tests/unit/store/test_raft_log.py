"""`RaftLog`: step-downs, new terms, and the replica set configurations in the log."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import pytest
from bson.objectid import ObjectId

from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import Code, MongoError
from psdb_store.engine import Engine
from psdb_store.files import snapshot
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.slices import sample
from support.store_kit import check_consistent, open_engine, run, state_of

REFUSAL = MongoError(Code.NOT_WRITABLE_PRIMARY, "not primary")
INTERRUPTION = MongoError(Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, "stepped down")


def _insert(engine: Engine, c: Any, number: int) -> int:
    with engine.unit() as unit:
        unit.insert(c, encode({"_id": number}))
        return unit.commit()


def _commit_at_once(engine: Engine) -> None:
    """Commit each entry in the loop iteration after its append, until `on_append` is None again."""

    def on_append(*_: int) -> None:
        loop = asyncio.get_running_loop()
        loop.call_soon(lambda: engine.raft_log.advance_commit(engine.log_end))

    engine.writer.on_append = on_append


async def _leader(world: World) -> tuple[Engine, Any]:
    """Open a store whose commit index the test moves, as leader, with one collection."""
    engine = await open_engine(world, alone=False)
    await engine.member.advance(1)
    engine.raft_log.advance_commit(engine.raft_log.begin_term(1))
    _commit_at_once(engine)
    c = await engine.create_collection("d", "c", {})
    engine.writer.on_append = None
    return engine, c


def test_writes_undone_by_a_step_down_are_reapplied_if_committed() -> None:
    async def main(world: World) -> None:
        engine, c = await _leader(world)
        engine.raft_log.advance_commit(_insert(engine, c, 1))
        for number in (2, 3, 4):
            _insert(engine, c, number)
        full, end = state_of(engine), engine.journal.end
        engine.raft_log.step_down(REFUSAL, INTERRUPTION)
        assert [record.document()["_id"] for record in c.scan(None, 10)] == [1]
        assert engine.journal.end == end, "the log keeps what may have a majority"
        engine.raft_log.advance_commit(end.index - 1)
        assert [record.document()["_id"] for record in c.scan(None, 10)] == [1, 2, 3]
        engine.raft_log.advance_commit(end.index)
        assert state_of(engine) == full
        check_consistent(engine)

    run(main, SimDisk(1))


def test_a_step_down_fails_commit_waiters_and_rejects_writes() -> None:
    async def main(world: World) -> None:
        engine, c = await _leader(world)
        index = _insert(engine, c, 1)
        waiting = engine.committed(index)
        waiting.send(None)
        engine.raft_log.step_down(REFUSAL, INTERRUPTION)
        with pytest.raises(MongoError) as caught:
            waiting.send(None)
        assert caught.value.code == Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE
        with pytest.raises(MongoError) as caught:
            engine.unit()
        assert caught.value.code == Code.NOT_WRITABLE_PRIMARY

    run(main, SimDisk(2))


@pytest.mark.parametrize("steps_down", [False, True])
def test_a_collection_takes_no_writes_before_its_first_indexes(steps_down: bool) -> None:
    async def main(world: World) -> None:
        engine, _ = await _leader(world)
        spec = {"v": 2, "key": {"a": 1}, "name": "a_1", "unique": True}
        creation = asyncio.ensure_future(engine.create_with_indexes("d", "new", [spec]))
        await asyncio.sleep(0)
        engine.raft_log.advance_commit(engine.log_end - 1)
        c = engine.collection("d", "new")
        assert list(c.indexes) == ["_id_"]
        with pytest.raises(MongoError, match="not writable now"):
            _insert(engine, c, 1)
        if steps_down:
            engine.raft_log.step_down(REFUSAL, INTERRUPTION)
        engine.raft_log.advance_commit(engine.log_end)
        (outcome,) = await asyncio.gather(creation, return_exceptions=True)
        assert (outcome is c) != steps_down
        assert (c.busy, list(c.indexes)) == (None, ["_id_", "a_1"])
        check_consistent(engine)

    run(main, SimDisk(1))


def test_the_log_knows_its_configurations() -> None:
    async def main(world: World) -> None:
        engine, _ = await _leader(world)
        first = {"_id": "rs", "version": 1, "settings": {"replicaSetId": ObjectId()}}
        second = {**first, "version": 2}
        first_at = engine.writer.append_membership(first)
        engine.raft_log.advance_commit(first_at)
        at = engine.writer.append_membership(second)
        assert [document["version"] for _, document in engine.state.memberships] == [1, 2]
        engine.raft_log.step_down(REFUSAL, INTERRUPTION)
        assert engine.state.memberships[-1] == (at, second), "it counts from when it is in the log"
        await engine.raft_log.truncate_to(at - 1)
        assert [document["version"] for _, document in engine.state.memberships] == [1]
        await engine.close()
        again = await open_engine(world, alone=False)
        known = again.state.memberships
        assert known == [(first_at, first)], "the entry's index, not the manifest's"
        engine.writer.refusal = None
        at = again.writer.append_membership(second)
        await again.journal.settle()
        copy = World(world.clock, world.random, world.disk, world.network, world.log)
        again.journal.failure = MongoError(1, "the process is gone")
        again.release_lock()
        third = await open_engine(copy, alone=False)
        assert third.state.memberships == [(first_at, first), (at, second)]

    run(main, SimDisk(3))


def test_a_checkpoint_of_undone_writes_records_no_position() -> None:
    async def main(world: World) -> None:
        engine, c = await _leader(world)
        engine.raft_log.advance_commit(_insert(engine, c, 1))
        at = _insert(engine, c, 2)
        saving = asyncio.ensure_future(engine.checkpoint())
        while c.dirty:
            await asyncio.sleep(0)  # the state is frozen, including uncommitted writes
        engine.raft_log.step_down(REFUSAL, INTERRUPTION)
        await engine.raft_log.truncate_to(at - 1)
        engine.raft_log.advance_commit(engine.raft_log.begin_term(2))
        assert engine.commit_index == at, "another entry has the index now"
        with pytest.raises(MongoError) as caught:
            await saving
        assert caught.value.code == Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE

    run(main, SimDisk(1))


def test_indexes_hold_what_was_saved_and_undone_and_saved_again() -> None:
    """Startup read an insert, a delete and a reinsert of 5, and omitted it from the indexes."""

    async def main(world: World) -> None:
        engine, c = await _leader(world)
        _commit_at_once(engine)
        await engine.create_index(c, {"v": 2, "key": {"_id": "hashed"}, "name": "h"})
        engine.writer.on_append = None
        at = _insert(engine, c, 1)
        saving = asyncio.ensure_future(engine.checkpoint())
        while (c.dirty or c.data is None) and not saving.done():
            await asyncio.sleep(0.001)  # the checkpoint waits until its entries are committed
        engine.raft_log.step_down(REFUSAL, INTERRUPTION)
        with pytest.raises(MongoError):
            await saving
        await engine.checkpoint()
        engine.raft_log.advance_commit(at)
        await engine.checkpoint()
        await engine.close()
        again = await open_engine(world, alone=False)
        found = again.collection("d", "c")
        assert found is not None
        assert found.count == 1
        check_consistent(again)

    run(main, SimDisk(1))


@pytest.mark.parametrize("seed", sample(range(8), 2))
def test_truncated_segments_do_not_reappear(seed: int) -> None:
    disk = SimDisk(seed)

    async def cut(world: World) -> None:
        engine = await open_engine(world, alone=False, segment_bytes=400, background=False)
        await engine.member.advance(1)
        engine.raft_log.advance_commit(engine.raft_log.begin_term(1))
        for _ in range(12):
            engine.writer.append_noop()
            await engine.journal.settle()
        assert len(engine.journal.segments) > 3
        engine.raft_log.step_down(REFUSAL, INTERRUPTION)
        await engine.raft_log.truncate_to(2)
        engine.raft_log.begin_term(2)
        await engine.journal.settle()

    async def again(world: World) -> None:
        engine = await open_engine(world, alone=False, segment_bytes=400, background=False)
        assert engine.journal.end.index == 3
        assert engine.journal.end.term == 2

    run(cut, disk)
    run(again, disk.crash(random.Random(seed)))


def test_seed_1332_a_snapshot_waits_for_no_checkpoint_that_waits_for_a_commit() -> None:
    """The commit may need the member that awaits the snapshot, which would be a deadlock."""

    async def main(world: World) -> None:
        engine, c = await _leader(world)
        engine.raft_log.advance_commit(_insert(engine, c, 1))
        await engine.checkpoint()
        at = engine.log_end
        _insert(engine, c, 2)
        waiting = asyncio.create_task(engine.checkpoint())
        await engine.journal.settle()
        async with asyncio.timeout(10):
            pinned = await snapshot.pin(engine)
        assert not waiting.done()
        assert pinned.position.index == at
        engine.raft_log.advance_commit(engine.log_end)
        await waiting
        for file in pinned.files:
            assert len(await pinned.read(file, 0, file["bytes"])) == file["bytes"]
        assert await engine.journal.read(at, 10, engine.log_end), "the log behind it is kept"
        pinned.release()
        await engine.close()

    run(main, SimDisk(1))
