"""The parts of a router's retryable batches, which differ in their number of statements."""

from __future__ import annotations

import random

import pytest
from bson import Int64
from pymongo import MongoClient

from e2e.cluster.up import Cluster

BATCHES = 40


@pytest.mark.long
def test_parts_of_any_length_take_the_fast_path_and_can_be_retried(tmp_path):
    rng, count = random.Random(1), 0
    with (
        Cluster(tmp_path / "data", "--shards", "2") as cluster,
        MongoClient(cluster.uri, maxPoolSize=1) as client,
        MongoClient(cluster.addresses("shard0")[0], directConnection=True) as shard,
        client.start_session() as session,
    ):
        client.admin.command("shardCollection", "db.c", key={"k": "hashed"})
        for number in range(1, BATCHES + 1):
            documents = [{"_id": count + n, "k": rng.random() * 1e6} for n in range(60 + number)]
            insert = {"insert": "c", "documents": documents, "ordered": False}
            count += len(documents)
            for attempt in range(1 + (number % 8 == 0)):
                reply = client.db.command(insert | {"txnNumber": Int64(number)}, session=session)
                assert reply["n"] == len(documents)
                assert sorted(reply.get("retriedStmtIds", ())) == list(range(reply["n"] * attempt))
        assert client.db.c.count_documents({}) == count
        uses = shard.admin.command("serverStatus")["load"]["optimizations"]
        assert uses["fastPath"] >= BATCHES // 2
