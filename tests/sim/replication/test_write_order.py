"""A write has run, or never will, when its client gets a `wtimeout` reply."""

from __future__ import annotations

import asyncio

from psdb_store.options import StoreOptions
from support.sim_members import command, ids, insert
from support.sim_replica_scripts import play

SHORT_WTIMEOUT = {"writeConcern": {"w": "majority", "wtimeout": 500}}
INSERT = {"insert": "c", "documents": [{"_id": 1}, {"_id": 101}], **SHORT_WTIMEOUT}
DELETE = {"delete": "c", "deletes": [{"q": {"_id": 1}, "limit": 1}]}


async def timed_out(replicas, node, body, db="db"):
    reply = await command(replicas, node, body | SHORT_WTIMEOUT, db)
    assert reply["writeConcernError"]["code"] == 64
    return reply


async def set_replication(replicas, node, *, is_on):
    node.member.parameters.values["enableTestCommands"] = True
    mode = "off" if is_on else "alwaysOn"
    await command(replicas, node, {"configureFailPoint": "stopReplProducer", "mode": mode})


@play({}, options=StoreOptions(uncommitted_bytes=1000))
async def test_backpressure_does_not_count_against_wtimeout(replicas, one):
    await insert(replicas, one, 0)
    await command(replicas, one, {"create": "load"}, "db")
    one.machine.disk.sync_seconds = 1
    load = {"insert": "load", "documents": [{"text": "x" * 100_000}] * 10}
    loads = asyncio.gather(*(command(replicas, one, load, "db") for _ in range(2)))
    await asyncio.sleep(0.2)
    assert (await timed_out(replicas, one, INSERT))["n"] == 2
    assert (await command(replicas, one, DELETE, "db"))["n"] == 1
    await loads
    assert ids(one) == {0, 101}


@play({}, {}, {}, options=StoreOptions())
async def test_a_slow_disk_cancels_no_insert_into_a_new_collection(replicas, *nodes):
    for node in nodes:
        node.machine.disk.sync_seconds = 1
    assert (await timed_out(replicas, nodes[0], INSERT))["n"] == 2


@play({}, {})
async def test_commands_that_wait_for_a_stalled_change_never_run(replicas, one, two):
    await command(replicas, one, {"insert": "kept", "documents": [{}]}, "db")
    await set_replication(replicas, two, is_on=False)
    out = {"aggregate": "kept", "pipeline": [{"$out": "out"}], "cursor": {}}
    for body in (out, INSERT, {"drop": "kept"}):
        reply = await timed_out(replicas, one, body)
        assert reply["writeConcernError"]["errmsg"].endswith("was not executed")
        assert not reply.get("n")
    await set_replication(replicas, two, is_on=True)
    await asyncio.sleep(5)
    assert [c.name for c in one.member.engine.collections("db")] == ["kept"]


@play({}, {})
async def test_a_delete_does_not_overtake_a_logged_rename(replicas, one, two):
    await command(replicas, one, INSERT | {"insert": "old"}, "db")
    await set_replication(replicas, two, is_on=False)
    await timed_out(replicas, one, {"renameCollection": "db.old", "to": "db.c"}, "admin")
    deleting = asyncio.ensure_future(command(replicas, one, DELETE, "db"))
    await asyncio.sleep(1)
    await set_replication(replicas, two, is_on=True)
    assert (await deleting)["n"] == 1
    assert ids(one) == {101}


@play({}, {}, options=StoreOptions(uncommitted_bytes=50_000))
async def test_updates_with_a_wtimeout_do_not_pile_up(replicas, one, two):
    await command(replicas, one, {"insert": "c", "documents": [{"text": "x" * 10_000}]}, "db")
    await set_replication(replicas, two, is_on=False)
    change = {"$inc": {"n": 1}}
    bodies = [
        {"update": "c", "updates": [{"q": {}, "u": change}]},
        {"findAndModify": "c", "update": change},
    ]
    writes = asyncio.gather(
        *(command(replicas, one, body | SHORT_WTIMEOUT, "db") for body in bodies * 10)
    )
    await asyncio.sleep(5)
    assert len(one.member.engine.versions.tail) < 8
    await set_replication(replicas, two, is_on=True)
    await writes
    assert (await command(replicas, one, {"distinct": "c", "key": "n"}, "db"))["values"] == [20]
