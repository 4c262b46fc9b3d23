"""A shard belongs to the cluster from one time to another."""

from __future__ import annotations

import asyncio

from sim.operations.scripted import DB, A, B, C, scripted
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


async def remove(cluster, *names):
    for name in names:
        await cluster.admin(removeShard=name)
        assert (await cluster.admin(removeShard=name))["state"] == "completed"


async def watch(cluster, **options):
    return await cluster.reply(DB, aggregate="c", pipeline=[{"$changeStream": options}], cursor={})


async def resumed(cluster, opened):
    """Return the events of a stream that must ask its driver to resume it."""
    more = await cluster.reply(DB, getMore=opened["cursor"]["id"], collection="c")
    assert more.get("errorLabels") == ["ResumableChangeStreamError"]
    again = await watch(cluster, resumeAfter=opened["cursor"]["postBatchResumeToken"])
    events = []
    for _ in range(3):
        more = await cluster.data(getMore=again["cursor"]["id"], collection="c")
        events += [event["operationType"] for event in more["cursor"]["nextBatch"]]
    return events


@scripted
async def test_a_stream_notices_that_the_only_shard_was_replaced(cluster):
    await remove(cluster, B, C)
    await cluster.data(create="c")
    opened = await watch(cluster)
    await cluster.admin(addShard=cluster.host_of(B), name=B)
    await cluster.admin(movePrimary=DB, to=B)
    await remove(cluster, A)
    await cluster.data(insert="c", documents=[{}])
    assert await resumed(cluster, opened) == ["insert"]


@scripted
async def test_a_stream_omits_what_a_set_did_before_it_joined(cluster):
    await cluster.data(create="c")
    opened, new = await watch(cluster), await cluster.other_set("new")
    await asyncio.sleep(2)  # the set's clock passes the stream's start
    for command in ({"insert": "c", "documents": [{}]}, {"dropDatabase": 1}):
        await cluster.direct(new).command(DB, command)
    await cluster.admin(**adding(new))
    await cluster.data(insert="c", documents=[{}])
    assert await resumed(cluster, opened) == ["insert"]


@scripted(members=2)
async def test_a_secondary_serves_the_data_that_its_set_has_brought(cluster):
    await remove(cluster, C)
    await cluster.direct(cluster.primary(C)).command("own", {"insert": "c", "documents": [{}]})
    await cluster.admin(addShard=cluster.host_of(C), name=C)
    count = {"count": "c", "$readPreference": {"mode": "secondary"}}
    assert (await cluster.inner.command("own", count))["n"] == 1
