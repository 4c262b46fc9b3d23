"""A shard belongs to the cluster from one time to another."""

from __future__ import annotations

from sim.operations.scripted import B, scripted
from sim.sharded import PORT


def adding(node, name="new"):
    return {"addShard": f"{name}/{node.name}:{PORT}"}


@scripted
async def test_a_set_that_cannot_reach_a_shard_is_not_added(cluster):
    new = await cluster.other_set("new")
    cluster.fabric.cut(new.name, cluster.primary(B).name)
    assert "cannot reach" in (await cluster.reply("admin", **adding(new))).get("errmsg", "")
    assert new.member.identity.shard_name is None
    cluster.fabric.heal()
    assert (await cluster.admin(**adding(new)))["shardAdded"] == "new"
