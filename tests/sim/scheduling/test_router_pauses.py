"""A pause on a router can end its operation, which must then release what it holds on shards."""

from __future__ import annotations

import pytest

from parity.reads import scripts
from parity.simulated import simulated
from psdb_base.errors import Code, MongoError
from psdb_router.pipelines import execution


@pytest.mark.long
def test_a_deadline_during_the_import_of_numpy_closes_the_cursors_of_the_shards(monkeypatch):
    def interrupted():
        raise MongoError(Code.MAX_TIME_MS_EXPIRED, "operation exceeded time limit")

    def aggregate(collection, *stages):
        return {"aggregate": collection, "pipeline": [*stages], "cursor": {}}

    monkeypatch.setattr(execution, "BATCH_DOCUMENTS", 1)
    monkeypatch.setattr(execution, "has_numpy", interrupted)
    with simulated(sharded=True) as (deployment, _):
        send = scripts.sender(deployment)
        send("admin", {"shardCollection": "d.c", "key": {"_id": "hashed"}})
        send("d", {"insert": "c", "documents": [{"_id": n} for n in range(20)]})
        reply = send("d", aggregate("c", {"$skip": 1}, {"$group": {"_id": "$g"}}))
        assert reply["code"] == Code.MAX_TIME_MS_EXPIRED
        idle = (
            {"$currentOp": {"idleCursors": True}},
            {"$match": {"type": "idleCursor", "ns": "d.c"}},
        )
        assert send("admin", aggregate(1, *idle))["cursor"]["firstBatch"] == []
