"""A user write block depends on the namespaces that a request writes."""

from __future__ import annotations

import pytest

from sim.operations.scripted import DB, NS, A, B, scripted

pytestmark = pytest.mark.slow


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
