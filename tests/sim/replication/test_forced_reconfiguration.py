"""Recovery from a lost majority: forced reconfiguration, new addresses and standalone starts."""

from __future__ import annotations

import asyncio
import contextlib
import random

import pytest

from psdb_base.errors import MongoError
from psdb_shardsvr.replication import states
from psdb_store.engine import Engine
from sim.client import ConnectionLost
from sim.loop import PowerLost
from sim.replicas import SimReplicas, address, set_of
from support.sim_members import command, force, ids, ids_in, insert, standalone
from support.slices import seeds


async def force_at_any_cost(replicas, on):
    """Force a configuration of all members, and empty each one whose writes prevent that."""
    while True:
        try:
            return await force(replicas, on, replicas.nodes)
        except MongoError as refusal:
            (ahead,) = [n for n in replicas.nodes if refusal.message.startswith(address(n))]
            ahead.wipe()
            await ahead.start()


async def ids_set_aside(node):
    async def read():
        engine = await Engine.open(node.member.world, "/data/rollback/1")
        await engine.close()
        return ids_in(engine)

    return await node.run(read())


async def lose_majority(replicas):
    """Leave one member, which lacks a write that the two lost ones have acknowledged."""
    primary, (survivor, other) = replicas.primary(), replicas.others()
    await insert(replicas, primary, "shared")
    await replicas.settled()
    survivor.cut_power()
    await insert(replicas, primary, "old")
    primary.cut_power()
    other.cut_power()
    await survivor.start()
    return survivor, [primary, other]


def test_a_returning_majority_cannot_overwrite_the_new_history():
    async def script(replicas):
        survivor, lost = await lose_majority(replicas)
        term = set_of(survivor).term
        await force(replicas, survivor, [survivor])
        assert set_of(survivor).is_primary
        assert set_of(survivor).term > term + 1000
        await insert(replicas, survivor, "new")
        for node in lost:
            await node.start()
        await replicas.until(lambda: all(set_of(node).state == states.REMOVED for node in lost))
        survivor.cut_power()
        for node in lost:  # they remember it without the survivor
            node.cut_power()
            await node.start()
        await asyncio.sleep(10)
        assert [set_of(node).state for node in lost] == [states.REMOVED] * 2
        await survivor.start()
        await replicas.until(lambda: set_of(survivor).is_primary)
        for node in lost:
            await replicas.until(lambda: not set_of(survivor).change_in_progress)
            config = (await command(replicas, survivor, {"replSetGetConfig": 1}))["config"]
            config["members"].append({"_id": replicas.nodes.index(node), "host": address(node)})
            config["version"] += 100
            await command(replicas, survivor, {"replSetReconfig": config})
        await replicas.settled()
        assert [ids(node) for node in replicas.nodes] == [{"shared", "new"}] * 3
        assert [await ids_set_aside(node) for node in lost] == [{"shared", "old"}] * 2

    SimReplicas(3).run(script)


@pytest.mark.long
def test_the_most_recent_survivor_is_the_seed_even_if_it_cannot_be_primary():
    async def script(replicas):
        primary, (behind, ahead, *rest) = replicas.primary(), replicas.others()
        behind.cut_power()
        await insert(replicas, primary, 1)
        await replicas.settled()
        for node in (primary, *rest):
            node.cut_power()
        await behind.start()
        before = behind.member.engine.member.id
        await force(replicas, behind, [behind, ahead], **{ahead.name: {"priority": 0}})
        await replicas.settled()
        assert replicas.primary() is behind
        assert (ids(behind), behind.member.engine.member.id) == ({1}, before)

    SimReplicas(5).run(script)


@pytest.mark.long
def test_a_locked_member_moves_its_files_aside_only_after_the_unlock():
    async def script(replicas):
        locked = replicas.primary()
        lost, behind = (node for node in replicas.nodes if node is not locked)
        behind.cut_power()
        await insert(replicas, locked, 1)
        locked.cut_power()
        lost.cut_power()
        await behind.start()
        await force(replicas, behind, [behind, locked])
        behind.cut_power()
        await locked.start()
        await command(replicas, locked, {"fsync": 1, "lock": True})
        await behind.start()
        await asyncio.sleep(20)
        assert not locked.machine.disk.exists("/data/rollback")
        await command(replicas, locked, {"fsyncUnlock": 1})
        await asyncio.sleep(20)
        assert await ids_set_aside(locked) == {1}

    SimReplicas(3).run(script)


def test_all_members_move_to_new_addresses():
    async def script(replicas):
        await insert(replicas, replicas.primary(), 1)
        old, new = list(replicas.nodes), [replicas.add_machine() for _ in range(3)]
        for source, target in zip(old, new, strict=True):
            source.cut_power()
            target.wipe(source)
            await target.start()
        await force(replicas, new[1], new)
        await replicas.settled()
        await insert(replicas, replicas.primary(), 2)
        await replicas.settled()
        assert [ids(node) for node in new] == [{1, 2}] * 3
        assert not any(node.machine.disk.exists("/data/rollback") for node in new)

    SimReplicas(3).run(script)


@pytest.mark.long
def test_forcing_a_copy_leaves_the_original_set_alone():
    async def script(replicas):
        primary = replicas.primary()
        await insert(replicas, primary, 1)
        copy, empty = replicas.add_machine(), replicas.add_machine()
        copy.wipe(primary)
        await copy.start()
        await empty.start()
        await force(replicas, copy, [copy, empty])
        await insert(replicas, copy, "copy")
        await asyncio.sleep(10)
        await insert(replicas, primary, 2)
        with pytest.raises(MongoError, match="has writes that"):
            await force(replicas, copy, replicas.nodes)
        assert (ids(primary), ids(empty)) == ({1, 2}, {1, "copy"})

    SimReplicas(3).run(script)


def test_a_refused_configuration_changes_nothing():
    async def script(replicas):
        primary, (first, second) = replicas.primary(), replicas.others()
        second.cut_power()
        for nodes, options, code in (
            ([primary], {}, 74),
            ([first, second], {first.name: {"priority": 0}}, 104),
            ([first], {first.name: {"_id": 9}}, 103),
            ([first, primary], {primary.name: {"arbiterOnly": True}}, 103),
        ):
            with pytest.raises(MongoError) as refusal:
                await force(replicas, first, nodes, **options)
            assert refusal.value.code == code
        await insert(replicas, primary, 1)

    SimReplicas(3).run(script)


@pytest.mark.long
def test_a_standalone_that_only_reads_rejoins_and_loses_its_uncommitted_entries():
    async def script(replicas):
        primary, others = replicas.primary(), replicas.others()
        await insert(replicas, primary, 1)
        for node in others:
            replicas.fabric.cut(primary.name, node.name)
        with pytest.raises(MongoError):
            await insert(replicas, primary, "uncommitted")
        primary.cut_power()
        await replicas.settled()
        replicas.fabric.heal()
        async with standalone(primary):
            await command(replicas, primary, {"fsync": 1})
            await asyncio.sleep(130)
            assert ids(primary) == {1, "uncommitted"}
        await primary.start()
        await replicas.settled()
        assert ids(primary) == {1}

    SimReplicas(3).run(script)


@pytest.mark.sweep("resynchronization")
@pytest.mark.parametrize("way_back", ["resynchronization", "seed"])
def test_a_standalone_that_wrote_rejoins_only_explicitly(way_back):
    async def script(replicas):
        primary, (node, other) = replicas.primary(), replicas.others()
        await insert(replicas, primary, 1)
        await replicas.settled()
        await node.stop()
        for id_ in ("alone", "again"):
            async with standalone(node):
                await insert(replicas, node, id_)
        await insert(replicas, primary, 2)
        await node.start()
        await force(replicas, other, replicas.nodes)  # that does not discard its writes either
        await asyncio.sleep(10)
        assert set_of(node).state == states.REMOVED
        assert (ids(node), ids(primary)) == ({1, "alone", "again"}, {1, 2})
        if way_back == "seed":
            with pytest.raises(MongoError, match="has writes that"):
                await force(replicas, node, replicas.nodes)
            await asyncio.gather(primary.stop(), other.stop())
            await force(replicas, node, replicas.nodes)
            await asyncio.gather(primary.start(), other.start())
        else:
            node.wipe()
            await node.start()
        await replicas.settled()
        expected = {1, "alone", "again"} if way_back == "seed" else {1, 2}
        assert [ids(one) for one in replicas.nodes] == [expected] * 3

    SimReplicas(3).run(script)


@pytest.mark.long
def test_a_standalone_can_become_the_seed_of_a_running_set_that_took_no_write():
    async def script(replicas):
        await insert(replicas, replicas.primary(), 1)
        await replicas.settled()
        await (node := replicas.primary()).stop()
        async with standalone(node):
            await insert(replicas, node, "alone")
        await asyncio.sleep(30)
        await node.start()
        await force(replicas, node, replicas.nodes)
        await replicas.settled()
        assert [ids(one) for one in replicas.nodes] == [{1, "alone"}] * 3

    SimReplicas(3).run(script)


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds("PSDB_FORCED_SEEDS", 3, 24))
def test_forced_reconfigurations_under_faults(seed):
    """Members fail and return around forces. The last force decides the history of all."""
    rng = random.Random(seed)
    failures = MongoError, ConnectionLost, PowerLost, TimeoutError

    async def step(replicas, number):
        node, roll = rng.choice(replicas.nodes), rng.random()
        if node.node is None:
            node.cut_power()
            if roll < 0.15:
                make = node.make
                try:
                    async with standalone(node):
                        await insert(replicas, node, number)
                finally:
                    if node.make is not make:
                        node.make = make
                        node.cut_power()
            await node.start()
        elif roll < 0.2:
            node.cut_power()
        elif roll < 0.35:
            node.cut_power_at(rng.randint(1, 12))
        elif roll < 0.45:
            replicas.fabric.cut(node.name, rng.choice(replicas.nodes).name)
        elif roll < 0.5:
            replicas.fabric.heal()
        elif roll < 0.7:
            others = [one for one in replicas.nodes if one is not node and rng.random() < 0.6]
            await force(replicas, node, [node, *others])
        else:
            for one in replicas.nodes:
                if one.node is not None and set_of(one).is_primary:
                    await insert(replicas, one, number)

    async def script(replicas):
        for number in range(50):
            with contextlib.suppress(*failures):
                async with asyncio.timeout(20):
                    await step(replicas, number)
            await asyncio.sleep(rng.choice([0, 0.01, 0.3, 2.5]))
        replicas.fabric.heal()
        for node in replicas.nodes:
            node.cut_power()
            await node.start()
        await asyncio.sleep(10)
        seed_node = rng.choice([n for n in replicas.nodes if set_of(n).config is not None])
        for node in replicas.nodes:
            if node is not seed_node and node.member.engine.log_end:
                if node.member.engine.has_standalone_writes or not set_of(node).set_id:
                    node.wipe()
                    await node.start()
        kept = ids(seed_node)
        await force_at_any_cost(replicas, seed_node)
        await replicas.settled()
        await insert(replicas, replicas.primary(), "last")
        await replicas.settled()
        assert ids(seed_node) > kept
        assert all(ids(node) == ids(seed_node) for node in replicas.nodes)
        assert len({node.member.engine.journal.end.hash for node in replicas.nodes}) == 1

    SimReplicas(rng.choice([3, 5]), seed).run(script)
