"""Commands reach a collection that `moveCollection` has taken from its primary shard."""

from __future__ import annotations

from sim.operations.scripted import NS, B, scripted
from sim.protocol.steps import numbered


@scripted
async def test_search_indexes_change_on_the_owner(cluster):
    async def names():
        reply = await cluster.data(listSearchIndexes="c")
        return [row["name"] for row in reply["cursor"]["firstBatch"]]

    await cluster.data(insert="c", documents=numbered([1]))
    await cluster.admin(moveCollection=NS, toShard=B)
    index = {"name": "text", "definition": {"mappings": {"dynamic": True}}}
    await cluster.data(createSearchIndexes="c", indexes=[index])
    assert await names() == ["text"]
    await cluster.data(dropSearchIndex="c", name="text")
    assert await names() == []
