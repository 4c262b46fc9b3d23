"""A router generates a missing `_id` that is part of the shard key."""

from __future__ import annotations

from sim.operations.scripted import NS, scripted


@scripted
async def test_every_kind_of_insert(cluster):
    await cluster.admin(shardCollection=NS, key={"_id": "hashed"})
    for ordered in (True, False):
        ops = [{"insert": 0, "document": {}}] * 30
        reply = await cluster.admin(bulkWrite=1, ops=ops, nsInfo=[{"ns": NS}], ordered=ordered)
        assert reply["nInserted"] == 30
        assert (await cluster.data(insert="c", documents=[{}] * 30, ordered=ordered))["n"] == 30
        owned = await cluster.owned()
        assert len(owned) == 3
    assert sum(owned.values()) == 120
