"""Requests that admission control has queued: what passes them, and what ends them."""

from __future__ import annotations

import asyncio

import pytest
from bson.int64 import Int64

from sim.loop import SimLoop, run
from sim.test_bystanders import BUDGET, Incident, insert

pytestmark = pytest.mark.workload
SIZE = 100_000
UPDATE = {"updates": [{"q": {}, "u": {"text": "y" * SIZE}}]}


def play(script, *, sharded):
    async def main():
        incident = Incident(loop, int(sharded))
        await incident.cluster.start()
        for node in (incident.cluster.entry, incident.healthy[0]):
            node.node.server.admission.running.bytes_max = BUDGET
        await script(incident)

    run(loop := SimLoop(1), main())


async def create(incident, db, shard="shard0"):
    if incident.is_sharded:
        await incident.admin.command("admin", {"enableSharding": db, "primaryShard": shard})
    await incident.admin.command(db, insert(1))


async def block(incident, requests):
    """Send requests of which some must queue, and return their outcomes to come."""
    outcomes = asyncio.gather(*(incident.send(db, command) for db, command in requests))
    await asyncio.sleep(1.5)
    assert incident.cluster.entry.node.server.admission.running.queues
    return outcomes


async def lock(incident, names):
    """Block updates of these collections with one transaction."""
    await create(incident, "lock")
    for name in names:
        await incident.admin.command("lock", insert(1, insert=name))
    for at, name in enumerate(names):
        fields = in_transaction(incident.admin) | ({} if at else {"startTransaction": True})
        await incident.admin.command("lock", {"update": name, **UPDATE, **fields})
    return await block(incident, [("lock", {"update": name, **UPDATE}) for name in names])


def in_transaction(client):
    return {"lsid": client.lsid, "txnNumber": Int64(1), "autocommit": False}


@pytest.mark.parametrize("sharded", [False, True])
@pytest.mark.parametrize("name", ["killSessions", "killAllSessions"])
def test_killing_a_session_ends_its_queued_request(name, sharded):
    async def script(incident):
        await lock(incident, ["c"] * 12)
        lsid = incident.cluster.client("killed").lsid
        queued = await block(incident, [("lock", {"update": "c", **UPDATE, "lsid": lsid})])
        await incident.admin.command("admin", {name: [lsid] if name == "killSessions" else []})
        async with asyncio.timeout(1):
            assert await queued == [[11601]]

    play(script, sharded=sharded)


@pytest.mark.parametrize("sharded", [False, True])
def test_killing_a_queued_statement_aborts_its_transaction(sharded):
    async def script(incident):
        await create(incident, "d")
        node, fields = incident.cluster.entry.node, in_transaction(incident.admin)
        await incident.admin.command("d", insert(1, **fields, startTransaction=True))
        node.server.admission.running._try_grant = lambda _: False
        queued = await block(incident, [("d", insert(SIZE, **fields))])
        (op,) = (op for op in node.operations.running.values() if op.queued_with)
        node.operations.kill(op.opid)
        assert await queued == [[11601]]
        assert await incident.send("admin", {"commitTransaction": 1, **fields}) == [251]

    play(script, sharded=sharded)
