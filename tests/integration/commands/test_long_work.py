"""Long work ends, and takes the same paths as short work of its kind."""

import asyncio

import pytest

from psdb_base.scheduling.pausing import Pause
from support.stall_kit import on_deployment

STEPS = {"$map": {"input": {"$range": [0, {"$add": ["$$this", 300]}]}, "in": {"$abs": "$$this"}}}
LONG_LOOP = {"$size": {"$filter": {"input": {"$range": [0, 900]}, "cond": {"$size": STEPS}}}}


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [
        {"find": "view"},
        {"aggregate": "c", "pipeline": [{"$changeStream": {}}], "cursor": {}},
        {"update": "c", "updates": [{"q": {"k": 1, "$expr": "$$n"}, "u": {"$set": {"a": 1}}}]},
    ],
    ids=lambda command: next(iter(command)),
)
def test_a_long_loop_in_let_pauses(command):
    async def scenario(server):
        await server.spread("k")
        await server.run({"create": "view", "viewOn": "c", "pipeline": []})
        await server.run(command | {"let": {"n": LONG_LOOP}})  # it fails where it cannot pause

    on_deployment(scenario, shards=2)


@pytest.mark.long
@pytest.mark.parametrize("scripting", [False, True])
@pytest.mark.parametrize("kind", ["count", "updateMany", "updateOne"])
def test_a_slow_filter_ends_although_its_document_keeps_changing(kind, scripting):
    votes = {"$filter": {"input": {"$range": [0, "$votes"]}, "cond": {"$gte": ["$$this", 0]}}}
    query = {"$expr": {"$gt": [{"$size": votes}, 5]}}
    update = {"q": query, "u": {"$inc": {"seen": 1}}, "multi": kind == "updateMany"}
    view = {"update": "c", "updates": [{"q": {"_id": 0}, "u": {"$inc": {"views": 1}}}]}

    async def scenario(server):
        posts = [{"_id": n, "votes": 10 if n else 200_000} for n in range(20)]
        await server.run({"insert": "c", "documents": posts})
        command = {"count": "c", "query": query}
        if kind != "count":
            command = {"update": "c", "updates": [update]}
        slow, views = asyncio.ensure_future(server.run(command)), 0
        while not slow.done() and views < 500:
            views += (await server.run(view))["n"]
            await asyncio.wait([slow], timeout=0)
        assert 1 < views < 500
        assert slow.result()["n"] == (1 if kind == "updateOne" else 20)
        reply = await server.run({"find": "c", "filter": {"_id": 0}})
        (post,) = reply["cursor"]["firstBatch"]
        assert (post["views"], post.get("seen")) == (views, None if kind == "count" else 1)

    on_deployment(scenario, scripting=scripting)


@pytest.mark.long
@pytest.mark.parametrize(("change", "matches"), [({"views": 1}, 1), ({"votes": -199_999}, 0)])
@pytest.mark.parametrize("multi", [False, True])
def test_a_slow_filter_is_repeated_only_for_a_field_that_it_reads(multi, change, matches):
    votes = {"$filter": {"input": {"$range": [0, "$votes"]}, "cond": {"$gte": ["$$this", 0]}}}
    query = {"$expr": {"$gt": [{"$size": votes}, 5]}}
    update = {"update": "c", "updates": [{"q": query, "u": {"$inc": {"n": 1}}, "multi": multi}]}
    write = {"update": "c", "updates": [{"q": {"_id": 0}, "u": {"$inc": change}}]}

    async def scenario(server):
        await server.run({"insert": "c", "documents": [{"_id": 0, "votes": 200_000}]})
        before = Pause.count
        await server.run(update)
        alone, before = Pause.count - before, Pause.count
        slow = asyncio.ensure_future(server.run(update))
        while Pause.count == before:
            await server.run({"ping": 1})
            await asyncio.wait([slow], timeout=0)
        await server.run(write)
        assert (await slow)["n"] == matches
        assert Pause.count - before < 1.5 * alone

    on_deployment(scenario, scripting=True)


@pytest.mark.long
def test_the_statements_of_a_large_batch_are_prepared():
    updates = [
        {"q": {"k": n}, "u": {"$set": {"text": "x" * 500}}, "upsert": True} for n in range(600)
    ]

    async def scenario(server):
        await server.run({"createIndexes": "c", "indexes": [{"key": {"k": 1}, "name": "k"}]})
        assert (await server.run({"update": "c", "updates": updates}))["n"] == 600
        assert server.cluster.shard.optimizations.uses()["preparedStatements"] > 500

    on_deployment(scenario)
