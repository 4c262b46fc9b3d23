"""An operation holds every collection that it uses, until its cursor or transaction ends."""

from __future__ import annotations

from sim.operations.scripted import DB, B, scripted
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
