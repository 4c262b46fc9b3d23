"""A user write block depends on the namespaces that a request writes."""

from __future__ import annotations

import asyncio
from unittest.mock import patch

import pytest
from bson import Binary, DatetimeMS, Int64

from psdb_router.pipelines.output import PipelineOutput
from sim.operations.scripted import DB, NS, A, B, scripted


def pipeline(source, *stages):
    return {"aggregate": source, "pipeline": list(stages), "cursor": {}}


def bulk(ns):
    return {"bulkWrite": 1, "ops": [{"insert": 0, "document": {}}], "nsInfo": [{"ns": ns}]}


BLOCKED = [
    ("admin", pipeline("s", {"$out": {"db": DB, "coll": "t"}})),
    ("admin", pipeline("s", {"$merge": {"into": {"db": DB, "coll": "c"}}})),
    ("admin", pipeline(1, {"$documents": []}, {"$out": {"db": DB, "coll": "t"}})),
    ("admin", bulk(NS)),
    ("admin", {"renameCollection": NS, "to": f"{DB}.t", "dropTarget": True}),
    ("admin", {"renameCollection": f"{DB}.t", "to": f"{DB}.u"}),
    (DB, pipeline("c", {"$out": "t"})),
    (DB, {"findAndModify": "c", "remove": True}),
    (DB, {"create": "v", "viewOn": "c"}),
    (DB, {"createIndexes": "c", "indexes": [{"key": {"a": 1}, "name": "a"}]}),
    (DB, {"collMod": "c", "validator": {"a": 1}}),
    (DB, {"convertToCapped": "t", "size": 4096}),
    (DB, {"drop": "c"}),
    (DB, {"drop": "t"}),
    (DB, {"dropDatabase": 1}),
]
ON_MEMBER = [("admin", {"applyOps": [{"op": "i", "ns": NS, "o": {"_id": 7}}]})]
ON_ROUTER = [
    ("admin", {"shardCollection": f"{DB}.t", "key": {"_id": 1}}),
    ("admin", {"moveCollection": f"{DB}.t", "toShard": B}),
    ("admin", {"unshardCollection": NS, "toShard": B}),
]
ALLOWED = [
    ("admin", bulk("admin.s")),
    (DB, {"createRole": "r", "privileges": [], "roles": []}),
    (DB, {"createUser": "u", "pwd": "secret", "roles": ["r"]}),
    (DB, {"updateUser": "u", "roles": []}),
    (DB, {"dropUser": "u"}),
]


@pytest.mark.sweep
@pytest.mark.parametrize("is_routed", [False, True])
@scripted
async def test_every_way_to_write(cluster, is_routed):
    async def code(db, command):
        reply = await cluster.reply(db, client, **command)
        return (reply["cursor"]["firstBatch"][0] if reply.get("nErrors") else reply).get("code")

    client = cluster.inner if is_routed else cluster.direct(await cluster.other_set("plain"))
    await cluster.admin(shardCollection=NS, key={"_id": 1})
    await cluster.admin(moveRange=NS, min={"_id": "a"}, toShard=B)
    for db, name in ((DB, "c"), (DB, "t"), ("admin", "s")):
        await client.command(db, {"insert": name, "documents": [{"_id": name}]})
    await client.command("admin", {"setUserWriteBlockMode": 1, "global": True})
    for db, command in BLOCKED + (ON_ROUTER if is_routed else ON_MEMBER):
        assert await code(db, command) == 371, command
    for db, command in ALLOWED:
        assert await code(db, command) is None, command
    await cluster.admin(moveChunk=NS, find={"_id": "c"}, to=A)
    for name in "ct":
        assert await client.find_all(DB, {"find": name}) == [{"_id": name}]


BLOCK = {"setUserWriteBlockMode": 1, "global": True}


def update(query, change, name="c", **options):
    return {"update": name, "updates": [{"q": query, "u": {"$set": change}, **options}]}


@pytest.mark.long
@pytest.mark.parametrize("is_routed", [False, True])
@scripted
async def test_each_statement_that_would_write_has_its_own_error(cluster, is_routed):
    client = cluster.inner if is_routed else cluster.direct(await cluster.other_set("plain"))
    await cluster.shard(splits=[20])
    await cluster.move(20, B)
    documents = [{"_id": k, "k": k, "a": 1, "text": "x" * 2**20 * (k == 7)} for k in range(40)]
    await client.command(DB, {"insert": "c", "documents": documents})
    await client.command("admin", BLOCK)
    for command, failed in (
        ({"insert": "c", "documents": [{}, {}]}, [0]),
        ({"insert": "c", "documents": [{}, {}], "ordered": False}, [0, 1]),
        ({"insert": "new", "documents": [{}]}, [0]),
        (update({}, {"a": 2}, "new", upsert=True), [0]),
        (update({"k": 99}, {"a": 2}, upsert=True), [0]),
        (update({"_id": 7}, {"a": 2}), [0]),
        (update({"a": 1}, {"a": 2}), [0]),
        (update({}, {"a": 2}, multi=True), [0]),
        (update({"k": 99}, {"a": 2}), []),
        (update({}, {"a": 1}, multi=True), []),
        ({"delete": "c", "deletes": [{"q": {}, "limit": 0}]}, [0]),
        ({"delete": "c", "deletes": [{"q": {"_id": k}, "limit": 1} for k in (99, 1, 2)]}, [1]),
        ({"delete": "c", "deletes": [{"q": {"_id": 7}, "limit": 1}]}, [0]),
    ):
        errors = (await client.command(DB, command)).get("writeErrors", [])
        assert [(e["index"], e["code"]) for e in errors] == [(at, 371) for at in failed], command
    assert await client.find_all(DB, {"find": "c", "sort": {"_id": 1}}) == documents
    assert len((await client.command(DB, {"listCollections": 1}))["cursor"]["firstBatch"]) == 1


@pytest.mark.long
@pytest.mark.parametrize("keys", [[1], [1, 21]], ids=["one shard", "two shards"])
@scripted
async def test_the_block_waits_for_a_transaction_and_stops_a_running_update(cluster, keys):
    await cluster.shard([{"k": 1}, {"k": 21}], [20])
    await cluster.move(20, B)
    session = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1), "autocommit": False}
    first = update({"k": {"$in": keys}}, {"a": 1}, multi=True)
    await cluster.data(**first, **session, startTransaction=True)
    writer, operator = (cluster.router_client().inner for _ in range(2))
    waiting = asyncio.create_task(writer.command(DB, update({"k": 1}, {"a": 2})))
    await asyncio.sleep(1)
    blocking = asyncio.create_task(operator.command("admin", BLOCK))
    await asyncio.sleep(3)
    assert not blocking.done()
    await cluster.admin(commitTransaction=1, **session)
    await blocking
    assert (await cluster.data(count="c", query={"a": 1}))["n"] == len(keys)
    assert (await waiting)["writeErrors"][0]["code"] == 371


@pytest.mark.long
@scripted
async def test_documents_expire_only_after_the_block(cluster):
    index = {"key": {"at": 1}, "name": "at", "expireAfterSeconds": 5}
    await cluster.data(createIndexes="c", indexes=[index])
    now = DatetimeMS(cluster.primary(A).member.world.clock.now_ms())
    await cluster.data(insert="c", documents=[{"at": now}])
    await cluster.admin(**BLOCK)
    await asyncio.sleep(10)
    assert cluster.part(A).count == 1
    await cluster.admin(**BLOCK | {"global": False})
    await cluster.until(lambda: not cluster.part(A).count)


@pytest.mark.long
@pytest.mark.parametrize("is_filled", [False, True])
@scripted
async def test_a_running_out_keeps_its_target_and_leaves_nothing_behind(cluster, is_filled):
    await cluster.shard([{"k": 1}, {"k": 21}], [20])
    await cluster.move(20, B)
    await cluster.data(insert="target", documents=[{}])
    insert, operator = PipelineOutput._insert, cluster.router_client().inner

    async def insert_and_block(self, db, name, batch):
        if not is_filled:
            await operator.command("admin", BLOCK)
        await insert(self, db, name, batch)
        await operator.command("admin", BLOCK)

    stages = [{"$group": {"_id": "$k"}}, {"$out": "target"}]
    with patch.object(PipelineOutput, "_insert", insert_and_block):
        assert (await cluster.reply(DB, **pipeline("c", *stages))).get("code") == 371
    left = cluster.primary(A).member.engine.collections(DB)
    assert (len(left), (await cluster.data(count="target"))["n"]) == (2, 1)
