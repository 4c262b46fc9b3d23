"""The router decodes only the sort keys of the documents that it merges."""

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
