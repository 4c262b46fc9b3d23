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


@pytest.mark.workload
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
