"""A move deletes what it made, and nothing else."""

from __future__ import annotations

from unittest.mock import AsyncMock, patch

import pytest

from sim.operations.scripted import DB, NS, B, C, scripted
from sim.protocol.steps import fail_point, held, numbered, stored

pytestmark = pytest.mark.long


async def interrupt_move(cluster):
    """Leave copies on `B`, which is down when the move is aborted. Then delete some originals."""
    await cluster.data(insert="c", documents=numbered(range(20)))
    recipient, move = cluster.primary(B), cluster.reply("admin", movePrimary=DB, to=B)
    async with held(cluster, recipient, "_shardsvrArrive", move, skip=1) as task:
        recipient.cut_power()
    assert not task.result()["ok"]
    await recipient.start()
    await cluster.until(lambda: recipient.member.is_primary)
    await cluster.data(delete="c", deletes=[{"q": {"k": {"$gte": 15}}, "limit": 0}])


@scripted
async def test_a_restarted_recipient_drops_its_copies(cluster):
    await interrupt_move(cluster)
    await cluster.until(lambda: cluster.part(B) is None)
    await cluster.admin(movePrimary=DB, to=B)
    records = cluster.primary(B).member.sharding.records
    await cluster.until(lambda: not records.all("movePrimaryCopies"))
    assert await stored(cluster) == numbered(range(15))


@pytest.mark.parametrize("move", ["chunk", "renamed", "database", "collection"])
@scripted
async def test_a_copy_without_a_record_is_not_adopted(cluster, move):
    with patch("psdb_shardsvr.migration.leftovers.record", AsyncMock()):
        await interrupt_move(cluster)
    assert cluster.part(B).count == 20
    if move == "chunk":
        await cluster.admin(shardCollection=NS, key={"_id": 1})
        await cluster.admin(moveRange=NS, min={"_id": 10}, toShard=B)
    elif move == "collection":
        await cluster.admin(moveCollection=NS, toShard=B)
    elif move == "database":
        await cluster.admin(movePrimary=DB, to=B)
    else:
        await cluster.admin(renameCollection=NS, to="d.new")
        await cluster.admin(movePrimary=DB, to=B)
        await cluster.admin(renameCollection="d.new", to=NS)
    assert await stored(cluster) == numbered(range(15))


@scripted
async def test_a_recipient_keeps_its_own_collections(cluster):
    await cluster.data(insert="c", documents=numbered([1]))
    direct = cluster.direct(cluster.primary(B))
    for name in ("c", "own"):
        await direct.command(DB, {"insert": name, "documents": numbered([2])})
    for move in ({"movePrimary": DB, "to": B}, {"moveCollection": NS, "toShard": B}):
        assert (
            f"{B} has another collection {NS}" in (await cluster.reply("admin", **move))["errmsg"]
        )
    await direct.command("admin", {"renameCollection": NS, "to": "d.kept"})
    await cluster.admin(movePrimary=DB, to=B)
    found = [await stored(cluster, name) for name in ("c", "own", "kept")]
    assert found == [numbered([1]), numbered([2]), numbered([2])]


MOVES = {
    "database": {"movePrimary": DB, "to": B},
    "collection": {"moveCollection": NS, "toShard": B},
    "chunk": {"moveRange": NS, "min": {"k": 0}, "toShard": B},
}


@pytest.mark.parametrize("kind", MOVES)
@scripted
async def test_a_recipient_keeps_its_own_collection_that_has_only_an_index(cluster, kind):
    if kind == "chunk":
        await cluster.shard()
    await cluster.data(insert="c", documents=numbered([1]))
    index = {"key": {"email": 1}, "name": "email", "unique": True}
    await cluster.direct(cluster.primary(B)).command(DB, {"createIndexes": "c", "indexes": [index]})
    reply = await cluster.reply("admin", **MOVES[kind])
    assert f"{B} has another collection {NS}" in reply["errmsg"]
    assert list(cluster.indexes(B)) == ["_id_", "email"]


@pytest.mark.parametrize("kind", MOVES)
@scripted
async def test_a_move_replaces_the_empty_part_of_a_failed_sharding(cluster, kind):
    refusal = {"failCommands": ["_shardsvrMakePart"], "errorCode": 96, "failInternalCommands": True}
    await fail_point(cluster, cluster.primary(C), "failCommand", **refusal)
    assert not (await cluster.reply("admin", shardCollection=NS, key={"k": "hashed"}))["ok"]
    await cluster.data(drop="c")
    assert cluster.part(B) is not None
    if kind == "chunk":
        await cluster.shard()
    await cluster.data(insert="c", documents=numbered([1]))
    await cluster.admin(**MOVES[kind])
    assert (cluster.part(B).count, await stored(cluster)) == (1, numbered([1]))
