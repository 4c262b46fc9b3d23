"""A forced configuration takes over the writes of every running member, or is refused."""

from __future__ import annotations

import asyncio
import contextlib
from unittest import mock

import pytest

from psdb_base.errors import MongoError
from sim.hosts.deployment import DELAYED, HIDDEN, Shape, force
from sim.hosts.faults import as_standalone, build_index_alone, restart
from sim.hosts.scripted import THREE, count_on, insert, play
from sim.replicas import set_of

pytestmark = pytest.mark.long


async def expect_refusal(node, *numbers, naming="rs0-[01]"):
    with pytest.raises(MongoError, match=f": {naming}.* would discard") as refusal:
        await force(node, *numbers)
    assert refusal.value.code == 103


@pytest.mark.parametrize("listed", [(), (2,)], ids=["all", "alone"])
@pytest.mark.parametrize("departure", ["standalone", "key"])
def test_a_member_that_has_left_cannot_replace_the_set(departure, listed):
    async def script(_trial, _cluster, one, _two, three):
        if departure == "key":
            three.machine.keys = (b"another",)
            await restart(three)
        else:
            await build_index_alone(three)
        await insert(one, 50)
        await asyncio.sleep(3)
        assert not any(found.command for found in three.node.findings())
        await expect_refusal(three, *listed)
        three.machine.keys = one.machine.keys
        await restart(three)
        await asyncio.sleep(5)
        await insert(one)
        assert await count_on(one) == 51

    play(script, Shape({"rs0": THREE}, key=b"key"))


def test_a_superseded_member_cannot_replace_the_set():
    async def script(_trial, _cluster, one, two, three):
        two.cut_power()
        three.cut_power()
        await force(one, 0)
        await insert(one, 50)
        await three.start()
        await expect_refusal(three)
        await insert(one)
        assert await count_on(one) == 51

    play(script, THREE)


@pytest.mark.parametrize("on", [2, 3])
@pytest.mark.parametrize("fields", [HIDDEN, DELAYED], ids=["hidden", "delayed"])
def test_a_member_without_a_vote_hands_its_writes_over(fields, on):
    async def script(trial, cluster, one, two, three, nonvoter):
        rows = set_of(one).config.document()["members"]
        three.cut_power()
        await insert(one, 50)
        await asyncio.sleep(1)
        one.cut_power()
        two.cut_power()
        await restart(three, nonvoter)
        await expect_refusal(three, 2, naming=cluster.host(nonvoter))
        async with as_standalone(nonvoter):
            await expect_refusal(three, naming=cluster.host(nonvoter))
        with mock.patch.object(nonvoter.node.server, "connections_max", 0):
            await expect_refusal(three, 2, naming=cluster.host(nonvoter))
            await expect_refusal(three, naming=cluster.host(nonvoter))
        await force(cluster.nodes[on])
        assert await trial.within(20, lambda: three.member.is_primary)
        assert await count_on(three) == 50
        await trial.recover()
        assert set_of(three).config.document()["members"] == rows

    play(script, [*THREE, fields | {"votes": 0}])


@pytest.mark.parametrize("start_ms", range(0, 24, 2))
def test_an_omitted_primary_loses_no_write_that_races_with_the_force(start_ms):
    async def script(trial, cluster, one, _two, three):
        async def write():
            await asyncio.sleep(start_ms / 1000)
            count = 0
            with contextlib.suppress(MongoError, AssertionError):
                while count < 50:
                    await insert(one)
                    count += 1
            return count

        three.member.fail_points.configure("stopReplProducer", "alwaysOn", None)
        writing = asyncio.ensure_future(write())
        with contextlib.suppress(MongoError):
            await force(three, 2)
        acknowledged = await writing
        await asyncio.sleep(8)
        assert await count_on(cluster.groups["rs0"].primary) >= acknowledged

    play(script, THREE)
