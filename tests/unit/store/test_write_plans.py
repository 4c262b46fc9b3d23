"""Planned writes have exactly the effects of ordinary ones, on a leader and on a follower."""

from __future__ import annotations

import asyncio
import math
import random
from typing import Any

import msgspec
import orjson
import pytest

from psdb_base import pausing
from psdb_base.bson_codec import encode
from psdb_base.errors import MongoError
from psdb_base.order import key
from psdb_base.pausing import hosted
from psdb_base.session_id import SessionId
from psdb_store.engine import Engine
from psdb_store.records.collection import Collection
from psdb_store.transactions.transaction import Transaction
from psdb_store.write_plan import WritePlan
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


@pytest.mark.parametrize("seed", sample(range(20), 2))
def test_a_planned_commit_equals_an_ordinary_one(seed: int) -> None:
    async def main(world: World, *, is_planned: bool) -> Any:
        options = {"changeStreamPreAndPostImages": {"enabled": True}} if seed % 2 else {}
        engine, c = await indexed(world, **options)
        transaction, before = stage(engine, c, random.Random(seed), 60), state_of(engine)
        plan = None
        if is_planned:
            planning = asyncio.create_task(hosted(transaction.plan_commit()))
            pauses = 0
            while not planning.done():
                assert state_of(engine) == before
                pauses += 1
                await asyncio.sleep(0)
            plan = planning.result()
            assert pauses > 5
            assert plan is not None
            assert plan.is_current
        transaction.commit("commitTransaction", SESSION, 1, plan)
        lines = await log_of(engine)
        check_consistent(engine)
        plain = {rid: record.is_plain for rid, record in c.records.items()}
        await check_follower(world, engine, lines)
        return state_of(engine)["d.c"], plain, orjson.loads(lines[-1])["effects"]

    planned = run(lambda world: main(world, is_planned=True), SimDisk())
    assert planned == run(lambda world: main(world, is_planned=False), SimDisk())


async def check_follower(world: World, leader: Engine, lines: list[bytes]) -> None:
    """A follower plans the last entry in slices, and shows none of it until it is applied."""
    follower = await open_engine(msgspec.structs.replace(world, disk=SimDisk()), alone=False)
    follower.raft_log.receive(lines)
    follower.raft_log.advance_commit(leader.log_end - 1)
    before = state_of(follower)
    with LoopWork() as work:
        await follower.state.applier.prepare(3)
    assert state_of(follower) == before
    with LoopWork() as rest:
        follower.raft_log.advance_commit(leader.log_end)
    assert max(work.longest, rest.total) < work.total / 3
    assert state_of(follower) == state_of(leader)
    check_consistent(follower)


def test_a_follower_that_is_elected_abandons_its_plan() -> None:
    async def main(world: World) -> None:
        leader, c = await indexed(world)
        stage(leader, c, random.Random(1), 60).commit("commitTransaction", SESSION, 1)
        follower = await open_engine(msgspec.structs.replace(world, disk=SimDisk()), alone=False)
        await follower.member.advance(5)
        follower.raft_log.receive(await log_of(leader))
        follower.raft_log.advance_commit(leader.log_end - 1)
        planning = asyncio.create_task(follower.state.applier.prepare(3))
        await asyncio.sleep(0)
        assert not planning.done()
        follower.raft_log.advance_commit(follower.raft_log.begin_term(5))
        await planning
        assert state_of(follower) == state_of(leader)
        check_consistent(follower)

    run(main, SimDisk())


def test_an_abort_during_planning_changes_nothing() -> None:
    async def main(world: World) -> None:
        engine, c = await indexed(world)
        transaction, before = stage(engine, c, random.Random(1), 60), state_of(engine)
        planning = asyncio.create_task(hosted(transaction.plan_commit()))
        await asyncio.sleep(0)
        transaction.end()
        with pytest.raises(MongoError) as aborted:
            await planning
        assert aborted.value.code == 251
        assert state_of(engine) == before

    run(main, SimDisk())


@pytest.mark.parametrize("change", ["nothing", "_id", "unique key", "intent", "index", "options"])
def test_a_plan_is_rejected_after_a_conflicting_change(change: str) -> None:
    async def main(world: World) -> None:
        engine, c = await indexed(world)
        doc = {"_id": 50, "u": 50}
        plan = WritePlan(engine.writer)
        plan.insert(c, encode(doc), doc)
        plan.changes.finish()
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
            assert unit.apply(plan) == (change == "nothing")
            unit.commit()
        await engine.committed(engine.log_end)
        check_consistent(engine)
        expected = state_of(engine)
        await engine.close()
        assert state_of(await open_engine(world)) == expected

    run(main, SimDisk())
