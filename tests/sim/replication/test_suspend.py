"""System suspend: the wall clock advances by hours while the monotonic clock stands still."""

from __future__ import annotations

import asyncio

import pytest
from bson.int64 import Int64

from psdb_base.documents.values import Document
from sim.cluster import SimCluster, SimNode
from sim.replicas import SimReplicas, set_of
from sim.script import play

HOURS_MS = 8 * 3_600_000


def _sleep(nodes: list[SimNode]) -> None:
    for node in nodes:
        node.machine.clock.skew_ms += HOURS_MS


def _count(client_lsid: Document) -> Document:
    return {
        "update": "c",
        "updates": [{"q": {"_id": 1}, "u": {"$inc": {"n": 1}}}],
        "lsid": client_lsid,
        "txnNumber": Int64(1),
    }


def test_a_write_retried_after_a_suspend_takes_effect_once() -> None:
    async def script(cluster: SimCluster) -> None:
        client = cluster.client()
        await client.command("db", {"insert": "c", "documents": [{"_id": 1, "n": 0}]})
        await client.command("db", _count(client.lsid))
        reply = await client.command("db", {"find": "c", "batchSize": 0, "lsid": client.lsid})
        _sleep(cluster.nodes)
        await asyncio.sleep(120)  # the servers have run their expiration passes
        assert (await client.command("db", _count(client.lsid)))["n"] == 1
        more = {"getMore": reply["cursor"]["id"], "collection": "c", "lsid": client.lsid}
        assert (await client.command("db", more))["cursor"]["nextBatch"] == [{"_id": 1, "n": 1}]

    play(script)


@pytest.mark.long
def test_session_records_expire_after_30_minutes_awake() -> None:
    async def script(cluster: SimCluster) -> None:
        client = cluster.client()
        await client.command("db", {"insert": "c", "documents": [{"_id": 1, "n": 0}]})
        await client.command("db", _count(client.lsid))
        sessions = cluster.shard.member.engine.sessions
        _sleep(cluster.nodes)
        await asyncio.sleep(28 * 60)
        assert len(sessions) == 1
        await asyncio.sleep(5 * 60)
        assert len(sessions) == 0

    play(script)


@pytest.mark.long
def test_a_replica_set_wakes_up_with_its_primary() -> None:
    async def script(replicas: SimReplicas) -> None:
        primary, term = replicas.primary(), set_of(replicas.primary()).term
        _sleep(replicas.nodes)
        await replicas.client.write("db", {"insert": "c", "documents": [{"_id": 1}]})
        await asyncio.sleep(60)
        assert (replicas.primary(), set_of(primary).term) == (primary, term)
        _sleep(replicas.others()[:1])  # a machine of its own
        await replicas.client.write("db", {"insert": "c", "documents": [{"_id": 2}]})
        await replicas.settled()
        assert (replicas.primary(), set_of(primary).term) == (primary, term)

    SimReplicas(3).run(script)
