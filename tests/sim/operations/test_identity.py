"""A server belongs to one cluster, and a refused `addShard` changes nothing."""

from __future__ import annotations

import asyncio

import pytest

from psdb_router.heartbeat import PING_SECONDS
from psdb_server.peers.shards import connect_over_network
from sim.operations.scripted import DB, NS, A, B, C, scripted
from sim.workloads.replica_scenario import PORT
from sim.workloads.sharded import CONFIG

IDENTITY = {"find": "system.version", "filter": {"_id": "shardIdentity"}}


async def identity_of(cluster, node):
    return await cluster.direct(node).find_all("admin", IDENTITY)


async def forget_cluster_id(cluster, node):
    """Make a shard's identity that of version 0.3.0."""
    update = {"q": IDENTITY["filter"], "u": {"$unset": {"clusterId": 1}}}
    await cluster.direct(node).command("admin", {"update": "system.version", "updates": [update]})


@pytest.mark.long
@pytest.mark.parametrize("name", [None, "mine"])
@pytest.mark.parametrize("has_id", [True, False])
@scripted
async def test_a_second_cluster_cannot_take_a_shard(cluster, name, has_id):
    await cluster.shard([{"k": 1}, {"k": 15}], [10])
    await cluster.move(15, B)
    second = cluster.direct(await cluster.other_set(CONFIG, "second"))
    before = await identity_of(cluster, cluster.primary(B))
    if not has_id:
        await forget_cluster_id(cluster, cluster.primary(B))
    refusal = await cluster.reply("admin", second, addShard=cluster.host_of(B), name=name)
    assert refusal["code"] == 20
    assert "already contains sharding data" in refusal["errmsg"]
    assert await second.find_all("config", {"find": "shards"}) == []
    await cluster.until(lambda: cluster.primary(B).member.cluster_id)
    assert await identity_of(cluster, cluster.primary(B)) == before
    await cluster.move(15, C)
    assert (await cluster.data(count="c"))["n"] == 2


@pytest.mark.long
@scripted
async def test_a_shard_refuses_the_commands_of_another_cluster(cluster):
    second = await cluster.other_set(CONFIG, "second")
    peer = second.member.peers.peer(cluster.host_of(B))
    for command in ({"_shardsvrClearIdentity": 1}, {"dropDatabase": 1}):
        with pytest.raises(Exception, match=r"InconsistentShardIdentity \(154\)"):
            await second.run(peer.command("admin", command))
    older = connect_over_network(second.member.world, cluster.host_of(B))  # it names no cluster
    assert (await second.run(older.command("admin", {"shardingState": 1})))["shardName"] == B


@scripted
async def test_unsuitable_servers_are_refused_without_a_trace(cluster):
    before = await cluster.config("shards")
    namesake, plain = await cluster.other_set(A, "namesake"), await cluster.other_set("plain")
    plain.member.identity.has_role = False
    clashing = await cluster.other_set("clashing")
    for db in ("own", DB):
        await cluster.direct(clashing).command(db, {"create": "c"})
    for node, name, code in [(namesake, A, 20), (plain, "plain", 20), (clashing, "clashing", 96)]:
        assert (await cluster.reply("admin", addShard=f"{name}/{node.name}:{PORT}"))["code"] == code
        assert await identity_of(cluster, node) == []
    assert (await cluster.reply("admin", addShard=cluster.host_of(CONFIG)))["code"] == 96
    assert (await cluster.reply("admin", addShard=cluster.host_of(B), name=""))["code"] == 2
    assert await cluster.config("shards") == before
    assert [row["_id"] for row in await cluster.config("databases")] == [DB]


@pytest.mark.long
@pytest.mark.parametrize("then", ["nothing", "shutdown", "listing"])
@pytest.mark.parametrize("holds", ["chunk", "database"])
@scripted
async def test_a_router_that_missed_a_removal_finds_the_data(cluster, holds, then):
    await cluster.admin(movePrimary=DB, to=B)
    if holds == "chunk":
        await cluster.shard()
    idle = cluster.router_client().inner
    await idle.command(DB, {"insert": "c", "documents": [{"k": 1}]})
    await cluster.admin(movePrimary=DB, to=A)
    if holds == "chunk":
        await cluster.move(1, A, _waitForDelete=True)
    await cluster.admin(removeShard=B)
    assert (await cluster.admin(removeShard=B))["state"] == "completed"
    if then == "shutdown":
        cluster.primary(B).cut_power()
        await asyncio.sleep(PING_SECONDS + 1)
    elif then == "listing":
        await idle.command("admin", {"listDatabases": 1})
    assert (await idle.command(DB, {"insert": "c", "documents": [{"k": 2}]}))["n"] == 1
    assert [row["k"] for row in await idle.find_all(DB, {"find": "c"})] == [1, 2]


@scripted
async def test_a_removed_shard_can_join_another_cluster(cluster):
    await cluster.admin(removeShard=C)
    assert (await cluster.admin(removeShard=C))["state"] == "completed"
    second = await cluster.other_set(CONFIG, "second")
    await cluster.direct(second).command("admin", {"addShard": cluster.host_of(C)})
    assert cluster.primary(C).member.cluster_id == second.member.cluster_id
    assert (await cluster.reply("admin", addShard=cluster.host_of(C)))["code"] == 20


@pytest.mark.long
@scripted
async def test_a_shard_that_missed_its_removal_is_added_again_without_its_past(cluster):
    await cluster.shard([{"k": 15}], [10])
    await cluster.data(createIndexes="c", indexes=[{"key": {"x": 1}, "name": "x"}])
    await cluster.move(15, C)
    await cluster.move(15, A)
    cluster.primary(C).cut_power()
    await cluster.admin(removeShard=C)
    assert (await cluster.admin(removeShard=C))["state"] == "completed"
    await cluster.data(dropIndexes="c", index="x")
    await cluster.heal()
    assert (await cluster.admin(addShard=cluster.host_of(C), name="again"))["shardAdded"] == "again"
    await cluster.admin(moveChunk=NS, find={"k": 15}, to="again")
    assert cluster.indexes(C) == cluster.indexes(A)
    assert await cluster.owned() == {"again": 1}


@scripted
async def test_monitoring_finds_the_cluster(cluster):
    (version,) = await cluster.config("version")
    shard, config = (cluster.direct(cluster.primary(name)) for name in (B, CONFIG))
    assert (await identity_of(cluster, cluster.primary(B)))[0]["clusterId"] == version["clusterId"]
    assert (await shard.command("admin", {"shardingState": 1}))["clusterId"] == version["clusterId"]
    for client in (cluster.inner, shard, config):
        status = await client.command("admin", {"serverStatus": 1})
        assert status["sharding"]["configsvrConnectionString"] == cluster.host_of(CONFIG)
        hello = await client.command("admin", {"hello": 1})
        assert hello.get("configsvr") == (2 if client is config else None)
    await cluster.data(count="c")
    (member,) = (await cluster.admin(connPoolStats=1))["replicaSets"][A]["hosts"]
    assert (member["addr"], member["ok"], member["ismaster"]) == (f"{A}-0:{PORT}", True, True)


@pytest.mark.long
@scripted
async def test_config_servers_are_initiated_without_the_configsvr_field(cluster):
    second = cluster.direct(await cluster.other_set(CONFIG, "second"))
    assert (await second.command("admin", {"replSetGetConfig": 1}))["config"]["configsvr"] is True
