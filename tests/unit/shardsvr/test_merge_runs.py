"""`$merge` writes several documents in one unit, with the results of writing them one by one."""

import asyncio
import random

import pytest

from psdb_base.encoding import bson_codec
from psdb_base.scheduling import pausing
from psdb_shardsvr.writes import units
from support.stall_kit import on_deployment

ADD = [{"$set": {"n": {"$add": ["$n", "$$new.n"]}}}]
SLOW_ADD = [*ADD, {"$set": {"pad": {"$map": {"input": {"$range": [0, 200]}, "in": "$n"}}}}]
MODES = [
    {},
    {"whenMatched": "replace"},
    {"whenMatched": "keepExisting"},
    {"whenMatched": "fail"},
    {"whenMatched": ADD},
    {"whenMatched": [{"$set": {"k": "$$k"}}], "let": {"k": {"$ifNull": ["$u", 3]}}},
    {"whenNotMatched": "discard"},
    {"whenMatched": ADD, "whenNotMatched": "fail"},
]
INDEXES = [{"key": {name: 1}, "name": name, "unique": True, "sparse": True} for name in "ku"]


def merging(documents, **options):
    pipeline = [{"$documents": documents}, {"$merge": {"into": "c", **options}}]
    return {"aggregate": 1, "pipeline": pipeline, "cursor": {}}


async def stored(server):
    reply = await server.run({"find": "c", "batchSize": 1000})
    return reply["cursor"]["firstBatch"]


def document(rng, on):
    key = rng.randrange(12)
    fields = {"_id": key} if on == "_id" else {"_id": key + rng.choice([0, 0, 0, 20]), "k": key}
    others = {"n": rng.choice([1, 1.0, 2, "x"]), "u": rng.randrange(30), "o": {"a": [1]}, "b": None}
    return fields | {name: others[name] for name in rng.sample(list(others), rng.randrange(4))}


@pytest.mark.long
@pytest.mark.parametrize("on", ["_id", "k"])
def test_runs_agree_with_single_writes(monkeypatch, on):
    async def scenario(server):
        rng, results = random.Random(1), []
        for mode in MODES * 3:
            await server.run({"dropDatabase": 1})
            await server.run({"createIndexes": "c", "indexes": INDEXES})
            for options in ({}, mode):
                documents = [document(rng, on) for _ in range(rng.randrange(1, 20))]
                reply = await server.send(merging(documents, on=on, **options))
                results.append((reply.get("code"), reply.get("errmsg")))
            results.append(list(map(bson_codec.encode, await stored(server))))
            assert (await server.run({"validate": "c"}))["valid"]
        return results

    found = on_deployment(scenario)
    assert (None, None) in found
    monkeypatch.setattr(units, "DOCUMENTS_MAX", 1)
    assert found == on_deployment(scenario)


@pytest.mark.sweep("mode1")
@pytest.mark.parametrize("mode", [{}, {"whenMatched": "replace"}, {"whenMatched": ADD}])
def test_many_documents_share_a_log_entry(mode):
    async def scenario(server):
        log = server.cluster.shard.storage.engine.writer
        await server.run({"create": "c"})
        start = log.end
        for n in (1, 2):
            await server.run(merging([{"_id": key, "n": n} for key in range(200)], **mode))
        assert log.end - start <= 6
        assert {row["n"] for row in await stored(server)} == {3 if ADD in mode.values() else 2}

    on_deployment(scenario)


@pytest.mark.long
def test_concurrent_merges_lose_no_update(monkeypatch):
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 100)

    async def scenario(server):
        documents = [{"_id": key % 50, "n": 1, "pad": "x" * 2000} for key in range(100)]
        pauses = pausing.Pause.count
        await asyncio.gather(*[server.run(merging(documents, whenMatched=SLOW_ADD)) for _ in "abc"])
        assert pausing.Pause.count > pauses + 100
        assert [row["n"] for row in await stored(server)] == [6] * 50

    on_deployment(scenario)
