"""All shards that own chunks of a collection have the same indexes and options."""

from __future__ import annotations

import asyncio

import pytest
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_shardsvr.migration.donor import MigrationSource
from sim.operations.scripted import DB, NS, A, B, C, scripted
from support.index_specs import TTL, UNIQUE


async def visit(cluster, shard=B):
    """Leave a shard with the current definition and without chunks."""
    await cluster.move(15, shard)
    await cluster.move(15, A)


@scripted
async def test_a_dropped_ttl_index_deletes_nothing_when_a_chunk_returns(cluster):
    await cluster.shard(splits=[10])
    await cluster.data(createIndexes="c", indexes=[TTL])
    await visit(cluster)
    await cluster.data(dropIndexes="c", index="t_1")
    await cluster.data(insert="c", documents=[{"k": 15, "t": DatetimeMS(0)}])
    await cluster.move(15, B)
    await asyncio.sleep(3)
    assert (await cluster.data(count="c"))["n"] == 1
    assert list(cluster.indexes(B)) == ["_id_", "k_1"]


@pytest.mark.long
@pytest.mark.parametrize("arrival", ["moveChunk", "movePrimary", "reshardCollection"])
@scripted
async def test_a_shard_adopts_every_change_that_it_has_missed(cluster, arrival):
    await cluster.shard([{"k": 15, "u": 1}], [10])
    await cluster.data(createIndexes="c", indexes=[TTL, UNIQUE])
    await cluster.data(collMod="c", validator={"k": {"$gt": 0}})
    await visit(cluster)
    await cluster.data(collMod="c", index={"name": "t_1", "expireAfterSeconds": 999})
    await cluster.data(dropIndexes="c", index="u")
    await cluster.data(collMod="c", validator={}, changeStreamPreAndPostImages={"enabled": True})
    wanted = cluster.indexes(A), cluster.part(A).options
    if arrival == "moveChunk":
        await cluster.move(15, B)
    elif arrival == "movePrimary":
        await cluster.admin(movePrimary=DB, to=B)
    else:
        layout = {"shardDistribution": [{"shard": B}], "forceRedistribution": True}
        await cluster.admin(reshardCollection=NS, key={"k": 1}, **layout)
    assert (cluster.indexes(B), cluster.part(B).options) == wanted
    assert wanted[0]["t_1"]["expireAfterSeconds"] == 999


@pytest.mark.long
@scripted
async def test_orphans_do_not_keep_a_shard_from_adopting_a_unique_index(cluster):
    await cluster.shard([{"_id": n, "k": 15, "u": 1} for n in (1, 2)] + [{"k": 1}], [10])
    await visit(cluster)
    await cluster.data(delete="c", deletes=[{"q": {"_id": 2}, "limit": 1}])
    await cluster.data(createIndexes="c", indexes=[UNIQUE])
    await cluster.move(1, B)
    assert cluster.indexes(B) == cluster.indexes(A)


@scripted
async def test_a_new_config_primary_removes_leftovers(cluster):
    await cluster.shard(splits=[10])
    await cluster.data(createIndexes="c", indexes=[TTL])
    await visit(cluster)
    await cluster.data(dropIndexes="c", index="t_1")
    assert "t_1" in cluster.indexes(B)
    await cluster.restart(cluster.primary())
    await cluster.until(lambda: "t_1" not in cluster.indexes(B))


@pytest.mark.long
@scripted
async def test_differences_between_owners_are_reported_and_never_spread(cluster):
    await cluster.shard([{"k": 5, "t": DatetimeMS(0)}], [5, 10])
    await cluster.move(15, B)
    there = cluster.direct(cluster.primary(B))
    await there.command(DB, {"createIndexes": "c", "indexes": [TTL]})
    await there.command(DB, {"collMod": "c", "validator": {"a": 1}})
    found = (await cluster.data(checkMetadataConsistency=1, checkIndexes=True))["cursor"]
    index, options = found["firstBatch"]
    assert (index["type"], options["type"]) == ("InconsistentIndex", "CollectionOptionsMismatch")
    assert index["details"]["info"]["missingFromShards"] == [A]
    assert [group["shards"] for group in options["details"]["options"]] == [[A], [B]]
    for k, to in ((5, B), (15, A)):
        reply = await cluster.reply("admin", moveChunk=NS, find={"k": k}, to=to)
        assert reply["code"] == 96
        assert "CannotCreateCollection" in reply["errmsg"]
    await cluster.data(dropIndexes="c", index="t_1")
    await cluster.data(collMod="c", validator={})
    await cluster.move(5, B)
    assert (await cluster.data(checkMetadataConsistency=1))["cursor"]["firstBatch"] == []


@pytest.mark.long
@scripted
async def test_a_change_reaches_a_shard_that_was_down(cluster):
    await cluster.shard(splits=[10])
    await cluster.data(createIndexes="c", indexes=[TTL])
    await cluster.move(15, B)
    there = cluster.primary(B)
    await cluster.direct(there).command("admin", {"fsync": 1})  # the next write is the command's
    there.fail_disk_at(1, 5)
    assert (await cluster.reply(DB, dropIndexes="c", index="t_1"))["ok"] == 0
    assert "t_1" not in cluster.indexes(A)
    cluster.primary().cut_power()
    there.cut_power()
    await cluster.heal()
    await cluster.until(lambda: there.member.is_primary and "t_1" not in cluster.indexes(B))


@pytest.mark.long
@scripted
async def test_concurrent_changes_end_alike_on_all_shards(cluster):
    await cluster.shard(splits=[10, 20])
    await cluster.move(15, B)
    await cluster.move(25, C)
    cluster.fabric.conditions.delay_seconds = 0.02
    clients = [cluster.router_client().inner for _ in range(4)]
    commands = [
        {"createIndexes": "c", "indexes": [TTL]},
        {"dropIndexes": "c", "index": "t_1"},
        {"collMod": "c", "validator": {"a": 1}},
        {"collMod": "c", "validator": {"a": 2}},
    ]

    async def send(client, command):
        await asyncio.sleep(cluster.rng.random() / 5)
        await client.command(DB, command)

    for _ in range(12):
        await asyncio.gather(*map(send, clients, commands))
        assert cluster.indexes(A) == cluster.indexes(B) == cluster.indexes(C)
        assert cluster.part(A).options == cluster.part(B).options == cluster.part(C).options


@pytest.mark.long
@scripted
async def test_an_index_that_conflicts_with_one_being_dropped_ends_alike(cluster):
    await cluster.shard(splits=[10])
    await cluster.move(15, B)
    await cluster.data(createIndexes="c", indexes=[TTL])
    other = {**TTL, "expireAfterSeconds": 999}
    assert (await cluster.reply(DB, createIndexes="c", indexes=[other]))["code"] == 85
    assert cluster.indexes(A)["t_1"] == cluster.indexes(B)["t_1"]
    session = {"lsid": cluster.inner.lsid, "txnNumber": Int64(1), "autocommit": False}
    await cluster.data(insert="c", documents=[{"k": 15}], startTransaction=True, **session)
    clients = [cluster.router_client().inner for _ in range(2)]
    dropping = asyncio.ensure_future(cluster.reply(DB, clients[0], dropIndexes="c", index="t_1"))
    await cluster.until(lambda: "t_1" not in cluster.indexes(A))
    creating = asyncio.ensure_future(
        cluster.reply(DB, clients[1], createIndexes="c", indexes=[other])
    )
    await asyncio.sleep(1)
    await cluster.admin(commitTransaction=1, **session)
    assert (await dropping)["ok"] == (await creating)["ok"] == 1
    assert cluster.indexes(A) == cluster.indexes(B)
    assert cluster.indexes(B)["t_1"]["expireAfterSeconds"] == 999


@pytest.mark.long
@scripted
async def test_a_refused_change_reaches_no_shard(cluster):
    await cluster.shard([{"k": 15, "u": 1}, {"k": 15, "u": 1}], [10])
    await cluster.move(15, B, _waitForDelete=True)
    assert (await cluster.reply(DB, createIndexes="c", indexes=[TTL, UNIQUE]))["code"] == 11000
    assert list(cluster.indexes(A)) == list(cluster.indexes(B)) == ["_id_", "k_1"]
    await cluster.data(createIndexes="c", indexes=[{"key": UNIQUE["key"], "name": "u"}])
    await cluster.data(collMod="c", index={"name": "u", "prepareUnique": True})
    assert (await cluster.reply(DB, collMod="c", index={"name": "u", "unique": True}))[
        "code"
    ] == 359
    assert "unique" not in cluster.indexes(A)["u"]


@pytest.mark.long
@scripted
async def test_the_shard_key_keeps_an_ascending_index(cluster):
    await cluster.shard()
    await cluster.data(createIndexes="c", indexes=[{"key": {"k": -1}, "name": "down"}])
    assert (await cluster.reply(DB, dropIndexes="c", index="k_1"))["code"] == 370


@scripted
async def test_a_migration_fails_if_an_index_appears_after_its_start(cluster, monkeypatch):
    await cluster.shard(splits=[10])
    catch_up = MigrationSource._catch_up

    async def with_an_index(self, part):
        await catch_up(self, part)
        await cluster.router_client().inner.command(DB, {"createIndexes": "c", "indexes": [TTL]})

    monkeypatch.setattr(MigrationSource, "_catch_up", with_an_index)
    assert (await cluster.reply("admin", moveChunk=NS, find={"k": 15}, to=B))["code"] == 117
    await cluster.move(15, B)
    assert "t_1" in cluster.indexes(B)


@scripted
async def test_an_owner_without_documents_creates_a_missing_index_unless_it_expires(cluster):
    await cluster.shard(splits=[10, 20])
    await cluster.move(15, B)
    donor = cluster.direct(cluster.primary(A))
    await donor.command(DB, {"createIndexes": "c", "indexes": [UNIQUE, TTL]})
    assert (await cluster.reply("admin", moveChunk=NS, find={"k": 25}, to=B))["code"] == 96
    assert list(cluster.indexes(B)) == ["_id_", "k_1"]
    await donor.command(DB, {"dropIndexes": "c", "index": "t_1"})
    await cluster.move(25, B)
    assert cluster.indexes(B) == cluster.indexes(A)
