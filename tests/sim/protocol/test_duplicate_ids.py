"""A migration finds the `_id` of one of its documents on the recipient."""

from __future__ import annotations

import asyncio
from unittest.mock import patch

import pytest

from psdb_shardsvr.migration.donor import MigrationSource
from sim.operations.scripted import NS, A, B, scripted
from sim.protocol.steps import Transaction, held, is_waiting, numbered, on_two_shards, stored

pytestmark = pytest.mark.long


@scripted
async def test_a_lasting_duplicate_fails_before_writes_are_blocked(cluster):
    await on_two_shards(cluster)
    await cluster.data(insert="c", documents=[{"_id": 1, "k": 1}, {"_id": 1, "k": 101}])
    close = MigrationSource.close_section
    with patch.object(MigrationSource, "close_section", autospec=True, side_effect=close) as closed:
        reply = await cluster.reply("admin", moveChunk=NS, find={"k": 1}, to=B)
    assert reply["code"] == 11000
    closed.assert_not_called()
    assert sorted(document["k"] for document in await stored(cluster)) == [1, 101]


@pytest.mark.parametrize("is_decided", [False, True])
@scripted
async def test_a_shard_key_update_is_no_duplicate(cluster, is_decided):
    await on_two_shards(cluster, numbered([1, 2]))
    transaction, donor = Transaction(cluster), cluster.primary(A)
    await transaction.run(insert="c", documents=numbered([102]))
    await transaction.run(update="c", updates=[{"q": {"k": 1}, "u": {"$set": {"k": 101}}}])
    if is_decided:
        async with held(cluster, cluster.primary(B), "_shardsvrReceiveBatch", cluster.move(1, B)):
            assert (await transaction.commit())["ok"]
            await cluster.until(lambda: cluster.part(A).count == 1)
    else:
        async with held(cluster, donor, "_shardsvrDecideTransaction", transaction.commit()):
            await cluster.until(lambda: cluster.part(B).count == 2)
            move = asyncio.ensure_future(cluster.move(1, B))
            assert await is_waiting(move)
        await move
    assert await stored(cluster) == [{"_id": 1, "k": 101}, *numbered([2, 102])]
