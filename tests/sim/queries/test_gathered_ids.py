"""Pipelines to which an index passes record ids, on a paged collection."""

from __future__ import annotations

import pytest

from psdb_shardsvr.pipelines import column_source
from psdb_store.columns import gathering
from psdb_store.options import StoreOptions
from support.sim_members import command
from support.sim_replica_scripts import play

COUNT = 3000
RANGE = {"$match": {"k": {"$gte": 10}}}
GROUP = {"$group": {"_id": "$v", "sum": {"$sum": "$k"}, "last": {"$last": "$_id"}}}
PIPELINES = [
    [{"$match": {"k": {"$gte": 10}, "v": 3}}],
    [RANGE, GROUP],
    [{"$match": {"k": {"$nin": [1500, 2200]}}}, GROUP],
    [{"$match": {"k": {"$gte": 10, "$not": {"$mod": [9, 1]}}}}, GROUP],
    [RANGE, {"$sort": {"v": -1}}, {"$limit": 200}],
    [RANGE, {"$sort": {"v": 1, "_id": -1}}],
    [RANGE, {"$set": {"w": {"$add": ["$v", 1]}}}, {"$sort": {"w": 1, "_id": 1}}, {"$limit": 50}],
    [{"$match": {"tags": {"$gte": 0}}}, GROUP],
    [{"$match": {"$or": [{"k": {"$lt": 2000}}, {"_id": {"$lt": 900}}]}}, GROUP],
    [{"$group": {"_id": "$k"}}],
    [{"$sort": {"k": 1}}, {"$group": {"_id": "$k", "v": {"$first": "$v"}}}],
]


@pytest.mark.long
def test_ids_give_the_answers_and_counts_of_records(monkeypatch):
    batches, batch_of = [], gathering.GatheringReader.gather_ids

    def noting(self, ids):
        batch = batch_of(self, ids)
        batches.append(type(batch.heap.chunk.records))
        return batch

    monkeypatch.setattr(gathering.GatheringReader, "gather_ids", noting)
    monkeypatch.setattr(column_source, "_BATCH_ROWS", 512)
    monkeypatch.setattr(column_source, "_STEP_ROWS", 512)

    @play({}, options=StoreOptions(eager_documents=0, unpaged_ratio=0))
    async def scenario(replicas, one):
        async def run(db="db", **body):
            reply = await command(replicas, one, body, db)
            assert reply["ok"], reply
            return reply

        async def answer(pipeline, disabled):
            batches.clear()
            one.member.engine.record_cache.make_room(10**9)
            # These ranges are broad enough for a column scan to replace the index.
            await run("admin", setParameter=1, disabledOptimizations=[*disabled, "broadScans"])
            reply = await run(aggregate="c", pipeline=pipeline, cursor={"batchSize": COUNT + 1})
            profile = await run(find="system.profile", filter={"ns": "db.c"})
            noted = profile["cursor"]["firstBatch"][-1]
            return reply["cursor"]["firstBatch"], noted["keysExamined"], noted["docsExamined"]

        documents = [
            {"_id": n, "k": n * 617 % COUNT, "v": n % 7, "tags": [n % 5, n % 11]}
            for n in range(COUNT)
        ]
        await run(insert="c", documents=documents)
        await run(createIndexes="c", indexes=[{"key": {k: 1}, "name": k} for k in ("k", "tags")])
        await one.member.engine.checkpoint()
        await run(profile=2)
        for pipeline in PIPELINES:
            expected = await answer(pipeline, ["gatheredColumns"])
            assert not batches
            assert await answer(pipeline, []) == expected
            assert gathering.PagedRows in batches, pipeline
        for pipeline in PIPELINES:  # last, because row code leaves the documents decoded
            assert (await answer(pipeline, []))[0] == (await answer(pipeline, ["vectorized"]))[0]

    scenario()


def test_idle_cursors_share_a_bound_on_their_ranges(monkeypatch):
    ranges, read_range = [], gathering.GatheringReader._read_range

    def noting(self, *arguments):
        ranges.append(read_range(self, *arguments))
        return ranges[-1]

    monkeypatch.setattr(gathering.GatheringReader, "_read_range", noting)
    monkeypatch.setattr(gathering, "_ALL_RANGES_BYTES_MAX", 50 * COUNT)
    monkeypatch.setattr(column_source, "_BATCH_ROWS", 256)
    monkeypatch.setattr(column_source, "_STEP_ROWS", 256)

    @play({}, options=StoreOptions(eager_documents=0, unpaged_ratio=0))
    async def scenario(replicas, one):
        async def run(**body):
            return await command(replicas, one, body, "db")

        keys = [n * 617 % COUNT for n in range(COUNT)]
        await run(insert="c", documents=[{"k": k, "v": 2 * k} for k in keys])
        await run(createIndexes="c", indexes=[{"key": {"k": 1}, "name": "k"}])
        await one.member.engine.checkpoint()
        pipeline, results = [RANGE, {"$project": {"_id": 0, "w": {"$add": ["$v", 1]}}}], {}
        for _ in range(5):
            reply = await run(aggregate="c", pipeline=pipeline, cursor={"batchSize": 1500})
            results[reply["cursor"]["id"]] = reply["cursor"]["firstBatch"]
        assert [bool(each.columns) for each in ranges] == [False] * 3 + [True] * 2
        for id_, documents in 3 * [*results.items()]:
            one.member.engine.record_cache.make_room(10**9)
            reply = await run(getMore=id_, collection="c", batchSize=500)
            documents.extend(reply["cursor"]["nextBatch"])
        assert [*results.values()] == [[{"w": 2 * k + 1} for k in range(10, COUNT)]] * 5

    scenario()
