"""Repeated requests through a router reach the fast path of the shards, and keep its rules."""

from __future__ import annotations

import itertools

import pytest
from bson.binary import Binary
from bson.int64 import Int64

from parity.simulated import simulated

REPEATS = 30
SESSION = {"id": Binary(bytes(16), 4)}
MORE = {"$inc": {"n": 1}}


class Cluster:
    """Two shards. The first has the negative keys of `db.c`, and each has one document."""

    def __init__(self, deployment):
        self._deployment, self._client = deployment, deployment.client("client")
        self._numbers = map(Int64, itertools.count(1))
        self.run({"shardCollection": "db.c", "key": {"k": 1}}, "admin")
        self.run({"split": "db.c", "middle": {"k": 0}}, "admin")
        for key, shard in ((-1, "shard0"), (1, "shard1")):
            move = {"moveChunk": "db.c", "find": {"k": key}, "to": shard, "_waitForDelete": True}
            self.run(move, "admin")
        self.run({"insert": "c", "documents": [{"_id": k, "k": k, "n": 0} for k in (-1, 1)]})

    def run(self, command, db="db"):
        return self._deployment.loop.run_until_complete(self._client.command(db, command))

    def retryable(self, command):
        return {**command, "lsid": SESSION, "txnNumber": next(self._numbers)}

    def documents(self):
        return self.run({"find": "c", "sort": {"_id": 1}, "batchSize": 999})["cursor"]["firstBatch"]

    @property
    def fast_requests(self):
        return sum(each.optimizations.uses()["fastPath"] for each in self._deployment.primaries)


@pytest.fixture
def cluster():
    with simulated(sharded=True) as (deployment, _runner):
        yield Cluster(deployment)


@pytest.mark.sweep("command3-3-0")
@pytest.mark.parametrize(
    ("command", "requests", "inserted"),
    [
        ({"update": "c", "updates": [{"q": {"k": 1}, "u": MORE}]}, 1, 0),
        ({"update": "c", "updates": [{"q": {"_id": 1}, "u": MORE}]}, 3, 0),
        ({"findAndModify": "c", "query": {"k": 1}, "update": MORE}, 1, 0),
        ({"findAndModify": "c", "query": {"_id": 1}, "update": MORE}, 3, 0),
        ({"insert": "c", "documents": [{"k": 2}]}, 1, 1),
        ({"insert": "c", "documents": [{"k": 2}, {"k": 3}, {"k": -2}, {"k": 4}]}, 3, 4),
    ],
)
def test_a_retried_write_takes_effect_once(cluster, command, requests, inserted):
    for _ in range(REPEATS):
        cluster.run(cluster.retryable(command))
    write, before = cluster.retryable(command), cluster.fast_requests
    first = cluster.run(write)
    assert cluster.fast_requests - before == requests
    again = cluster.run(write)
    assert (again.get("n"), again.get("value")) == (first.get("n"), first.get("value"))
    documents = cluster.documents()
    assert len(documents) == 2 + inserted * (REPEATS + 1)
    assert documents[1]["n"] == (0 if inserted else REPEATS + 1)


@pytest.mark.long
def test_a_repeated_update_may_change_the_shard_key(cluster):
    def update(old, change):
        command = {"update": "c", "updates": [{"q": {"k": old, "_id": 1}, "u": change}]}
        return cluster.run(cluster.retryable(command))["nModified"]

    for n in range(REPEATS):
        assert update(1, {"k": 1, "n": n + 1}) == 1
    assert update(1, {"$set": {"k": 2}}) == update(2, {"k": -5}) == 1
    found = cluster.run({"find": "c", "filter": {"k": -5}})["cursor"]["firstBatch"]
    assert found == [{"_id": 1, "k": -5}]
    assert len(cluster.documents()) == 2


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [
        {"find": "c", "filter": {"k": {"$gt": -9}}, "sort": {"k": -1}, "limit": 5},
        {
            "aggregate": "c",
            "pipeline": [{"$match": {"k": {"$gt": -9}}}, {"$sort": {"k": -1}}, {"$limit": 5}],
            "cursor": {},
        },
    ],
)
def test_both_parts_of_a_scattered_read_are_prepared(cluster, command):
    for _ in range(REPEATS):
        cluster.run(command)
    before = cluster.fast_requests
    assert cluster.run(command)["cursor"]["firstBatch"][0]["k"] == 1
    assert cluster.fast_requests - before == 2
