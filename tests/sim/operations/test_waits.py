"""`maxTimeMS` and `killOp` end every wait for another server, and a slow server fails nothing."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager

import pytest
from bson.int64 import Int64

from sim.operations.scripted import DB, NS, A, B, scripted

INSERT = {"insert": "c", "documents": [{"k": 1}]}
WRITES = [
    INSERT,
    {"update": "c", "updates": [{"q": {}, "u": {"$inc": {"n": 1}}}]},
    {"findAndModify": "c", "update": {"$inc": {"n": 1}}},
    {"create": "new"},
]
OUT = {"aggregate": "c", "pipeline": [{"$out": "copy"}], "cursor": {}}


@contextmanager
def suspended(cluster, *nodes):
    for node in nodes:
        cluster.loop.pause(node.owner)
    yield
    for node in nodes:
        cluster.loop.resume(node.owner)


async def ended(cluster, client, db, command, how, server=None):
    """Return the reply to a command that `maxTimeMS` or `killOp` ends after 0.3 seconds."""
    began = cluster.loop.time()
    limit = {"maxTimeMS": 300} if how == "maxTimeMS" else {"comment": "to kill"}
    reply = asyncio.ensure_future(cluster.reply(db, client, **command, **limit))
    if how == "killOp":
        await asyncio.sleep(0.3)
        node = server or next(each for each in cluster.routers if each.name == client._address[0])
        running = node.node.operations.running.values()
        (opid,) = [op.opid for op in running if op.command.get("comment") == "to kill"]
        await cluster.direct(node).command("admin", {"killOp": 1, "op": opid})
    await reply
    assert 0.29 < cluster.loop.time() - began < 0.7, command
    return reply.result()


HOW = pytest.mark.parametrize(("how", "code"), [("maxTimeMS", 50), ("killOp", 11601)])


@pytest.mark.long
@HOW
@scripted(members=3)
async def test_a_wait_for_a_write_concern_ends(cluster, how, code):
    primary = cluster.primary(A)
    client, (first, second) = cluster.direct(primary), set_without(cluster, primary)
    await client.command(DB, INSERT)
    with suspended(cluster, first):
        for command in [*WRITES, OUT]:
            all_three = command | {"writeConcern": {"w": 3}}
            reply = await ended(cluster, client, DB, all_three, how, primary)
            assert (reply["ok"], reply.get("n", 1), reply["writeConcernError"]["code"]) == (
                1,
                1,
                code,
            )
            assert reply["writeConcernError"]["errInfo"]["writeConcern"]["w"] == 3
    options = {"maxTimeMS": 300} if how == "maxTimeMS" else {"comment": "to kill"}
    for repeats, command in [(0, INSERT), (30, INSERT), (0, {"create": "other"})]:
        majority = command | {"writeConcern": {"w": "majority"}}
        for _ in range(repeats):  # until it takes the fast path
            await client.command(DB, majority | options)
        await asyncio.sleep(2)
        with suspended(cluster, first, second):
            reply = await ended(cluster, client, DB, majority, how, primary)
        assert (reply["ok"], reply.get("n", 1), reply["writeConcernError"]["code"]) == (1, 1, code)
    await asyncio.sleep(2)
    with suspended(cluster, first, second):
        read = {"find": "c", "readConcern": {"level": "linearizable"}}
        assert (await ended(cluster, client, DB, read, how, primary))["code"] == code
    assert primary.member.engine.collection(DB, "other") is not None


def set_without(cluster, node):
    return [each for each in cluster.groups[A] if each is not node]


@pytest.mark.long
@HOW
@scripted
async def test_a_wait_for_a_shard_ends(cluster, how, code):
    await cluster.shard([{"k": k} for k in range(400)], [10])
    await cluster.move(1, B)
    await cluster.data(insert="plain", documents=[{"_id": 0}])
    options = {"maxTimeMS": 300} if how == "maxTimeMS" else {"comment": "to kill"}
    lookup = {"find": "plain", "filter": {"_id": 0}, "limit": 1, "singleBatch": True}
    insert = {"insert": "plain", "documents": [{}]}
    session = {"lsid": cluster.inner.lsid, "txnNumber": Int64(1), "autocommit": False}
    for db, command, repeats in [
        (DB, lookup, 0),
        (DB, lookup, 30),
        (DB, insert, 0),
        (DB, insert, 30),
        (DB, {"count": "c"}, 0),
        (DB, {"aggregate": "c", "pipeline": [{"$count": "n"}], "cursor": {}}, 0),
        (DB, {"find": "c", "startTransaction": True, **session}, 0),
        (DB, {"createIndexes": "c", "indexes": [{"key": {"x": 1}, "name": "x"}]}, 0),
        (DB, {"dropIndexes": "c", "index": "x"}, 0),
        ("admin", {"listDatabases": 1}, 0),
        ("admin", {"balancerCollectionStatus": NS}, 0),
        ("admin", {"moveChunk": NS, "find": {"k": 15}, "to": B}, 0),
    ]:
        for _ in range(repeats):  # until the router relays it
            await cluster.inner.command(db, command | options)
        with suspended(cluster, cluster.primary(A)):
            reply = await ended(cluster, cluster.inner, db, command, how)
        assert (reply["writeErrors"][0] if command is insert else reply)["code"] == code, command
        await asyncio.sleep(1)
    await cluster.until(lambda: cluster.part(B).count == 400)  # the migration went on


@pytest.mark.sweep("silence-killOp-11601")
@HOW
@pytest.mark.parametrize("blocker", ["transaction", "fsync", "silence"])
@scripted
async def test_a_router_reports_an_interrupted_write_by_statement(cluster, blocker, how, code):
    """The replies are those of mongos 8.3, whether the shard or the router gives up first."""
    documents = [{"_id": k, "k": k} for k in range(-3, 4)]
    await cluster.shard(documents, [0])
    await cluster.move(-1, B)
    await cluster.data(insert="plain", documents=documents)
    shard = cluster.primary(A)

    def increment(*keys):
        return [{"q": {"k": k}, "u": {"$inc": {"n": 1}}} for k in keys]

    if blocker == "transaction":
        session = {
            "lsid": cluster.router_client().inner.lsid,
            "txnNumber": Int64(1),
            "autocommit": False,
        }
        await cluster.data(update="c", updates=increment(0), startTransaction=True, **session)
        await cluster.data(update="plain", updates=increment(0), **session)
    elif blocker == "fsync":
        await cluster.direct(shard).command("admin", {"fsync": 1, "lock": True})
    five, multi = increment(-1, 1, 0, 2, -2), [{"q": {}, "u": {"$inc": {"n": 1}}, "multi": True}]
    for command, count, failed in [
        ({"update": "plain", "updates": five}, 0, [0]),
        ({"update": "plain", "updates": five, "ordered": False}, 0, [0, 1, 2, 3, 4]),
        ({"update": "c", "updates": five}, 1, [1]),
        ({"update": "c", "updates": five, "ordered": False}, 2, [1, 2, 3]),
        ({"update": "c", "updates": multi}, 3, [0]),
        ({"delete": "c", "deletes": [{"q": {"k": 0}, "limit": 1}]}, 0, [0]),
    ]:
        silent = [shard] if blocker == "silence" else []
        with suspended(cluster, *silent):
            reply = await ended(cluster, cluster.inner, DB, command, how, None if silent else shard)
        errors = [(row["index"], row["code"]) for row in reply["writeErrors"]]
        assert (reply["ok"], reply["n"], errors) == (1, count, [(at, code) for at in failed])
        await asyncio.sleep(1)


@pytest.mark.long
@scripted
async def test_a_wait_for_the_fsync_lock_ends_at_the_time_limit(cluster):
    client = cluster.direct(cluster.primary(A))
    await client.command("admin", {"fsync": 1, "lock": True})
    began = cluster.loop.time()
    assert (await cluster.reply(DB, client, **INSERT, maxTimeMS=700))["code"] == 50
    assert cluster.loop.time() - began == pytest.approx(0.7, abs=0.05)


@pytest.mark.sweep("query0")
@pytest.mark.parametrize("query", [{}, {"k": {"$gt": 20}}])
@scripted
async def test_a_cursor_keeps_its_time_limit(cluster, query):
    await cluster.shard([{"k": k} for k in range(400)], [10])
    await cluster.move(1, B)
    cursor = (await cluster.data(find="c", filter=query, batchSize=1, maxTimeMS=500))["cursor"]
    began = cluster.loop.time()
    with suspended(cluster, cluster.primary(A)):
        assert (await cluster.reply(DB, getMore=cursor["id"], collection="c"))["code"] == 50
    assert cluster.loop.time() - began < 1


@pytest.mark.long
@HOW
@scripted
async def test_a_commit_completes_after_its_client_has_given_up(cluster, how, code):
    await cluster.shard(splits=[10])
    await cluster.move(15, B)
    session = {"lsid": cluster.inner.lsid, "txnNumber": Int64(1), "autocommit": False}
    await cluster.data(insert="c", documents=[{"k": 1}], startTransaction=True, **session)
    await cluster.data(insert="c", documents=[{"k": 15}], **session)
    with suspended(cluster, cluster.primary(B)):
        commit = {"commitTransaction": 1, **session}
        assert (await ended(cluster, cluster.inner, "admin", commit, how))["code"] == code
    await cluster.until(lambda: cluster.part(A).count == cluster.part(B).count == 1)


@pytest.mark.long
@pytest.mark.parametrize(("seconds", "ok"), [(5, 1), (12, 1), (40, 0)])
@scripted
async def test_a_slow_member_fails_no_request_within_the_limit(cluster, seconds, ok):
    await cluster.data(insert="c", documents=[{"k": k} for k in range(5)])
    cursor = (await cluster.data(find="c", batchSize=1))["cursor"]["id"]
    update = {"q": {}, "u": {"$inc": {"n": 1}}, "multi": True}

    async def send(after, db, **command):
        await asyncio.sleep(after)
        client = cluster.router_client().inner
        client._address = cluster.inner._address
        return await cluster.reply(db, client, **command)

    with suspended(cluster, cluster.primary(A), cluster.primary()):
        replies = asyncio.gather(
            send(0, DB, update="c", updates=[update]),
            send(0.1, DB, getMore=cursor, collection="c"),
            send(4.5, DB, update="c", updates=[update]),
            send(0, "admin", listShards=1),
        )
        await asyncio.sleep(seconds)
    assert [reply["ok"] and "writeErrors" not in reply for reply in await replies] == [ok] * 4
    if ok:
        assert {row["n"] for row in await cluster.inner.find_all(DB, {"find": "c"})} == {2}


@pytest.mark.long
@pytest.mark.parametrize("repeats", [0, 30])
@scripted
async def test_a_write_that_changes_nothing_advances_its_session(cluster, repeats):
    client = cluster.direct(cluster.primary(A))
    await client.command(DB, {"insert": "c", "documents": [{"_id": 1}]})

    async def update(identifier, number):
        statement = {"q": {"_id": identifier}, "u": {"$inc": {"n": 1}}}
        session = {"lsid": client.lsid, "txnNumber": Int64(number)}
        return await cluster.reply(DB, client, update="c", updates=[statement], **session)

    for number in range(repeats):
        await update(1, number)
    assert (await update(2, 80))["n"] == 0
    assert (await update(1, 70))["code"] == 225
    assert (await update(1, 81))["n"] == 1
