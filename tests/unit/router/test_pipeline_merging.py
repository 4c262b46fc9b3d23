"""The router merges the shards' results with the answers of an unsharded collection."""

import asyncio
import random

import pytest

from psdb_query import pipeline_split
from psdb_query.context import DEFAULT_CONTEXT, CompileContext
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.sorting import compile_sort
from support.agg_world import batches
from support.stall_kit import on_deployment

RUNNING = {"sum": {"$sum": "$n", "window": {"documents": ["unbounded", 0]}}}
PIPELINES = [
    [{"$sort": {"n": -1, "_id": 1}}, {"$group": {"_id": "$o.g", "last": {"$last": "$_id"}}}],
    [{"$sort": {"o.g": 1, "_id": -1}}, {"$skip": 2100}, {"$limit": 3}],
    [{"$sort": {"_id": 1}}, {"$skip": 5}, {"$count": "n"}],
    [
        {"$setWindowFields": {"partitionBy": "$o.g", "sortBy": {"_id": 1}, "output": RUNNING}},
        {"$group": {"_id": "$o.g", "top": {"$max": "$sum"}}},
    ],
    [
        {
            "$facet": {
                "tags": [{"$unwind": "$tags"}, {"$sortByCount": "$tags"}],
                "n": [{"$count": "n"}],
            }
        }
    ],
]


@pytest.mark.long
def test_large_results_are_merged_like_those_of_one_collection():
    documents = [
        {"_id": key, "n": key % 7, "o": {"g": key % 5}, "tags": ["a", "b", "c"][: key % 4]}
        for key in range(-1100, 1100)
    ]

    async def scenario(server):
        await server.spread("_id")
        for name in ("c", "plain"):
            await server.run({"insert": name, "documents": documents})
        for pipeline in PIPELINES:
            sharded, plain = [
                await server.run(
                    {
                        "aggregate": name,
                        "pipeline": [*pipeline, {"$sort": {"_id": 1}}],
                        "cursor": {},
                    }
                )
                for name in ("c", "plain")
            ]
            assert sharded["cursor"]["firstBatch"] == plain["cursor"]["firstBatch"] != []

    on_deployment(scenario, shards=2)


@pytest.mark.parametrize(
    ("pipeline", "projection", "merges_columns"),
    [
        (PIPELINES[0], {"_id": True, "n": True, "o": True}, True),
        (PIPELINES[1], None, False),
        (PIPELINES[4], {"_id": False, "tags": True}, True),
    ],
)
def test_shards_send_only_the_fields_that_the_router_reads(pipeline, projection, merges_columns):
    compiled = compile_pipeline(pipeline, CompileContext(), database="d", collection="c")
    split = pipeline_split.split_pipeline(compiled)
    assert split.shard_pipeline[-1].get("$project") == projection
    assert split.merges_columns == merges_columns


@pytest.mark.long
def test_sorted_streams_merge_stably(monkeypatch):
    monkeypatch.setattr(pipeline_split, "_MERGED_BATCH", 4)
    rng, sorter = random.Random(1), compile_sort({"k": 1}, DEFAULT_CONTEXT)

    async def merged(parts):
        streams = [batches(part, rng.randint(1, 9)) for part in parts]
        return [
            row async for rows in pipeline_split.merge_streams(streams, sorter, {}) for row in rows
        ]

    for _ in range(200):
        parts = [
            [{"k": k, "from": (at, n)} for n, k in enumerate(sorted(rng.choices(range(6), k=size)))]
            for at, size in enumerate(rng.choices(range(20), k=rng.randint(1, 4)))
        ]
        expected = sorted((row for part in parts for row in part), key=lambda row: row["k"])
        assert asyncio.run(merged(parts)) == expected
