"""Data directories that are set back, lost or damaged, and the delay of a delayed member."""

from __future__ import annotations

import asyncio

import pytest

from psdb_base.errors import MongoError
from sim.hosts import remedies
from sim.hosts.deployment import ARBITER, DELAY_SECONDS, DELAYED, admin
from sim.hosts.faults import name_of, restart, rotate_names
from sim.hosts.scripted import THREE, count_on, finding, insert, logged, play
from sim.replicas import set_of
from sim.workloads.replica_workload import DB
from support.sim_damage import PAGED, edit, expect_errors


def test_a_member_on_an_older_copy_of_its_directory_catches_up():
    async def script(trial, cluster, one, two, three):
        await insert(one)
        copy = two.machine.disk.copy()
        for _ in range(20):
            await insert(one)
        await asyncio.sleep(0.5)
        two.cut_power()
        two.machine.disk = copy
        await two.start()
        await asyncio.sleep(2)
        assert await count_on(two) == 21
        (line,) = logged(one, "older copy")
        assert cluster.host(two) in line
        three.cut_power()
        await insert(one)

    play(script, THREE)


@pytest.mark.long
@pytest.mark.parametrize("change", ["force", "rename", "remove and add", "force as the seed"])
def test_a_delayed_member_keeps_its_delay(change):
    async def script(trial, cluster, one, two, delayed):
        async def reconfigure(node, rows, **more):
            config = set_of(node).config.document()
            config |= {"members": rows, "version": config["version"] + 1}
            await admin(node, {"replSetReconfig": config, **more})

        def pass_time(seconds):
            for node in trial.nodes:
                node.machine.clock.skew_ms += 1000 * seconds

        await insert(one, 100)
        await asyncio.sleep(3)
        rows = set_of(one).config.document()["members"]
        if change == "remove and add":  # the removal is due before the drop
            await reconfigure(one, rows[:2])
        pass_time(DELAY_SECONDS)
        if change == "force as the seed":
            two.cut_power()
        await admin(one, {"drop": "docs"}, DB)
        if change == "rename":
            delayed.cut_power()
            trial.fabric.names.records |= {name_of(cluster, delayed): None, "new": delayed.name}
            rows[2]["host"] = cluster.host(delayed)
        if change == "force as the seed":
            one.cut_power()
            await two.start()
            await reconfigure(two, rows[1:], force=True)
        else:
            await reconfigure(one, rows, force=change == "force")
        for _ in range(2):
            await asyncio.sleep(5)
            await restart(delayed)
        await asyncio.sleep(5)
        assert [await count_on(node) for node in (two, delayed)] == [0, 100]
        await insert(cluster.groups["rs0"].primary)
        pass_time(DELAY_SECONDS)
        await asyncio.sleep(2)
        assert await count_on(delayed) == 1

    play(script, [{}, {}, DELAYED | {"votes": int(change == "force as the seed")}])


@pytest.mark.long
@pytest.mark.parametrize("voters", [3, 5])
def test_a_delayed_member_keeps_its_delay_at_a_lost_members_address(voters):
    async def script(trial, cluster, one, lost, delayed, *_):
        await insert(one)
        rotate_names(cluster, [lost, delayed])
        lost.wipe()
        await restart(lost, delayed)
        trial.may_need_operator += [cluster.groups["rs0"]] * (voters == 3)
        await trial.recover()
        assert [await count_on(node) for node in (lost, delayed)] == [1, 0]

    play(script, [{}, {}, DELAYED, {}, {}][:voters])


@pytest.mark.long
@pytest.mark.parametrize(
    ("members", "kind"),
    [(THREE, "lostVoters"), ([{}, {}, ARBITER], "noMajority"), ([{}, {}], "lostVoters")],
    ids=["copies of one", "emptied arbiter", "emptied second"],
)
def test_a_set_that_has_lost_a_needed_voter_waits_and_names_the_remedy(members, kind):
    async def script(trial, cluster, one, *others):
        await insert(one)
        for node in others:
            node.cut_power()
        await asyncio.sleep(2)
        lost = others if members is THREE else others[-1:]
        for node in lost:
            node.wipe(one if members is THREE else None)
        await restart(one, *lost)
        await asyncio.sleep(12)
        assert cluster.groups["rs0"].primary is None
        found = await finding(trial, one, kind)
        assert f"no longer at {cluster.host(lost[0])}" in found["cause"]
        status = await admin(one, {"replSetGetStatus": 1})
        assert found["remedy"] in status["members"][0]["infoMessage"]
        assert logged(one, "psdb status")
        assert all("me" not in node.node.describe_role("ismaster") for node in lost)
        (advice,) = await remedies.consult(cluster, cluster.groups["rs0"], one)
        await remedies.run_command(cluster, advice)
        await trial.recover()
        assert await count_on(others[0]) == 1

    play(script, members)


@pytest.mark.long
@pytest.mark.parametrize("is_running", [True, False])
def test_members_without_a_source_serve_their_undamaged_collections(is_running):
    async def script(trial, cluster, one, two, _arbiter):
        group = cluster.groups["rs0"]
        for name in "abc":
            await insert(one, 40, name, name="name", pad="x" * 200)
        await asyncio.sleep(1)
        for node, name in ((one, "a"), (two, "b")):
            await node.run(node.member.engine.checkpoint())
            expect_errors(node)
            if is_running:
                node.store_options = PAGED
                await restart(node)
                await asyncio.sleep(3)
            edit(node, f"/data/{DB}/{name}/", b'"name",', b'"nome",')
        if not is_running:
            await restart(one, two)
        else:  # reads use the blocks until the damage is known
            assert not (await admin(one, {"validate": "a"}, DB))["valid"]
        with pytest.raises(MongoError):
            await count_on(one, "a")
        await asyncio.sleep(15)
        for node, sound in ((one, "b"), (two, "a")):
            assert "psdb repair" in (await finding(trial, node, "damageWithoutSource"))["remedy"]
            assert await count_on(node, sound) == 40
        await insert(group.primary, 1, "c")
        await admin(group.primary, {"drop": "a"}, DB)  # which makes the first member a source
        await asyncio.sleep(1)
        await one.run(one.member.engine.checkpoint())
        await trial.recover()
        assert [await count_on(two, name) for name in "bc"] == [40, 41]

    play(script, [{}, {}, ARBITER])
