"""A write sees what any client can have seen of a cross-shard transaction."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import patch

import pytest

from psdb_shardsvr.transactions import prepare_conflicts
from sim.operations.scripted import DB, A, B, C, scripted
from sim.protocol.steps import (
    Transaction,
    client_of,
    fail_point,
    held,
    is_waiting,
    numbered,
    on_two_shards,
    stored,
)

LINEARIZABLE = {"readConcern": {"level": "linearizable"}}


def update(query, values, name="c", **options):
    return {"update": name, "updates": [{"q": query, "u": {"$set": values}, **options}]}


@asynccontextmanager
async def half_committed(cluster):
    """Commit on `A` but not on `B`, where 110 is inserted, 101 updated and 102 deleted."""
    await on_two_shards(cluster, numbered([101, 102, 103], n=0), unique=True)
    transaction = Transaction(cluster)
    await transaction.run(insert="c", documents=numbered([1, 110], n=0))
    await transaction.run(**update({"k": 101}, {"n": 1}))
    await transaction.run(delete="c", deletes=[{"q": {"k": 102}, "limit": 1}])
    async with held(
        cluster, cluster.primary(B), "_shardsvrDecideTransaction", transaction.commit()
    ):
        await cluster.until(lambda: cluster.part(A).count == 4)  # three of them are orphans
        yield


MERGE = [
    {"$documents": [{"k": 110, "n": 7}]},
    {
        "$merge": {
            "into": "c",
            "on": "k",
            "whenMatched": [{"$set": {"n": 7}}],
            "whenNotMatched": "fail",
        }
    },
]
WAITING = {
    "update": (update({"k": 110}, {"n": 7}), {"nModified": 1}),
    "without the key": (update({"n": 1}, {"n": 7}), {"nModified": 1}),
    "many": (update({"_id": {"$gt": 105}}, {"n": 7}, multi=True), {"nModified": 1}),
    "upsert": (update({"k": 110}, {"n": 7}, upsert=True), {"nModified": 1}),
    "no change of the old version": (update({"k": 101}, {"n": 0}), {"nModified": 1}),
    "delete": ({"delete": "c", "deletes": [{"q": {"_id": 110}, "limit": 1}]}, {"n": 1}),
    "findAndModify": (
        {"findAndModify": "c", "query": {"n": 1}, "remove": True},
        {"value": {"_id": 101, "k": 101, "n": 1}},
    ),
    "a deleted _id": ({"insert": "c", "documents": [{"_id": 102, "k": 120}]}, {"n": 1}),
    "a deleted key": ({"insert": "c", "documents": [{"_id": 120, "k": 102}]}, {"n": 1}),
    "$merge": ({"aggregate": 1, "pipeline": MERGE, "cursor": {}}, {"ok": 1}),
    "linearizable": ({"count": "c", "query": {"k": 110}, **LINEARIZABLE}, {"n": 1}),
    "linearizable, deleted": ({"count": "c", "query": {"k": 102}, **LINEARIZABLE}, {"n": 0}),
}


@pytest.mark.sweep
@pytest.mark.parametrize("case", WAITING)
@scripted
async def test_a_request_waits_for_a_version_that_it_could_match(cluster, case):
    command, expected = WAITING[case]
    async with half_committed(cluster):
        task = asyncio.ensure_future(cluster.data(**command))
        assert await is_waiting(task)
    assert (await task).items() >= expected.items()


@scripted
async def test_plain_reads_and_other_documents_do_not_wait(cluster):
    async with half_committed(cluster), asyncio.timeout(1):
        assert [row["k"] for row in await stored(cluster)] == [1, 101, 102, 103]
        for n in range(5, 10):  # the later ones take the fast path
            assert (await cluster.data(**update({"k": 103}, {"n": n})))["nModified"] == 1
        assert (await cluster.data(**update({"n": 9}, {"n": 4}, multi=True)))["nModified"] == 1
        assert (await cluster.data(count="c", query={"k": 103}, **LINEARIZABLE))["n"] == 1
        assert (await cluster.data(insert="c", documents=numbered([104])))["n"] == 1
        task = asyncio.ensure_future(cluster.data(**update({"k": 110}, {"n": 7})))
        await asyncio.wait([task], timeout=0.2)
    assert (await task)["nModified"] == 1


def aggregate(name, *stages):
    return {"aggregate": name, "pipeline": list(stages), "cursor": {}}


def joining(name):
    return {"$lookup": {"from": name, "localField": "k", "foreignField": "k", "as": "joined"}}


def bulk_update(query):
    operation = {"update": 0, "filter": query, "updateMods": {"$set": {"n": 7}}}
    return {"db": "admin", "bulkWrite": 1, "ops": [operation], "nsInfo": [{"ns": "e.u"}]}


@asynccontextmanager
async def undecided(cluster):
    """Like `half_committed`, for the unsharded collection `e.u` on `B`, which has views."""
    await cluster.admin(enableSharding="e", primaryShard=B)
    run = partial(cluster.reply, "e")
    await run(createIndexes="u", indexes=[{"key": {"k": 1}, "name": "k", "unique": True}])
    await run(insert="u", documents=numbered([101, 102, 103], n=0, s="a"))
    await run(insert="other", documents=numbered([103, 110]))
    await run(create="view", viewOn="u", pipeline=[{"$set": {"m": "$n"}}])
    await run(create="otherView", viewOn="other", pipeline=[joining("other")])
    await run(create="joinView", viewOn="other", pipeline=[joining("view")])
    await cluster.data(create="c")
    await cluster.data(find="c", readConcern={"level": "snapshot"})
    await run(find="u", readConcern={"level": "snapshot"})
    transaction = Transaction(cluster)
    await transaction.run(insert="c", documents=numbered([1]))
    await transaction.run("e", insert="u", documents=numbered([110], n=0, s="b"))
    await transaction.run("e", **update({"k": 101}, {"n": 1}, "u"))
    await transaction.run("e", delete="u", deletes=[{"q": {"k": 102}, "limit": 1}])
    async with held(
        cluster, cluster.primary(B), "_shardsvrDecideTransaction", transaction.commit()
    ):
        await cluster.until(lambda: cluster.part(A).count)
        yield


async def run_in(cluster, context, db="e", **command):
    """Run a command for a client that has seen the commit on `A`."""
    client = client_of(cluster)
    seen = await client.command(DB, {"find": "c"})
    concern = {"level": context, "afterClusterTime": seen["operationTime"]}
    if context == "transaction":
        transaction = Transaction(cluster, client=client)
        await transaction.run(find="c")
        reply = await transaction.run(db, **command)
        await transaction.run("admin", abortTransaction=1)
        return reply
    concern = LINEARIZABLE["readConcern"] if context == "linearizable" else concern
    return await cluster.reply(db, client, **command, readConcern=concern)


def outcome(reply):
    if "writeErrors" in reply or not reply["ok"]:
        return reply.get("writeErrors", [reply])[0]["codeName" if "codeName" in reply else "code"]
    if "nModified" in reply or "n" in reply:
        return reply.get("nModified", reply.get("n"))
    return reply["values"] if "values" in reply else [r["k"] for r in reply["cursor"]["firstBatch"]]


CASE_BLIND = {"collation": {"locale": "en", "strength": 1}}
JOINED = {"$match": {"joined.k": 110}}
READS = {  # the result, and whether it depends on the decision
    "another document": ({"find": "u", "filter": {"k": 103}}, [103], False),
    "an inserted one": ({"find": "u", "filter": {"k": 110}}, [110], True),
    "a deleted one": ({"find": "u", "filter": {"k": 102}}, [], True),
    "a new version": ({"distinct": "u", "key": "k", "query": {"n": 1}}, [101], True),
    "no version": ({"distinct": "u", "key": "k", "query": {"n": 2}}, [], False),
    "by chance": ({"find": "u", "filter": {"k": 102, "$sampleRate": 1e-9}}, [], True),
    "by $rand": (
        {"find": "u", "filter": {"k": 102, "$expr": {"$eq": [{"$rand": {}}, 0]}}},
        [],
        True,
    ),
    "by a collation": ({"find": "u", "filter": {"s": "B"}, **CASE_BLIND}, [110], True),
    "all": (aggregate("u", {"$sort": {"k": 1}}), [101, 103, 110], True),
    "after a sort": (aggregate("u", {"$sort": {"k": 1}}, {"$match": {"k": 103}}), [103], False),
    "a view": ({"find": "view", "filter": {"k": 103}}, [103], False),
    "a view's new field": ({"find": "view", "filter": {"m": 1}}, [101], True),
    "another join": (aggregate("u", {"$match": {"k": 103}}, joining("other")), [103], False),
    "another view": ({"find": "otherView"}, [103, 110], False),
    "a join": (aggregate("other", joining("u"), JOINED), [110], True),
    "a joining view": (aggregate("joinView", JOINED), [110], True),
    "a union": (aggregate("u", {"$match": {"k": 0}}, {"$unionWith": "u"}), [101, 103, 110], True),
}
WRITES = {
    "another document": (update({"k": 103}, {"n": 7}, "u"), 1, False),
    "an inserted one": (update({"k": 110}, {"n": 7}, "u"), 1, True),
    "in bulk, another": (bulk_update({"k": 103}), 1, False),
    "in bulk": (bulk_update({"k": 110}), 1, True),
    "a new key": ({"insert": "u", "documents": numbered([120])}, 1, False),
    "an inserted _id": ({"insert": "u", "documents": [{"_id": 110}]}, 11000, True),
    "an inserted key": (update({"k": 103}, {"k": 110}, "u"), 11000, True),
    "a deleted key": ({"insert": "u", "documents": [{"k": 102}]}, 1, True),
    "a deleted _id": ({"insert": "u", "documents": [{"_id": 102}]}, 1, True),
}


@pytest.mark.sweep
@pytest.mark.parametrize("context", ["transaction", "snapshot", "majority", "linearizable"])
@scripted
async def test_a_request_waits_exactly_if_its_result_depends_on_the_decision(cluster, context):
    cases = {**READS}
    if context == "transaction":
        del cases["a union"]  # which a transaction refuses
    async with undecided(cluster):
        tasks = {
            name: asyncio.ensure_future(run_in(cluster, context, **command))
            for name, (command, _, _) in cases.items()
        }
        await asyncio.wait(tasks.values(), timeout=2)
        waiting = {name: not task.done() for name, task in tasks.items()}
    found = {name: (outcome(await task), waiting[name]) for name, task in tasks.items()}
    assert found == {name: row[1:] for name, row in cases.items()}


@pytest.mark.sweep
@pytest.mark.parametrize("case", WRITES)
@scripted
async def test_a_transaction_writes_beside_a_prepared_one(cluster, case):
    command, expected, waits = WRITES[case]
    async with undecided(cluster):
        task = asyncio.ensure_future(run_in(cluster, "transaction", **command))
        assert await is_waiting(task) == waits
    assert outcome(await task) == expected


@pytest.mark.sweep
@pytest.mark.parametrize("kind", ["update", "$merge", "transaction"])
@scripted
async def test_an_unsharded_collection_through_another_router(cluster, kind):
    await on_two_shards(cluster)
    await cluster.admin(enableSharding="third", primaryShard=C)
    await cluster.inner.command("third", {"create": "c"})
    other = client_of(cluster, second_router=True)
    await other.command(DB, {"create": "u"})
    transaction = Transaction(cluster)
    await transaction.run(insert="c", documents=numbered([110]))
    await transaction.run(insert="u", documents=[{"_id": 1}])
    await transaction.run("third", insert="c", documents=[{}])
    clock = cluster.primary(C).member.clock
    clock.advance(clock.next() + (60 << 32))  # the commit time is later than any that `A` knows
    delay = {
        "failCommands": ["_shardsvrDecideTransaction"],
        "blockConnection": True,
        "blockTimeMS": 3000,
    }
    await fail_point(cluster, cluster.primary(A), "failCommand", failInternalCommands=True, **delay)
    commit = asyncio.ensure_future(transaction.commit())
    await cluster.until(lambda: cluster.part(B).count)
    command = update({"_id": 1}, {"n": 7}, "u")
    if kind == "$merge":
        merge = {"$merge": {"into": "u", "whenNotMatched": "discard"}}
        pipeline = [{"$documents": [{"_id": 1, "n": 7}]}, merge]
        command = {"aggregate": 1, "pipeline": pipeline, "cursor": {}}
    second = Transaction(cluster, client=other)
    await (second.run(**command) if kind == "transaction" else other.command(DB, command))
    assert (await commit)["ok"]
    if kind == "transaction":
        await second.commit()
    assert await stored(cluster, "u") == [{"_id": 1, "n": 7}]


SAME = {"find": "u", "filter": {"_id": 5}}
INSERTED = update({"_id": 1}, {"n": 7}, "u")
REINSERT = {"insert": "u", "documents": [{"_id": 6}]}
LATER = {  # the delay of the decision, the lead of its time, two statements, and the outcome
    "a prompt decision": (500, 60, SAME, INSERTED, 1),
    "after a join": (500, 60, aggregate("v", joining("w")), INSERTED, 1),
    "equal clocks": (3000, 0, SAME, INSERTED, 1),
    "a missed insert": (3000, 60, SAME, INSERTED, "WriteConflict"),
    "a missed delete": (3000, 60, SAME, {"find": "u", "filter": {"_id": 6}}, "WriteConflict"),
    "a freed key": (3000, 60, SAME, REINSERT, "WriteConflict"),
    "another document": (3000, 60, SAME, update({"_id": 5}, {"n": 7}, "u"), 1),
}


@pytest.mark.sweep
@pytest.mark.parametrize("case", LATER)
@scripted
async def test_a_later_statement_does_not_miss_a_commit(cluster, case):
    """The commit time is later than any that `A` knows, and the first statement has no conflict."""
    delay_ms, ahead_seconds, opening, statement, expected = LATER[case]
    for node in cluster.nodes:
        node.machine.clock.skew_ms, node.machine.clock.drift = 120_000, 0  # they differ at first
    await on_two_shards(cluster)
    await cluster.admin(enableSharding="third", primaryShard=C)
    await cluster.inner.command("third", {"create": "c"})
    other = client_of(cluster, second_router=True)
    await other.command(DB, {"insert": "u", "documents": [{"_id": 5}, {"_id": 6}]})
    first = Transaction(cluster)
    await first.run(insert="c", documents=numbered([110]))
    await first.run(insert="u", documents=[{"_id": 1}])
    await first.run(delete="u", deletes=[{"q": {"_id": 6}, "limit": 1}])
    await first.run("third", insert="c", documents=[{}])
    clock = cluster.primary(C).member.clock
    clock.advance(clock.next() + (ahead_seconds << 32) + 1000)
    delay = {"failCommands": ["_shardsvrDecideTransaction"], "blockTimeMS": delay_ms}
    delay |= {"blockConnection": True, "failInternalCommands": True}
    await fail_point(cluster, cluster.primary(A), "failCommand", **delay)
    commit = asyncio.ensure_future(first.commit())
    await cluster.until(lambda: cluster.part(B).count)
    second = Transaction(cluster, client=other)
    async with asyncio.timeout(1.5):
        assert (await second.run(**opening))["ok"]
    await commit
    for _ in range(3):  # the later ones could take the fast path
        assert (await second.run(**SAME))["ok"]
    assert outcome(await second.run(**statement)) == expected


@pytest.mark.long
@scripted
async def test_only_the_versions_that_a_filter_allows_are_examined(cluster):
    await on_two_shards(cluster, numbered([101], p=[0, 0], s="cat"))
    indexes = [{"key": {"p": "2d"}, "name": "p"}, {"key": {"s": "text"}, "name": "s"}]
    await cluster.data(createIndexes="c", indexes=indexes)
    transaction = Transaction(cluster)
    documents = numbered([1, *range(200, 300)], s="cat", a=[{"b": [1.0, "X"]}])
    await transaction.run(insert="c", documents=documents)
    modify = partial(cluster.reply, DB, findAndModify="c", update={"$inc": {"n": 1}}, maxTimeMS=200)
    text, prepared = {"$text": {"$search": "cat"}}, {"k": {"$gte": 200}}
    async with held(
        cluster, cluster.primary(B), "_shardsvrDecideTransaction", transaction.commit()
    ):
        for query in (text, {"p": {"$near": [0, 0]}}):
            reply = await modify(query={"k": {"$gt": 100, "$lt": 200}, **query})
            assert reply["value"]["k"] == 101
        with patch.object(prepare_conflicts, "_could_match", side_effect=AssertionError):
            assert (await modify(query={"s": "cat", "k": 101}))["value"]["n"] == 2
        for query in (text, {"a.b": 1}, {"a.0.b.1": "X"}):
            assert (await modify(query=prepared | query))["code"] == 50
        assert (await modify(query=prepared | {"a.b": "x"}))["value"] is None
        collation = {"locale": "en", "strength": 1}
        assert (await modify(query=prepared | {"a.b": "x"}, collation=collation))["code"] == 50
