"""A restore includes the changes of the topology between its backup and its time."""

from __future__ import annotations

import asyncio

import pytest

from psdb_world.hybrid_clock import timestamp_to_int
from sim.operations.scripted import DB, A, scripted
from sim.workloads.backups import RestoredCluster, sources_of, take_backup
from sim.workloads.replica_scenario import PORT


@pytest.mark.long
@scripted
async def test_a_new_shard_and_a_new_configuration_are_restored(cluster):
    await cluster.shard([{"_id": 1, "k": 1}])
    stored = await take_backup(cluster, cluster.router_client())
    node = await cluster.other_set("late")
    cluster.groups["late"] = [node]
    await cluster.admin(addShard=f"late/{node.name}:{PORT}", name="late")
    await cluster.move(1, "late")
    member = cluster.direct(cluster.primary(A))
    config = (await member.command("admin", {"replSetGetConfig": 1}))["config"]
    config["members"][0]["tags"] = {"rack": "2"}
    await member.command("admin", {"replSetReconfig": config | {"version": config["version"] + 1}})
    until = timestamp_to_int(cluster.primary(A).member.engine.state.last_time) + (5 << 32)
    await asyncio.sleep(25)
    nodes = [node for group in cluster.groups.values() for node in group]
    for one in [*nodes, *cluster.routers]:
        one.cut_power()
    copy = RestoredCluster(cluster, "copy")
    await copy.restore(stored, sources_of(nodes), until)
    client = await copy.start()
    await copy.recover()
    assert await client.inner.find_all(DB, {"find": "c"}) == [{"_id": 1, "k": 1}]
    config = (await cluster.direct(copy.groups[A][0]).command("admin", {"replSetGetConfig": 1}))[
        "config"
    ]
    assert config["members"][0]["tags"] == {"rack": "2"}
