"""Paged collections in real processes: two shards, restarts, a migration, and a damaged file."""

from __future__ import annotations

import shutil
import signal

import pytest
from pymongo.errors import DuplicateKeyError, OperationFailure

from e2e.cluster.up import Cluster, signal_process

pytestmark = pytest.mark.long

COUNT = 24_000


def answers(events):
    report = [{"$group": {"_id": "$kind", "n": {"$sum": "$n"}}}, {"$sort": {"_id": 1}}]
    return [
        events.count_documents({"kind": 3}),
        [row["_id"] for row in events.find({"kind": 2}).sort("n", -1).limit(5)],
        events.find_one({"_id": 20_001}),
        list(events.aggregate(report)),
    ]


@pytest.mark.timeout(240)
def test_a_sharded_collection_that_exceeds_the_cache(tmp_path):
    cluster = Cluster(tmp_path / "d", "--shards", "2", "--cacheSizeMB", "1")
    with cluster, cluster.client() as client:
        events, admin = client.app.events, client.admin
        admin.command("balancerStop")
        admin.command("enableSharding", "app", primaryShard="shard0")
        admin.command("shardCollection", "app.events", key={"_id": 1})
        admin.command("moveRange", "app.events", min={"_id": COUNT // 2}, toShard="shard1")
        events.create_index([("kind", 1), ("n", 1)])
        events.insert_many({"_id": n, "kind": n % 5, "n": n} for n in range(COUNT))
        client.app.other.insert_one({"_id": 1})
        expected = answers(events)
    assert expected[:2] == [COUNT // 5, [23_997, 23_992, 23_987, 23_982, 23_977]]
    assert len(list(tmp_path.glob("d/shard*/derived/collections/*.root"))) == 2

    with cluster, cluster.client() as client:
        events = client.app.events
        assert answers(events) == expected
        with pytest.raises(DuplicateKeyError):
            events.insert_one({"_id": 5})
        with client.start_session() as session, session.start_transaction():
            events.update_many(
                {"_id": {"$in": [2, 20_001]}}, {"$inc": {"n": COUNT}}, session=session
            )
        bounds = {"min": {"_id": COUNT // 2}, "max": {"_id": COUNT // 2 + 500}}
        client.admin.command("moveRange", "app.events", **bounds, toShard="shard0")
        expected = answers(events)
        assert expected[1][0] == 2
        for pid in cluster.tree():
            signal_process(pid, signal.SIGKILL)

    shutil.rmtree(tmp_path / "d/shard0-0/derived")
    (path,) = tmp_path.glob("d/shard1-0/data/app/events/*.jsonl")
    with cluster, cluster.client() as client:
        assert answers(client.app.events) == expected
        assert client.app.command("validate", "events")["valid"]

    path.write_bytes(path.read_bytes().replace(b'"n":23000}', b'"n":23001}'))
    with cluster, cluster.client() as client:
        assert not client.app.command("validate", "events")["valid"]  # reads use the blocks
        with pytest.raises(OperationFailure, match=f"{path.name}:11002") as error:
            client.app.events.find_one({"_id": 23_000})
        assert error.value.code == 301
        assert client.app.events.find_one({"_id": 23_001})["n"] == 23_001
        assert client.app.other.find_one() == {"_id": 1}
        assert not client.app.command("validate", "events")["valid"]
