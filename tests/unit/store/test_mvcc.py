"""MVCC read views and the undo of uncommitted entries, checked against a model."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterable
from typing import Any

import pytest

from psdb_base.documents.order import key
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_store.engine import Engine
from psdb_store.records.collection import Collection
from psdb_store.records.read_view import ReadView
from psdb_store.records.states import Committed
from psdb_world.hybrid_clock import timestamp_to_int
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.slices import sample, size
from support.store_kit import check_consistent, open_engine, put, results_of, run, state_of


def seen(view: ReadView, c: Collection) -> dict[int, bytes]:
    """Return the documents of a view, scanned in batches."""
    found: dict[int, bytes] = {}
    after = None
    while batch := view.scan(c, after, 3):
        found.update({record.rid: record.raw for record in batch})
        after = batch[-1].rid
    for rid in range(1, c.next_rid):
        record = view.record_at(c, rid)
        assert (None if record is None else record.raw) == found.get(rid)
    return found


def check_indexes(view: ReadView, c: Collection, state: dict[int, bytes], limit: int) -> None:
    """Compare the contents of every index in a view with the view's documents."""
    docs = {rid: decode(raw) for rid, raw in state.items()}
    for index in c.indexes.values():
        wanted = sorted((one, rid) for rid, doc in docs.items() for one in index.keys_of(doc))
        for reverse in (False, True):
            found: list[tuple[bytes, int]] = []
            while batch := view.index_scan(
                c, index, b"", b"", after=found[-1] if found else None, reverse=reverse, limit=limit
            ):
                found += batch
            assert found == (wanted[::-1] if reverse else wanted)
    for rid, doc in docs.items():
        record = view.by_id(c, key(doc["_id"]))
        assert record is not None
        assert record.rid == rid
        assert record.raw == state[rid]
    assert view.by_id(c, key("no such")) is None


def change(engine: Engine, c: Collection, rng: random.Random) -> None:
    """Commit one random unit."""
    with engine.unit() as unit:
        for _ in range(rng.randint(1, 4)):
            rids = list(c.records)
            number = rng.randrange(10**9)
            if not rids or rng.random() < 0.4:
                doc = {"_id": number, "v": number % 7, "u": number, "tags": [1, 2]}
                unit.insert(c, encode(doc))
            elif rng.random() < 0.7:
                record = c.records[rng.choice(rids)]
                doc = {**record.document(), "v": number % 7, "u": number}
                doc["tags"] = list(range(number % 4))
                unit.update(c, record, encode(doc))
            else:
                unit.delete(c, c.records[rng.choice(rids)])
        session = SessionId(bytes([number % 3]) * 16)
        unit.statement(number % 5, {"n": number})
        unit.commit(session, number % 4)


INDEXES: list[dict[str, Any]] = [
    {"key": {"v": 1}, "name": "v"},
    {"key": {"u": -1}, "name": "u", "unique": True},
    {"key": {"tags": 1, "v": 1}, "name": "tags"},
    {"key": {"v": 1}, "name": "some", "partialFilterExpression": {"u": {"$gt": 5 * 10**8}}},
]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(size(3, 10)))
def test_views_see_one_snapshot_despite_writes(seed: int) -> None:
    async def main(world: World) -> None:
        rng = random.Random(seed)
        engine = await open_engine(world)
        c = await engine.create_collection("d", "c", {})
        for spec in INDEXES:
            await engine.create_index(c, spec)
        views: list[tuple[ReadView, dict[int, bytes]]] = []
        for _ in range(120):
            change(engine, c, rng)
            if rng.random() < 0.3:
                await engine.committed(engine.log_end)
            if rng.random() < 0.2:
                state = {rid: record.raw for rid, record in c.records.items()}
                views.append((engine.view(), state))
            for view, state in views:
                assert seen(view, c) == state
                if rng.random() < 0.05:
                    check_indexes(view, c, state, rng.choice([1, 3, 1000]))
            if views and rng.random() < 0.2:
                views.pop(rng.randrange(len(views)))[0].close()
        for view, _ in views:
            view.close()
        await engine.committed(engine.log_end)
        assert not engine.versions.past._kept
        assert all(record.prev is None for record in c.records.values())
        check_consistent(engine)

    run(main, SimDisk())


@pytest.mark.long
def test_a_recent_view_skips_the_history_and_an_earlier_one_still_reads_it() -> None:
    async def main(world: World) -> None:
        rng = random.Random(1)
        engine = await open_engine(world)
        engine.versions.history_ms = engine.versions.history_bytes = 10**9
        c = await engine.create_collection("d", "c", {})
        for spec in INDEXES:
            await engine.create_index(c, spec)
        states = []
        while len(engine.versions.superseded) < 2 * YIELD_DOCUMENTS:
            change(engine, c, rng)
            await engine.committed(engine.log_end)
            states.append((engine.state.last_time, {r: v.raw for r, v in c.records.items()}))
        with engine.view(states[-30][0]) as view:
            assert not view.is_behind(c, c.secondary[0])
        for position in (-30, -10, -20, 20, -5, 10):
            time, state = states[position]
            with engine.view(time) as view:
                check_indexes(view, c, state, 1000)

    run(main, SimDisk())


def test_a_view_in_the_past_needs_retained_versions() -> None:
    async def main(world: World) -> None:
        engine = await open_engine(world)
        c = await engine.create_collection("d", "c", {})
        await put(engine, c, {"_id": 1})
        old = engine.state.last_time
        with engine.view() as open_view:
            assert open_view.at == timestamp_to_int(old)
            await put(engine, c, {"_id": 2})
            with engine.view(old) as view:
                assert len(seen(view, c)) == 1
        await put(engine, c, {"_id": 3})
        with pytest.raises(MongoError) as gone:
            engine.view(old)
        assert gone.value.code == 239

    run(main, SimDisk())


async def _make_collection(engine: Engine) -> Collection:
    """Make a collection with indexes in a store whose log the caller commits."""
    await engine.member.advance(1)
    engine.writer.term = 1
    engine.writer.append_noop()
    make = asyncio.get_running_loop().create_task(engine.create_collection("d", "c", {}))
    await asyncio.sleep(0)
    engine.raft_log.advance_commit(engine.log_end)
    c = await make
    for spec in INDEXES:
        build = asyncio.get_running_loop().create_task(engine.create_index(c, spec))
        while not build.done():
            engine.raft_log.advance_commit(engine.log_end)
            await asyncio.sleep(0)
    return c


@pytest.mark.sweep("0")
@pytest.mark.parametrize("seed", sample(range(5), 2))
def test_the_committed_state_is_that_at_the_commit_point(seed: int) -> None:
    """This holds regardless of later writes, undo, and how far the commit point moves."""

    async def main(world: World) -> None:
        rng = random.Random(seed)
        engine = await open_engine(world, alone=False, cache_bytes=rng.choice([0, 10**9]))
        c = await _make_collection(engine)
        committed = Committed(c, engine.versions)
        states: dict[int, dict[int, bytes]] = {}

        def note() -> None:
            states[engine.log_end] = {rid: record.raw for rid, record in c.records.items()}

        note()
        for _ in range(40):
            for _ in range(rng.randint(0, 5)):
                change(engine, c, rng)
                note()
            engine.raft_log.advance_commit(rng.randint(engine.commit_index, engine.log_end))
            _check_committed(committed, states[engine.commit_index], rng)
            if rng.random() < 0.2:
                await engine.raft_log.truncate_to(rng.randint(engine.commit_index, engine.log_end))
                _check_committed(committed, states[engine.commit_index], rng)
                engine.raft_log.advance_commit(engine.log_end)
                await engine.checkpoint()
        assert not engine.versions.past._kept

    run(main, SimDisk())


def _check_committed(committed: Committed, state: dict[int, bytes], rng: random.Random) -> None:
    c = committed.collection
    found: list[tuple[int, bytes]] = []
    while batch := committed.scan(found[-1][0] if found else None, rng.choice([1, 3, 100])):
        found += [(record.rid, record.raw) for record in batch]
    assert dict(found) == state
    assert committed.count == len(state)
    assert committed.next_rid > max(state, default=0)
    for rid in range(1, c.next_rid):
        record = committed.get(rid)
        assert (None if record is None else record.raw) == state.get(rid)
    docs = {rid: decode(raw) for rid, raw in state.items()}
    for rid, doc in docs.items():
        assert committed.rid_of(key(doc["_id"])) == rid
    for record in c.records.values():
        if record.rid not in state:
            assert committed.by_id(c.id_key_of(record)) is None
    for index in c.indexes.values():
        wanted = sorted((one, rid) for rid, doc in docs.items() for one in index.keys_of(doc))
        for reverse in (False, True):
            limit, after = rng.choice([1, 3, 100]), None
            pairs: list[tuple[bytes, int]] = []
            while True:
                more = committed.index_scan(
                    index, b"", b"", after=after, limit=limit, reverse=reverse
                )
                pairs += more
                if len(more) < limit:
                    break
                after = pairs[-1]
            assert pairs == (wanted[::-1] if reverse else wanted)


@pytest.mark.parametrize("seed", sample(range(10), 2))
def test_undo_gives_the_state_at_the_commit_point(seed: int) -> None:
    """Entries that were not committed vanish from memory, sessions, indexes and the log."""

    async def main(world: World) -> None:
        rng = random.Random(seed)
        engine = await open_engine(
            world, alone=False, segment_bytes=rng.choice([500, 10**6]), slice_documents=5
        )
        c = await _make_collection(engine)
        states = {}
        sessions = {}

        def note() -> None:
            states[engine.log_end] = state_of(engine)
            sessions[engine.log_end] = results_of(engine)

        note()
        for _ in range(12):
            start = engine.log_end
            for _ in range(rng.randint(1, 6)):
                change(engine, c, rng)
                note()
                if rng.random() < 0.3:
                    await asyncio.sleep(0.01)
            engine.raft_log.advance_commit(rng.randint(start, engine.log_end))
            target = rng.randint(engine.commit_index, engine.log_end)
            waiting = [
                asyncio.get_running_loop().create_task(engine.committed(index))
                for index in range(start + 1, engine.log_end + 1)
            ]
            await asyncio.sleep(0)
            await engine.raft_log.truncate_to(target)
            assert engine.log_end == target
            assert state_of(engine) == states[target]
            found = results_of(engine)
            assert found == sessions[target]
            engine.raft_log.advance_commit(target)
            outcomes = await asyncio.gather(*waiting, return_exceptions=True)
            lost = [error for error in outcomes if isinstance(error, MongoError)]
            assert len([one for one in outcomes if one is None]) == target - start
            assert {error.code for error in lost} <= {189}
            if rng.random() < 0.3:
                await engine.checkpoint()
        check_consistent(engine)
        expected = state_of(engine)
        await engine.close()
        again = await open_engine(world, alone=False)
        assert state_of(again) == expected
        assert again.log_end == engine.log_end

    run(main, SimDisk())


def test_a_checkpoint_whose_end_is_undone_saves_nothing_of_it() -> None:
    async def main(world: World) -> None:
        engine = await open_engine(world)
        c = await engine.create_collection("d", "c", {})
        await put(engine, c, {"_id": 1, "v": 1}, {"_id": 2, "v": 1})
        await engine.close()
        engine = await open_engine(world, alone=False)
        c_again = engine.collection("d", "c")
        assert c_again is not None
        c = c_again
        expected = state_of(engine)
        with engine.unit() as unit:
            unit.insert(c, encode({"_id": 3}))
            unit.update(c, c.records[1], encode({"_id": 1, "v": 9}))
            unit.delete(c, c.records[2])
            unit.commit()
        saving = asyncio.get_running_loop().create_task(engine.checkpoint())
        await asyncio.sleep(1)
        assert not saving.done()  # the checkpoint waits until its entries are committed
        await engine.raft_log.truncate_to(engine.commit_index)
        with pytest.raises(MongoError) as undone:
            await saving
        assert undone.value.code == 189
        assert state_of(engine) == expected
        await engine.checkpoint()
        await engine.close()
        again = await open_engine(world, alone=False)
        assert state_of(again) == expected
        check_consistent(again)

    run(main, SimDisk())


def test_undo_during_an_index_build() -> None:
    async def main(world: World) -> None:
        engine = await open_engine(world, slice_documents=2)
        c = await engine.create_collection("d", "c", {})
        await put(engine, c, *({"_id": n, "v": n} for n in range(20)))
        engine.options = type(engine.options)(alone=False, background=False, slice_documents=2)
        build = asyncio.get_running_loop().create_task(engine.create_index(c, INDEXES[0]))
        await asyncio.sleep(0)
        with engine.unit() as unit:
            unit.update(c, c.records[1], encode({"_id": 0, "v": 100}))
            unit.delete(c, c.records[2])
            unit.update(c, c.records[20], encode({"_id": 19, "v": 100}))
            unit.insert(c, encode({"_id": 99, "v": 100}))
            unit.commit()
        await engine.raft_log.truncate_to(engine.commit_index)
        while not build.done():
            engine.raft_log.advance_commit(engine.log_end)
            await asyncio.sleep(0)
        await build
        check_consistent(engine)

    run(main, SimDisk())


@pytest.mark.long
@pytest.mark.parametrize("seed", sample(range(4), 2))
def test_history_is_read_at_any_cluster_time_of_the_window(seed: int) -> None:
    async def main(world: World) -> None:
        rng = random.Random(seed)
        engine = await open_engine(world, history_ms=5000, oplog_bytes=10**7)
        c = await engine.create_collection("d", "c", {})
        for spec in INDEXES:
            await engine.create_index(c, spec)
        past: list[tuple[Any, int, dict[int, bytes]]] = []
        for _ in range(100):
            change(engine, c, rng)
            await engine.committed(engine.log_end)
            state = {rid: record.raw for rid, record in c.records.items()}
            past.append((engine.state.last_time, engine.state.last_wall, state))
            if rng.random() < 0.1:
                await engine.checkpoint()
            await asyncio.sleep(rng.random() / 4)
        read = 0
        for time, wall, state in past:
            if wall > engine.state.last_wall - 5000:
                with engine.view(time) as view:
                    assert seen(view, c) == state
                    check_indexes(view, c, state, 10)
                read += 1
        assert 10 < read < 90
        with pytest.raises(MongoError) as gone:
            engine.view(past[0][0])
        assert gone.value.code == 239
        engine.versions.history_bytes = 0
        change(engine, c, rng)
        await engine.committed(engine.log_end)
        assert not engine.versions.superseded
        assert not c.tombstones

    run(main, SimDisk())


def test_the_window_of_history_opens_and_closes_while_the_store_runs() -> None:
    async def main(world: World) -> None:
        engine = await open_engine(world, oplog_bytes=10**7)
        c = await engine.create_collection("d", "c", {})
        await put(engine, c, {"_id": 1, "v": 0})

        async def write(value: int) -> Any:
            with engine.unit() as unit:
                unit.update(c, c.records[1], encode({"_id": 1, "v": value}))
                index = unit.commit()
            await engine.committed(index)
            return engine.state.last_time

        async def read(time: Any) -> Any:
            with engine.view(time) as view:
                record = view.by_id(c, key(1))
                assert record is not None
                return record.document()["v"]

        before = await write(1)
        await write(2)
        with pytest.raises(MongoError) as gone:
            await read(before)
        assert gone.value.code == 239
        engine.set_history_window(60_000)
        times = [await write(value) for value in range(3, 10)]
        assert [await read(time) for time in times] == list(range(3, 10))
        await asyncio.sleep(50)
        later = await write(10)
        assert [await read(time) for time in (times[0], later)] == [3, 10]
        await asyncio.sleep(30)
        # Without further writes, expired versions are removed by an explicit cleanup pass.
        engine.versions.collect(world.clock.now_ms())
        assert [old.document()["v"] for *_, old in engine.versions.superseded] == [9]
        with pytest.raises(MongoError):
            await read(times[0])
        assert await read(later) == 10
        engine.set_history_window(0)
        assert not engine.versions.superseded
        assert c.records[1].prev is None
        await engine.close()

    run(main, SimDisk())


@pytest.mark.long
def test_small_versions_count_their_overhead() -> None:
    async def main(world: World) -> None:
        engine = await open_engine(world, history_ms=10**9, history_bytes=40_000)
        c = await engine.create_collection("d", "c", {})
        await put(engine, c, {"_id": 1, "v": 0})
        for value in range(500):
            with engine.unit() as unit:
                unit.update(c, c.records[1], encode({"_id": 1, "v": value}))
                unit.commit()
            await engine.committed(engine.log_end)
        assert 80 < len(engine.versions.superseded) < 120

    run(main, SimDisk())


def test_versions_that_transactions_may_need_are_retained() -> None:
    """They may exceed `history_bytes`, because a transaction may reach this shard late."""

    async def main(world: World) -> None:
        engine = await open_engine(world, history_ms=10**9, history_bytes=1000)
        engine.versions.held_ms = 60_000
        c = await engine.create_collection("d", "c", {})
        await put(engine, c, {"_id": 1, "v": 0})

        async def write(values: Iterable[int]) -> None:
            for value in values:
                with engine.unit() as unit:
                    unit.update(c, c.records[1], encode({"_id": 1, "v": value}))
                    unit.commit()
                await engine.committed(engine.log_end)

        begun = engine.state.last_time
        await write(range(100))
        await asyncio.sleep(50)
        await write([100])
        with engine.view(begun) as view:
            record = view.by_id(c, key(1))
            assert record is not None
            assert record.document() == {"_id": 1, "v": 0}
        await asyncio.sleep(20)
        await write([101])
        assert len(engine.versions.superseded) < 3
        with pytest.raises(MongoError) as gone:
            engine.view(begun)
        assert gone.value.code == 239

    run(main, SimDisk())


def test_writing_a_record_changed_since_the_view_conflicts() -> None:
    async def main(world: World) -> None:
        engine = await open_engine(world)
        c = await engine.create_collection("d", "c", {})
        await put(engine, c, {"_id": 1}, {"_id": 2}, {"_id": 3})
        with engine.view() as view:
            with engine.unit() as unit:
                unit.update(c, c.records[1], encode({"_id": 1, "n": 1}))
                unit.delete(c, c.records[2])
                unit.commit()
            for rid in (1, 2):
                with pytest.raises(MongoError) as conflict:
                    view.latest_for_write(c, rid)
                assert conflict.value.code == 112
            assert view.latest_for_write(c, 3) is c.records[3]

    run(main, SimDisk())
