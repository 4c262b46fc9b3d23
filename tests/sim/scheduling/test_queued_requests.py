"""Requests that admission control has queued: what passes them, and what ends them."""

from __future__ import annotations

import asyncio

import pytest
from bson.int64 import Int64

from sim.loop import SimLoop, run
from support.sim_bystanders import BUDGET, Incident, insert

pytestmark = pytest.mark.long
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


async def is_served(incident, db):
    async with asyncio.timeout(1):
        return (await incident.cluster.client("bystander").command(db, insert(SIZE)))["n"] == 1


@pytest.mark.parametrize("sharded", [False, True])
def test_another_database_passes_a_transaction_that_blocks_many_collections(sharded):
    async def script(incident):
        await create(incident, "other")
        await lock(incident, [f"c{number}" for number in range(12)])
        assert await is_served(incident, "other")

    play(script, sharded=sharded)


def test_inserts_pass_the_blocked_updates_of_their_collection():
    async def script(incident):
        await lock(incident, ["c"] * 12)
        assert await is_served(incident, "lock")

    play(script, sharded=False)


@pytest.mark.parametrize("cause", ["concern", "silence"])
def test_a_router_serves_others_while_one_cause_blocks_many_databases(cause):
    async def script(incident):
        names, command = [f"d{number}" for number in range(12)], insert(SIZE)
        await create(incident, "other")
        for db in names:
            await create(incident, db, "shard1" if cause == "silence" else "shard0")
        if cause == "concern":
            command = await incident.concern(SIZE)
        else:
            incident.cluster.fabric.bytes_per_second["shard1-0"] = 1
        await block(incident, [(db, command) for db in names])
        assert await is_served(incident, "other")

    play(script, sharded=True)


@pytest.mark.parametrize("form", ["embedded", "sequence", "update", "findAndModify"])
def test_a_sharded_collection_is_served_on_the_shard_that_answers(form):
    def request(key):
        new = {"text": "x" * SIZE, "_id": key}
        return {
            "embedded": ({"insert": "s", "documents": [new]},),
            "sequence": ({"insert": "s"}, {"documents": [new]}),
            "update": ({"update": "s"}, {"updates": [{"q": {"_id": key}, "u": new}]}),
            "findAndModify": ({"findAndModify": "s", "query": {"_id": key}, "update": new},),
        }[form]

    async def script(incident):
        cluster, command = incident.cluster, incident.admin.command
        await create(incident, "d")
        await command("admin", {"shardCollection": "d.s", "key": {"_id": 1}})
        await command("admin", {"split": "d.s", "middle": {"_id": 0}})
        await command("admin", {"moveChunk": "d.s", "find": {"_id": 0}, "to": "shard1"})
        await command("d", *request(99))
        cluster.fabric.bytes_per_second["shard1-0"] = 1
        held = asyncio.gather(*(cluster.client("a").command("d", *request(n)) for n in range(12)))
        await asyncio.sleep(1)
        async with asyncio.timeout(1):
            assert "writeErrors" not in await command("d", *request(-1))
        assert cluster.entry.node.server.admission.running.queues
        assert not held.done()

    play(script, sharded=True)


@pytest.mark.parametrize("field", ["_id", "k"])
def test_a_lookup_passes_those_of_a_huge_document(field):
    async def script(incident):
        async def find(client, key):
            reply = await client.command("d", {"find": "c", "filter": {field: key}, "limit": 1})
            assert reply["cursor"]["firstBatch"] == [documents[key]]

        documents = [{"_id": 0, "k": 0}, {"_id": 1, "k": 1, "text": "x" * 2_100_000}]
        index = {"createIndexes": "c", "indexes": [{"key": {"k": 1}, "name": "k"}]}
        await incident.admin.command("d", index)
        await incident.admin.command("d", {"insert": "c", "documents": documents})
        clients = [incident.cluster.client("reader") for _ in range(2)]
        for client in clients * 3:  # so that they have templates
            await find(client, 0)
        pacer = incident.cluster.entry.node.server.admission.pacer
        pacer._spent_bytes = 2**30  # copies take no simulated time, so this prolongs a burst
        huge = asyncio.gather(*(find(client, 1) for client in clients))
        await asyncio.sleep(0.1)
        await find(incident.admin, 0)
        assert not huge.done()
        pacer._begin_burst()
        await huge

    play(script, sharded=False)
