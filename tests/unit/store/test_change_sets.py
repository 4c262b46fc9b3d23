"""Writes computed in slices have exactly the effects of others, on a leader and on a follower."""

from __future__ import annotations

import asyncio
import math
import random
from typing import Any

import msgspec
import orjson
import pytest

from psdb_base.documents.order import key
from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling import pausing
from psdb_base.scheduling.pausing import hosted
from psdb_store.engine import Engine
from psdb_store.indexes import index
from psdb_store.log.entry import SessionPart
from psdb_store.records.change_set import ChangeSet
from psdb_store.records.collection import Collection
from psdb_store.records.rows import inserts
from psdb_store.transactions import transaction as transactions
from psdb_store.transactions.prepared import Writes
from psdb_store.transactions.transaction import Transaction
from psdb_store.transactions.write_intents import IntentConflictError
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.slices import sample
from support.store_kit import check_consistent, open_engine, put, run, state_of
from support.store_workload import INDEXES
from support.work import LoopWork

SESSION = SessionId(bytes(16), bytes(32))


@pytest.fixture(autouse=True)
def _frequent_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 50)
    monkeypatch.setattr(index, "MERGE_ENTRIES", 4)


async def indexed(world: World, **options: Any) -> tuple[Engine, Collection]:
    engine = await open_engine(world, recent_bytes=10**9)
    c = await engine.create_collection("d", "c", options)
    for spec in INDEXES:
        await engine.create_index(c, spec)
    await put(engine, c, *({"_id": n, "n": n, "u": n} for n in range(10)))
    return engine, c


def stage(engine: Engine, c: Collection, rng: random.Random, count: int) -> Transaction:
    """Stage random writes, which often change one document repeatedly and move unique keys."""
    transaction = engine.transactions.begin()
    for _ in range(count):
        identifier = rng.randrange(20)
        number = rng.choice([1, 2.5, math.nan, [3, 3, 4]])
        doc = {
            "_id": identifier,
            "n": number,
            "tags": rng.sample("abcd", 2),
            "u": rng.randrange(40),
        }
        record = transaction.state(c).by_id(key(identifier))
        try:
            if record is None:
                transaction.insert(c, encode(doc), upsert=rng.random() < 0.5)
            elif rng.random() < 0.3:
                transaction.delete(c, record)
            else:
                kind = rng.choice(["operators", "pipeline", "replacement"])
                transaction.update(c, record, encode(doc), kind=kind)
        except MongoError as error:
            assert error.code == 11000  # noqa: PT017
    return transaction


async def log_of(engine: Engine) -> list[bytes]:
    await engine.committed(engine.log_end)
    return await engine.journal.read(0, 10_000, engine.log_end)


@pytest.mark.long
@pytest.mark.parametrize("seed", sample(range(20), 2))
def test_a_sliced_commit_equals_an_ordinary_one(seed: int) -> None:
    async def main(world: World, *, is_sliced: bool) -> Any:
        options = {"changeStreamPreAndPostImages": {"enabled": True}} if seed % 2 else {}
        engine, c = await indexed(world, **options)
        transaction, before = stage(engine, c, random.Random(seed), 60), state_of(engine)
        changes = None
        if is_sliced:
            computing = asyncio.create_task(hosted(transaction.compute_commit()))
            pauses = 0
            while not computing.done():
                assert state_of(engine) == before
                pauses += 1
                await asyncio.sleep(0)
            changes = computing.result()
            assert pauses > 5
            assert changes is not None
            assert changes.is_current
        transaction.commit("commitTransaction", SESSION, 1, changes)
        lines = await log_of(engine)
        check_consistent(engine)
        plain = {rid: record.is_plain for rid, record in c.records.items()}
        await check_follower(world, engine, lines)
        return state_of(engine)["d.c"], plain, orjson.loads(lines[-1])["effects"]

    sliced = run(lambda world: main(world, is_sliced=True), SimDisk())
    assert sliced == run(lambda world: main(world, is_sliced=False), SimDisk())


async def check_follower(world: World, leader: Engine, lines: list[bytes]) -> None:
    """A follower computes the last entry in slices, and shows none of it until it is applied."""
    follower = await open_engine(msgspec.structs.replace(world, disk=SimDisk()), alone=False)
    follower.raft_log.receive(lines)
    follower.raft_log.advance_commit(leader.log_end - 1)
    before = state_of(follower)
    with LoopWork() as work:
        await follower.state.applier.precompute(3)
    assert state_of(follower) == before
    with LoopWork() as rest:
        follower.raft_log.advance_commit(leader.log_end)
    assert max(work.longest, rest.total) < work.total / 3
    assert state_of(follower) == state_of(leader)
    check_consistent(follower)


@pytest.mark.long
@pytest.mark.parametrize("seed", sample(range(10), 1))
@pytest.mark.parametrize("kind", ["prepared", "prepared, creating", "creating"])
def test_a_sliced_two_phase_commit_equals_an_ordinary_one(
    kind: str, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def commit(engine: Engine, transaction: Transaction) -> None:
        if kind == "creating":
            await transaction.commit_with_collections("commitTransaction", SESSION, 1)
        else:
            prepared = await transaction.prepare("commitTransaction", SESSION, 1)
            await engine.committed(engine.log_end)
            engine.transactions.commit_prepared(prepared, engine.clock.tick(), "commitTransaction")
        await engine.committed(engine.log_end)

    async def main(world: World) -> tuple[Any, LoopWork]:
        engine, c = await indexed(world)
        transaction = stage(engine, c, random.Random(seed), 60)
        if "creating" in kind:
            made = transaction.make("d", "new", {})
            transaction.add_index(made, {"v": 2, "key": {"n": 1}, "name": "n"})
            for number in range(20):
                transaction.insert(made, encode({"_id": number, "n": [number, -1]}))
        first = engine.log_end + 1
        with LoopWork() as work:
            await commit(engine, transaction)
        check_consistent(engine)
        assert c.intents is None
        lines = await log_of(engine)
        follower = await open_engine(msgspec.structs.replace(world, disk=SimDisk()), alone=False)
        follower.raft_log.receive(lines)
        follower.raft_log.advance_commit(first - 1)
        with LoopWork() as replay:
            for position in range(first, engine.log_end + 1):
                await follower.state.applier.precompute(3)
                follower.raft_log.advance_commit(position)
        assert replay.longest < replay.total / 3
        assert state_of(follower) == state_of(engine)
        check_consistent(follower)
        return (state_of(engine), orjson.loads(lines[-1])["effects"]), work

    ordinary, whole = run(main, SimDisk())
    monkeypatch.setattr(transactions, "_SMALL_STEPS", 10)
    result, sliced = run(main, SimDisk())
    assert result == ordinary
    assert sliced.longest < whole.longest / 4


def test_a_sliced_prepare_holds_its_records_and_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transactions, "_SMALL_STEPS", 0)

    async def main(world: World) -> None:
        engine, c = await indexed(world)
        transaction = engine.transactions.begin()
        transaction.insert(c, encode({"_id": 50, "u": 50}))
        transaction.delete(c, c.by_id(key(1)))
        prepared = await transaction.prepare("commitTransaction", SESSION, 1)
        assert prepared.writes.is_large
        for doc in ({"_id": 50, "u": 51}, {"_id": 51, "u": 50}, {"_id": 1, "u": 1, "z": 1}):
            with engine.unit("update") as unit, pytest.raises(IntentConflictError):
                unit.put(c, doc)
        await put(engine, c, {"_id": 52, "u": 52})  # its record id follows the reserved one
        engine.transactions.commit_prepared(prepared, engine.clock.tick(), "commitTransaction")
        await engine.committed(engine.log_end)
        assert [record.document()["_id"] for record in c.scan(None, 99)] == [
            0,
            *range(2, 10),
            50,
            52,
        ]
        check_consistent(engine)

    run(main, SimDisk())


def test_a_follower_slices_a_short_entry_that_changes_much(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pausing.LargeDocuments, "seen", True)

    async def main(world: World) -> None:
        leader, c = await indexed(world)
        docs = [{"_id": n, "u": n, "s": "x" * 100_000} for n in range(20, 23)]
        await put(leader, c, *docs)
        with leader.unit() as unit:
            for doc in docs:
                unit.update(c, c.by_id(key(doc["_id"])), encode({**doc, "n": 1}), kind="operators")
            unit.commit()
        follower = await open_engine(msgspec.structs.replace(world, disk=SimDisk()), alone=False)
        follower.raft_log.receive(await log_of(leader))
        follower.raft_log.advance_commit(leader.log_end - 1)
        assert follower.state.applier.next_to_precompute(leader.log_end) == leader.log_end

    run(main, SimDisk())


def test_a_follower_that_is_elected_abandons_its_changes() -> None:
    async def main(world: World) -> None:
        leader, c = await indexed(world)
        stage(leader, c, random.Random(1), 60).commit("commitTransaction", SESSION, 1)
        follower = await open_engine(msgspec.structs.replace(world, disk=SimDisk()), alone=False)
        await follower.member.advance(5)
        follower.raft_log.receive(await log_of(leader))
        follower.raft_log.advance_commit(leader.log_end - 1)
        computing = asyncio.create_task(follower.state.applier.precompute(3))
        await asyncio.sleep(0)
        assert not computing.done()
        follower.raft_log.advance_commit(follower.raft_log.begin_term(5))
        await computing
        assert state_of(follower) == state_of(leader)
        check_consistent(follower)

    run(main, SimDisk())


@pytest.mark.parametrize("seed", sample(range(6), 1))
def test_a_sliced_commit_is_undone_without_computing_keys(seed: int) -> None:
    async def main(world: World) -> None:
        engine, c = await indexed(world)
        before, transaction = state_of(engine), stage(engine, c, random.Random(seed), 60)
        transaction.commit("commitTransaction", SESSION, 1, await transaction.compute_commit())
        if seed % 2:  # a later write changes the entries that are still being merged
            with engine.unit() as unit:
                unit.delete(c, c.scan(None, 1)[0])
                unit.commit()
        with LoopWork(frozenset({"_bson_to_dict"})) as decoding:
            engine.state.undo_to(engine.commit_index)
        assert decoding.total <= seed % 2
        assert state_of(engine) == before
        check_consistent(engine)

    run(main, SimDisk())


@pytest.mark.long
@pytest.mark.parametrize("is_ordered", [False, True])
def test_publishing_makes_no_call_per_insert_or_delete(is_ordered: bool) -> None:
    async def main(world: World) -> None:
        engine, c = await indexed(world)
        await put(engine, c, *({"_id": n, "u": n} for n in range(10, 200)))
        if is_ordered:
            c.indexes["_id_"].scan(b"", b"", limit=1)
        transaction = engine.transactions.begin()
        for record in c.scan(None, 150):
            transaction.delete(c, record)
        for n in range(-50, 100):
            transaction.insert(c, encode({"_id": n, "u": n}))
        changes = await transaction.compute_commit()
        with LoopWork() as work:
            transaction.commit("commitTransaction", SESSION, 1, changes)
        assert work.total < 700  # one call for each would add 150
        found = [entry for entry, _ in c.indexes["_id_"].scan(b"", b"", limit=1000)]
        assert found == [key(n) for n in (*range(-50, 100), *range(150, 200))]
        await engine.committed(engine.log_end)
        check_consistent(engine)

    run(main, SimDisk())


@pytest.mark.parametrize("is_decided", [True, False])
def test_a_checkpoint_waits_briefly_for_a_large_prepared_transaction(
    is_decided: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transactions, "_SMALL_STEPS", 0)

    async def main(world: World) -> None:
        engine, c = await indexed(world)
        await stage(engine, c, random.Random(1), 5).prepare("commitTransaction", SESSION, 1)
        before = engine.checkpointer.count
        engine.schedule.begin(engine.checkpoint, engine.state.prepared.large_ones_settled)
        engine.schedule.start()
        await asyncio.sleep(5)
        assert engine.checkpointer.count == before
        if is_decided:
            engine.writer.append_decision(SessionPart(SESSION, 1, []), Writes([]), "")
        await asyncio.sleep(5 if is_decided else 30)
        assert engine.checkpointer.count == before + 1

    run(main, SimDisk())


def test_an_abort_during_computing_changes_nothing() -> None:
    async def main(world: World) -> None:
        engine, c = await indexed(world)
        transaction, before = stage(engine, c, random.Random(1), 60), state_of(engine)
        computing = asyncio.create_task(hosted(transaction.compute_commit()))
        await asyncio.sleep(0)
        transaction.end()
        with pytest.raises(MongoError) as aborted:
            await computing
        assert aborted.value.code == 251
        assert state_of(engine) == before

    run(main, SimDisk())


@pytest.mark.parametrize("change", ["nothing", "_id", "unique key", "intent", "index", "options"])
def test_a_change_set_is_stale_after_a_conflicting_change(change: str) -> None:
    async def main(world: World) -> None:
        engine, c = await indexed(world)
        doc = {"_id": 50, "u": 50}
        rows = inserts(c, [encode(doc)], [doc])
        changes = ChangeSet(engine.writer, "insert", is_large=True).compute([rows])
        await put(engine, c, {"_id": 50 if change == "_id" else 60})
        if change == "unique key":
            await put(engine, c, {"_id": 51, "u": 50})
        elif change == "intent":
            engine.transactions.begin().insert(c, encode({"_id": 51, "u": 50}))
        elif change == "index":
            await engine.create_index(c, {"key": {"z": 1}, "name": "z"})
        elif change == "options":
            await engine.set_options(c, {"validator": {"z": 1}})
        with engine.unit() as unit:
            assert changes.is_current == (change == "nothing")
            if changes.is_current:
                unit.apply(changes)
            unit.commit()
        await engine.committed(engine.log_end)
        check_consistent(engine)
        expected = state_of(engine)
        await engine.close()
        assert state_of(await open_engine(world)) == expected

    run(main, SimDisk())
