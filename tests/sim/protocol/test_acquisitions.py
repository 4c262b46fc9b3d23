"""An operation holds every collection that it uses, until its cursor or transaction ends."""

from __future__ import annotations

from sim.operations.scripted import DB, A, B, C, scripted
from sim.protocol.steps import TRANSIENT, Transaction, numbered, stored


@scripted
async def test_a_move_aborts_a_transaction_that_has_created_a_collection(cluster):
    transaction = Transaction(cluster)
    await transaction.run(insert="c", documents=numbered(range(9)))
    await cluster.admin(movePrimary=DB, to=B)
    assert (await transaction.commit()).get("errorLabels") == TRANSIENT
    again = Transaction(cluster)
    await again.run(insert="c", documents=numbered(range(9)))
    assert (await again.commit())["ok"]
    assert await stored(cluster) == numbered(range(9))


@scripted
async def test_a_snapshot_predates_a_database_that_was_reloaded_elsewhere(cluster):
    for name in ("c", "gone"):
        await cluster.data(insert=name, documents=numbered([1]))
    await cluster.inner.command("other", {"create": "c"})
    update = [{"q": {}, "u": {"$set": {"n": 1}}}]
    commands = [{"find": "c"}, {"find": "gone"}, {"update": "c", "updates": update}]
    transactions = [Transaction(cluster, "snapshot") for _ in commands]
    for transaction in transactions:
        assert (await transaction.run("other", find="c"))["ok"]
    await cluster.data(dropDatabase=1)
    await cluster.admin(enableSharding=DB, primaryShard=C)
    await cluster.data(insert="c", documents=numbered([1]))
    for transaction, command in zip(transactions, commands, strict=True):
        assert (await transaction.run(**command)).get("errorLabels") == TRANSIENT

    await cluster.data(dropDatabase=1)
    creator = Transaction(cluster, "snapshot")
    assert (await creator.run(insert="c", documents=numbered([2]))).get("n") == 1
    assert (await creator.commit())["ok"]


@scripted
async def test_a_snapshot_cannot_insert_into_a_chunk_that_has_returned(cluster):
    await cluster.shard(numbered([1, 101]), [100])
    await cluster.data(create="u")
    transaction = Transaction(cluster, "snapshot")
    await transaction.run(find="u")
    await cluster.move(100, B)
    await cluster.move(100, A)
    assert (await transaction.run(insert="c", documents=numbered([2]))).get("n") == 1
    assert (await transaction.run(insert="c", documents=numbered([102]))).get("code") == 272
