"""A retryable write without the shard key takes effect once, in any order of its messages."""

from __future__ import annotations

import asyncio

import pytest
from bson import Int64

from sim.operations.scripted import DB, A, B, scripted
from sim.protocol.steps import client_of, held, on_two_shards, stored


def delay_first(member, name):
    """Hold back the first command of a name. Return the events of its arrival and its release."""
    arrived, released = asyncio.Event(), asyncio.Event()

    async def hold(_request):
        if not arrived.is_set():
            arrived.set()
            await released.wait()

    chain = member.chains[name]
    member.chains[name] = chain._replace(checks=(hold, *chain.checks))
    return arrived, released


@pytest.mark.parametrize("command", ["update", "findAndModify"])
@pytest.mark.parametrize("earlier_writes", [0, 3])
@pytest.mark.parametrize("second_router", [False, True])
@scripted
async def test_a_search_arrives_after_that_of_its_retry(
    cluster, command, earlier_writes, second_router
):
    await on_two_shards(cluster)
    first, second = client_of(cluster), client_of(cluster, second_router=second_router)
    for _ in range(earlier_writes):  # the first router's rounds are then ahead of the second's
        await first.write(DB, {"delete": "c", "deletes": [{"q": {"tag": 0}, "limit": 1}]})

    def upsert(client, k):
        """The keys differ as those of `$rand` do, so that each attempt chooses another shard."""
        query, update = {"tag": 1}, {"$setOnInsert": {"k": k}, "$inc": {"n": 1}}
        fields = {"updates": [{"q": query, "u": update, "upsert": True}]}
        if command == "findAndModify":
            fields = {"query": query, "update": update, "upsert": True}
        session = {"lsid": first.lsid, "txnNumber": Int64(100)}
        return client.command(DB, {command: "c", **fields, **session})

    arrived, released = delay_first(cluster.primary(A).member, "_shardsvrFindForWrite")
    delayed = asyncio.ensure_future(upsert(first, 1))
    await cluster.until(arrived.is_set)
    async with held(cluster, cluster.primary(B), command, upsert(second, 101)):
        released.set()
        await asyncio.wait([delayed], timeout=2)
    await delayed
    assert [one["n"] for one in await stored(cluster)] == [1]
