"""The router decodes at most the sort keys of the documents that it merges."""

import pytest

from psdb_base.encoding import bson_codec
from sim.operations.scripted import DB, B, scripted


@pytest.mark.sweep("projection2")
@pytest.mark.parametrize("projection", [{}, {"at": 1, "text": 1}, {"k": 0}])
@scripted
async def test_a_plain_merge_decodes_only_sort_keys(cluster, monkeypatch, projection):
    documents = [{"_id": n, "k": n % 2, "at": n, "text": "x" * 20_000} for n in range(12)]
    await cluster.shard(documents, [1])
    await cluster.move(1, B)
    decoded = []

    class Recorder:
        @staticmethod
        def decode(raw):
            decoded.append(bson_codec.decode(raw))
            return decoded[-1]

    for module in ("find_split", "merged_cursors"):
        monkeypatch.setattr(f"psdb_router.reads.{module}.bson_codec", Recorder)
    command = {"find": "c", "sort": {"at": -1}, "projection": projection}
    found = await cluster.inner.find_all(DB, command)
    assert [(row["at"], len(row["text"])) for row in found] == [
        (n, 20_000) for n in range(11, -1, -1)
    ]
    assert sorted(decoded, key=lambda row: row["at"]) == [{"at": n} for n in range(12)]


@pytest.mark.parametrize(
    ("stages", "count"),
    [([], 12), ([{"$skip": 3}], 9), ([{"$skip": 5}, {"$limit": 4}], 4), ([{"$skip": 12}], 0)],
)
@scripted
async def test_results_that_no_stage_reads_are_not_decoded(cluster, monkeypatch, stages, count):
    await cluster.shard([{"_id": n, "k": n % 2} for n in range(12)], [1])
    await cluster.move(1, B)
    monkeypatch.setattr("psdb_router.pipelines.shard_batches.bson_codec", None)
    pipeline = [{"$set": {"twice": {"$multiply": ["$_id", 2]}}}, {"$unwind": "$k"}, *stages]
    reply = await cluster.inner.command(DB, {"aggregate": "c", "pipeline": pipeline, "cursor": {}})
    found = reply["cursor"]["firstBatch"]
    assert len({row["_id"] for row in found}) == len(found) == count
    assert all(row["twice"] == 2 * row["_id"] for row in found)
