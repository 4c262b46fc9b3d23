"""A snapshot read has one time on several shards, and on every member of a shard."""

from __future__ import annotations

from sim.operations.scripted import DB, A, scripted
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


@scripted(members=3)
async def test_a_snapshot_session_outlasts_a_failover(cluster):
    await on_two_shards(cluster, numbered([1, 101]))
    find = {"find": "c", "sort": {"k": 1}, "readConcern": {"level": "snapshot"}}
    find["readConcern"]["atClusterTime"] = (await cluster.data(**find))["cursor"]["atClusterTime"]
    await cluster.data(update="c", updates=[{"q": {}, "u": {"$set": {"n": 1}}, "multi": True}])
    former = cluster.primary(A)
    await former.stop()
    others = [node.member for node in cluster.groups[A] if node is not former]
    await cluster.until(lambda: any(member.is_primary for member in others))
    assert await client_of(cluster).find_all(DB, find) == numbered([1, 101])


@scripted(members=3)
async def test_a_set_stops_keeping_history_after_its_snapshot_reads(cluster):
    members = [node.member for node in cluster.groups[A]]
    for member in members:
        member.parameters.values["minSnapshotHistoryWindowInSeconds"] = 5
    await on_two_shards(cluster, numbered([1]))
    await cluster.data(find="c", readConcern={"level": "snapshot"})
    await cluster.until(lambda: all(member.engine.versions.history_ms for member in members))
    await cluster.until(lambda: not any(member.engine.versions.history_ms for member in members))
