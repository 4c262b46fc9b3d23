"""Reused and exchanged addresses, and names that resolve wrongly, slowly or not at all."""

from __future__ import annotations

import asyncio

import pytest

from psdb_base.errors import MongoError
from sim.hosts.deployment import ARBITER, DELAYED, Shape, admin
from sim.hosts.faults import name_of, restart, rotate_names
from sim.hosts.scripted import THREE, count_on, finding, insert, play
from sim.replicas import set_of
from sim.workloads.replica_workload import DB


@pytest.mark.parametrize("name", ["other", "rs0"])
def test_another_sets_primary_at_a_dead_members_address_changes_nothing(name):
    async def script(trial, cluster, one, two, dead):
        (stranger,) = trial.clusters[1].nodes
        trial.fabric.names.stale["", name_of(cluster, dead)] = stranger.name
        dead.cut_power()
        for node, state in ((one, 1), (two, 2)):
            found = await finding(trial, node, "wrongServer")
            assert (found["member"], found["severity"]) == (cluster.host(dead), "warning")
            status = await admin(node, {"replSetGetStatus": 1})
            assert (status["myState"], status["members"][2]["health"]) == (state, 0)
        await insert(one)
        assert stranger.member.is_primary

    play(script, THREE, Shape({name: [{}]}))


@pytest.mark.long
@pytest.mark.parametrize("seconds", [10, 45])
def test_a_set_recovers_from_stale_names_of_its_secondaries(seconds):
    async def script(trial, cluster, one, two, three):
        before = set_of(one).config
        for node, other in ((two, three), (three, two)):
            trial.fabric.names.stale["", name_of(cluster, node)] = other.name
        await restart(two, three)
        await asyncio.sleep(seconds)
        await trial.recover()
        assert not trial.remedies
        assert set_of(one).config.members == before.members
        assert (set_of(one).config.version == before.version) == (seconds == 10)

    play(script, THREE)


@pytest.mark.long
@pytest.mark.parametrize("third", [{}, ARBITER, DELAYED], ids=["voter", "arbiter", "delayed"])
def test_members_that_exchange_addresses_elect_a_primary(third):
    async def script(trial, cluster, one, two, three):
        await insert(one)
        rotate_names(cluster, [one, three])
        await restart(one, two, three)
        group = cluster.groups["rs0"]
        assert await trial.is_whole(cluster, group)
        for node in group.nodes:
            assert (await admin(node, {"hello": 1}))["me"] == cluster.host(node)
        assert await trial.within(40, lambda: set_of(three).logged_config == set_of(three).config)
        one.cut_power()
        await restart(two, three)  # the addresses are stored now, so they need no complete cycle
        assert await trial.within(10, lambda: group.primary)
        assert await count_on(group.primary) == 1
        await trial.recover()

    play(script, [{}, {}, third])


@pytest.mark.long
@pytest.mark.parametrize("members", [[{}], None], ids=["sets", "standalones"])
def test_shards_that_exchange_ip_addresses_are_found_again(members):
    async def script(trial, cluster, one):
        (other,) = cluster.groups["second"].nodes
        await insert(cluster.router, 20)
        trial.fabric.names.stale["", name_of(cluster, one)] = other.name
        trial.fabric.names.stale["", name_of(cluster, other)] = one.name
        await asyncio.sleep(1)
        await restart(one, other)
        await asyncio.sleep(2)
        with pytest.raises(MongoError):
            await count_on(cluster.router)
        await finding(trial, cluster.router, "wrongServer")
        await trial.recover()
        await insert(cluster.router, 20)
        assert await count_on(cluster.router) == 40
        await admin(cluster.router, {"shardCollection": f"{DB}.new", "key": {"_id": "hashed"}})

    play(script, Shape({"rs0": members, "second": members, "config": [{}]}))


@pytest.mark.long
@pytest.mark.parametrize("name", ["rs0", "config"])
def test_a_router_does_not_follow_a_namesake_of_another_cluster(name):
    async def script(trial, cluster, _):
        (own,), (namesake,) = (one.groups[name].nodes for one in trial.clusters)
        await insert(cluster.router)
        trial.fabric.names.stale["", name_of(cluster, own)] = namesake.name
        await restart(own)
        await asyncio.sleep(25)
        await trial.recover()
        await insert(cluster.router)
        assert [await count_on(one.router) for one in trial.clusters] == [2, 0]

    shape = Shape({"rs0": [{}], "config": [{}]})
    play(script, shape, shape)


@pytest.mark.long
def test_a_set_elects_a_primary_although_each_lookup_takes_long():
    async def script(trial, cluster, *nodes):
        trial.fabric.names.seconds = 12
        await restart(*nodes)
        assert await trial.within(16, lambda: cluster.groups["rs0"].primary)

    play(script, THREE)


@pytest.mark.long
def test_a_standalone_shard_that_becomes_a_replica_set_fails_over():
    async def script(trial, cluster, one):
        await insert(cluster.router, 5)
        nodes = [one, *trial.clusters[1].nodes]
        for node in nodes[1:]:
            node.wipe()
            node.make = one.make
        cluster.groups["rs0"].fields = {}
        await restart(*nodes)
        rows = [{"_id": n, "host": cluster.host(node)} for n, node in enumerate(nodes)]
        await admin(one, {"replSetInitiate": {"_id": "rs0", "members": rows}})
        assert await trial.within(30, lambda: len(set_of(one).config.voters) == 3)
        await admin(one, {"replSetStepDown": 60})
        await asyncio.sleep(12)
        await insert(cluster.router, 5)
        assert await count_on(cluster.router) == 10
        (row,) = (await admin(cluster.router, {"listShards": 1}))["shards"]
        assert row["host"] == "rs0/" + ",".join(map(cluster.host, nodes))

    play(script, Shape({"rs0": None, "config": [{}]}), Shape({"x": None, "y": None}))


async def move(cluster, node):
    """Give a one-member set a new name by force."""
    name = name_of(cluster, node)
    cluster.fabric.names.records |= {name: None, f"new-{name}": node.name}
    await restart(node)
    config = set_of(node).config.document()
    config["members"][0]["host"] = cluster.host(node)
    await admin(node, {"replSetReconfig": config, "force": True})


@pytest.mark.long
def test_add_shard_records_the_move_of_a_whole_cluster():
    async def script(trial, cluster, shard):
        await insert(cluster.router, 5)
        await move(cluster, shard)
        await move(cluster, *cluster.groups["config"].nodes)
        await restart(cluster.router)
        found = (await admin(cluster.router, {"psdbHealth": 1}))["findings"][0]
        assert (found["member"], "sh.addShard" in found["remedy"]) == ("rs0", True)
        await admin(cluster.router, {"addShard": f"rs0/{cluster.host(shard)}"})
        assert shard.member.config_host == cluster.connection_string(cluster.groups["config"])
        assert await count_on(cluster.router) == 5
        await admin(cluster.router, {"shardCollection": f"{DB}.new", "key": {"_id": 1}})

    play(script, Shape({"rs0": [{}], "config": [{}]}))


@pytest.mark.long
def test_a_copy_of_a_running_shard_cannot_take_its_place():
    async def script(trial, cluster, shard):
        (copy,) = trial.clusters[1].nodes
        copy.wipe(shard)
        copy.make = shard.make
        await move(cluster, copy)
        with pytest.raises(MongoError, match="is still running"):
            await admin(cluster.router, {"addShard": f"rs0/{cluster.host(copy)}"})

    play(script, Shape({"rs0": [{}], "config": [{}]}), Shape({"spare": None}))


@pytest.mark.long
@pytest.mark.parametrize("members", [[{}], None], ids=["set", "standalone"])
def test_an_unsharded_sets_secondary_is_not_taken_for_a_shard(members):
    async def script(trial, cluster, shard):
        await insert(cluster.router)
        trial.fabric.names.stale["", name_of(cluster, shard)] = trial.clusters[1].nodes[1].name
        await restart(cluster.router)
        with pytest.raises(MongoError):
            await count_on(cluster.router)
        await finding(trial, cluster.router, "wrongServer")

    play(script, Shape({"rs0": members, "config": [{}]}), [{}, {}])
