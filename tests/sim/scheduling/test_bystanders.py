"""Clients that are held up for any combination of causes delay only their own work."""

from __future__ import annotations

import asyncio
import tracemalloc

import pytest

from sim.loop import SimLoop, run
from support.sim_bystanders import BUDGET, Incident, insert
from support.slices import sample

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", sample(range(24), 6))
def test_a_bystander_is_served_and_every_request_ends(seed):
    run(loop := SimLoop(seed), Incident(loop, seed).play())


def test_requests_for_a_dead_shard_fail_only_to_make_room():
    async def main():
        incident = Incident(loop, 1)
        await incident.cluster.start()
        await incident.admin.command("admin", {"enableSharding": "shard", "primaryShard": "shard1"})
        await incident.admin.command("shard", insert(1))
        command = await incident.shard(300_000)
        incident.cluster.entry.node.server.admission.running.bytes_max = BUDGET
        writes = [asyncio.ensure_future(incident.send("shard", command)) for _ in range(10)]
        await asyncio.sleep(5)
        assert [write.result() for write in writes if write.done()] == [[133]] * 9
        for node in incident.cluster.groups["shard1"]:
            await node.start()
        assert [] in await asyncio.gather(*writes)

    run(loop := SimLoop(1), main())


@pytest.mark.parametrize("form", ["embedded", "sequence", "findAndModify"])
def test_a_write_that_waits_for_replication_holds_no_documents(form):
    size, concern = 2_000_000, {"writeConcern": {"w": 3, "wtimeout": 60_000}}
    change, query = {"$set": {"text": "x" * size}}, {"_id": "absent"}
    statements = {"updates": [{"q": query, "u": change}]}
    arguments = {
        "embedded": ({"update": "c", **statements, **concern},),
        "sequence": ({"update": "c", **concern}, statements),
        "findAndModify": ({"findAndModify": "c", "query": query, "update": change, **concern},),
    }[form]

    async def main():
        incident = Incident(loop, 0)
        await incident.cluster.start()
        await incident.concern(0)
        await incident.admin.command("d", insert(1))
        tracemalloc.start()
        writes = asyncio.gather(
            *(incident.cluster.client("a").command("d", *arguments) for _ in range(10))
        )
        await asyncio.sleep(1)
        copies = sum(trace.size >= size for trace in tracemalloc.take_snapshot().traces)
        assert copies <= 2 + 10 * (form == "sequence")  # the clients keep their sequences
        assert not incident.cluster.entry.node.server.admission.running.held
        assert not writes.done()
        await incident.repairs[0]()
        assert not any("writeConcernError" in reply for reply in await writes)
        log = await incident.admin.command("admin", {"getLog": "slowQueries"})
        assert '"absent"' in log["log"][-1]

    try:
        run(loop := SimLoop(1), main())
    finally:
        tracemalloc.stop()
