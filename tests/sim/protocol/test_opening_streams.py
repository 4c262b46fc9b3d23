"""A change stream opens although the list of shards changes meanwhile."""

from __future__ import annotations

from sim.operations.scripted import DB, B, C, scripted
from sim.protocol.steps import client_of, held, numbered


@scripted
async def test_a_shard_leaves_while_a_stream_opens(cluster):
    client = client_of(cluster, second_router=True)
    watch = {"aggregate": "c", "pipeline": [{"$changeStream": {}}], "cursor": {}}
    async with held(cluster, cluster.primary(B), "aggregate", client.command(DB, watch)) as task:
        await cluster.admin(removeShard=C)
        assert (await cluster.admin(removeShard=C))["state"] == "completed"
    await cluster.data(insert="c", documents=numbered([1]))
    reply = await client.command(DB, {"getMore": task.result()["cursor"]["id"], "collection": "c"})
    assert [event["fullDocument"] for event in reply["cursor"]["nextBatch"]] == numbered([1])
