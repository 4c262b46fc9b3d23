"""The Raft driver: the log as it is passed to the core, and the execution of the core's output."""

from __future__ import annotations

import asyncio

import pytest
from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.errors import Code
from psdb_base.scheduling import pausing
from psdb_raft.messages import Append
from psdb_shardsvr.replication.config import MEMBER_IDS, ReplSetConfig
from psdb_shardsvr.replication.consensus.driver import Driver
from psdb_shardsvr.replication.consensus.raft_config import TICK_SECONDS, raft_config, with_configs
from psdb_store.log import applier
from psdb_store.log.segments import FORMAT
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.store_kit import check_consistent, open_engine, run
from support.work import LoopWork

SET_ID = ObjectId()


def _config(version: int, members: int) -> Document:
    document: Document = {
        "_id": "rs0",
        "version": version,
        "settings": {"replicaSetId": SET_ID},
        "members": [{"_id": number, "host": f"m{number}:1"} for number in range(members)],
        MEMBER_IDS: {str(number): f"id{number}" for number in range(members)},
    }
    return ReplSetConfig.parse(document).document(internal=True)


def test_a_lagging_peer_receives_each_configuration_in_old_entries() -> None:
    async def main(world: World) -> None:
        engine = await open_engine(world, alone=False)
        await engine.member.advance(1)
        engine.raft_log.advance_commit(engine.raft_log.begin_term(1))
        first = engine.writer.append_membership(_config(1, 1))
        engine.writer.append_noop()
        second = engine.writer.append_membership(_config(2, 2))
        engine.writer.append_noop()
        await engine.journal.settle()
        engine.raft_log.advance_commit(engine.log_end)
        await engine.checkpoint()
        await engine.close()

        engine = await open_engine(world, alone=False)
        driver = Driver(world, engine, "g")
        assert [index for index, _ in driver.core.configs] == [second], "not that of the manifest"
        lines = await engine.journal.read(0, engine.log_end, engine.log_end)
        message = Append(
            group="g",
            sender="id0",
            to="id1",
            term=1,
            previous_index=0,
            previous_term=0,
            last_index=engine.log_end,
            commit=engine.log_end,
        )
        sent_configs = with_configs(message, lines).configs
        assert [(index, len(fields["members"])) for index, fields in sent_configs] == [
            (first, 1),
            (second, 2),
        ]
        assert with_configs(message, lines[-1:]).configs == ()
        await engine.close()

    run(main, SimDisk(5))


@pytest.mark.parametrize("is_deposed", [False, True])
def test_a_new_leader_applies_a_large_entry_in_slices(
    monkeypatch: pytest.MonkeyPatch, is_deposed: bool
) -> None:
    monkeypatch.setattr(applier, "LARGE_ENTRY_BYTES", 10_000)
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 200)

    async def elected(driver: Driver) -> None:
        async with asyncio.timeout(60):
            while not driver.is_serving:
                driver.core.campaign_now()
                await asyncio.sleep(TICK_SECONDS)

    async def main(world: World) -> None:
        engine = await open_engine(world, alone=False)
        driver = Driver(world, engine, "g")
        membership = _config(1, 1)
        membership[MEMBER_IDS] = {"0": engine.member.id}
        driver.core.bootstrap(raft_config(ReplSetConfig.parse(membership)))
        driver.bootstrap(membership, FORMAT)
        driver.start()
        await elected(driver)
        engine.writer.refusal = None
        c = await engine.create_collection("d", "c", {})
        await engine.create_index(c, {"key": {"a": 1}, "name": "a"})
        for numbers in (range(-1, 0), range(500)):
            with engine.unit() as unit:
                for n in numbers:
                    unit.insert(c, encode({"_id": n, "a": [n, 0]}))
                unit.commit()
        driver.step_down(0, "test")
        assert c.count == 0
        if is_deposed:
            c.observers = (lambda _rid, _record: depose(),)

        def depose() -> None:
            c.observers = ()
            asyncio.get_running_loop().call_later(0, step_down)

        def step_down() -> None:
            counts.append(c.count)
            driver.step_down(0, "test")
            counts.append(c.count)

        counts: list[int] = []
        with LoopWork() as work:
            await elected(driver)
        assert (c.count, counts) == (501, [1, 0] if is_deposed else [])
        assert work.longest < work.total / 3
        check_consistent(engine)
        driver.close()
        await engine.close()

    run(main, SimDisk(5))


def test_seed_1338_a_leader_appends_nothing_after_stepping_down() -> None:
    """The core had stepped down but the engine had not, so an entry belonged to no term."""

    async def main(world: World) -> None:
        engine = await open_engine(world, alone=False)
        driver = Driver(world, engine, "g")
        membership = _config(1, 1)
        membership[MEMBER_IDS] = {"0": engine.member.id}
        driver.core.bootstrap(raft_config(ReplSetConfig.parse(membership)))
        driver.bootstrap(membership, FORMAT)
        driver.start()
        async with asyncio.timeout(60):
            while not driver.is_serving:
                driver.core.campaign_now()
                await asyncio.sleep(TICK_SECONDS)
        engine.writer.append_noop()
        driver.step_down(20, "test")
        refusal = engine.writer.refusal
        assert refusal is not None
        assert refusal.code == Code.NOT_WRITABLE_PRIMARY
        assert driver.core.log.last_index == engine.log_end
        await asyncio.sleep(TICK_SECONDS)
        driver.close()
        await engine.close()

    run(main, SimDisk(5))
