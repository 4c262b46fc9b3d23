"""A router chooses one time for a snapshot read on several shards."""

from __future__ import annotations

from sim.operations.scripted import DB, scripted
from sim.protocol.steps import client_of, numbered, on_two_shards


@scripted
async def test_a_snapshot_read_in_a_causal_session(cluster):
    await on_two_shards(cluster)
    written = await cluster.data(insert="c", documents=numbered([1, 101]))
    concern = {"level": "snapshot", "afterClusterTime": written["operationTime"]}
    find = {
        "find": "c",
        "sort": {"k": 1},
        "readConcern": concern,
        "$clusterTime": written["$clusterTime"],
    }
    assert await client_of(cluster, second_router=True).find_all(DB, find) == numbered([1, 101])
