"""A change of an unsharded collection is not lost when its database moves at the same time."""

from __future__ import annotations

import asyncio

import pytest

from sim.operations.scripted import DB, A, B, scripted

pytestmark = pytest.mark.long


@scripted
async def test_a_rename_at_any_moment_of_the_move(cluster):
    await cluster.data(insert="c0", documents=[{}])
    cluster.fabric.conditions.delay_seconds = 0.01
    client = cluster.router_client().inner
    for step in range(24):
        old, new, to = f"c{step}", f"c{step + 1}", (B, A)[step % 2]
        moving = asyncio.ensure_future(cluster.admin(movePrimary=DB, to=to))
        await asyncio.sleep(step**2 / 1000)
        reply = await cluster.reply(
            "admin", client, renameCollection=f"{DB}.{old}", to=f"{DB}.{new}"
        )
        assert reply["ok"], reply
        await moving
        for shard in (A, B):
            found = cluster.primary(shard).member.engine.collections(DB)
            assert [(c.name, c.count) for c in found] == ([(new, 1)] if shard == to else [])


def output(stage):
    return {"aggregate": "source", "pipeline": [stage], "cursor": {}}


def bulk_insert(name):
    return {
        "bulkWrite": 1,
        "ops": [{"insert": 0, "document": {}}],
        "nsInfo": [{"ns": f"{DB}.{name}"}],
    }


def has_two(collection):
    return collection.count == 2


CHANGES = {
    "$out": (DB, lambda name: output({"$out": name}), has_two),
    "$out from elsewhere": (
        "other",
        lambda name: output({"$out": {"db": DB, "coll": name}}),
        has_two,
    ),
    "$merge from elsewhere": (
        "other",
        lambda name: output({"$merge": {"into": {"db": DB, "coll": name}}}),
        has_two,
    ),
    "$merge": (DB, lambda name: output({"$merge": name}), has_two),
    "bulkWrite": ("admin", bulk_insert, has_two),
    "collMod": (
        DB,
        lambda name: {"collMod": name, "validator": {"a": 1}},
        lambda c: "validator" in c.options,
    ),
    "convertToCapped": (
        DB,
        lambda name: {"convertToCapped": name, "size": 4096},
        lambda c: c.is_capped,
    ),
    "createIndexes": (
        DB,
        lambda name: {"createIndexes": name, "indexes": [{"key": {"a": 1}, "name": "a"}]},
        lambda c: "a" in c.indexes,
    ),
    "drop": (DB, lambda name: {"drop": name}, lambda c: c is None),
}
"""The database of a command, the command for a collection, and a test of its effect."""


@pytest.mark.parametrize("change", CHANGES)
@scripted
async def test_another_change_at_any_moment_of_the_move(cluster, change):
    database, command, has_effect = CHANGES[change]
    client = cluster.router_client().inner
    for db in (DB, "other"):
        await cluster.reply(db, client, insert="source", documents=[{"_id": 0}, {"_id": 1}])
    cluster.fabric.conditions.delay_seconds = 0.01
    for step in range(24):
        (old, new), name = ((A, B), (B, A))[step % 2], f"c{step}"
        await cluster.reply(DB, client, insert=name, documents=[{"_id": 0}])
        moving = asyncio.ensure_future(cluster.admin(movePrimary=DB, to=new))
        await asyncio.sleep(step**2 / 1000)
        reply = await cluster.reply(database, client, **command(name))
        await moving
        assert reply["ok"], (step, reply)
        assert has_effect(cluster.primary(new).member.engine.collection(DB, name)), step
        assert not cluster.primary(old).member.engine.collections(DB), step
        await cluster.data(drop=name)
        assert [c.name for c in cluster.primary(new).member.engine.collections(DB)] == ["source"]


@pytest.mark.parametrize("change", ["$merge from elsewhere", "$out from elsewhere"])
@scripted
async def test_output_through_a_router_that_has_missed_the_move(cluster, change):
    stale, other = (cluster.router_client().inner for _ in range(2))
    await cluster.reply("other", stale, insert="source", documents=[{"_id": 0}, {"_id": 1}])
    for name, old, new in (("first", A, B), ("second", B, A)):
        await cluster.reply(DB, stale, insert=name, documents=[{"_id": 0}])
        assert (await cluster.reply("admin", other, movePrimary=DB, to=new))["ok"]
        reply = await cluster.reply("other", stale, **CHANGES[change][1](name))
        assert reply["ok"], reply
        assert has_two(cluster.primary(new).member.engine.collection(DB, name))
        assert not cluster.primary(old).member.engine.collections(DB)


@scripted
async def test_a_merge_through_a_router_that_has_missed_the_sharding(cluster):
    stale, other = (cluster.router_client().inner for _ in range(2))
    await cluster.reply(DB, stale, insert="source", documents=[{"_id": 0}, {"_id": 1}])
    await cluster.reply(DB, stale, insert="target", documents=[{"_id": 0}])
    await cluster.reply("admin", other, shardCollection=f"{DB}.target", key={"_id": 1})
    await cluster.reply("admin", other, moveChunk=f"{DB}.target", find={"_id": 0}, to=B)
    assert (await cluster.reply(DB, stale, **output({"$merge": "target"})))["ok"]
    assert has_two(cluster.primary(B).member.engine.collection(DB, "target"))


@scripted
async def test_a_merge_through_a_separate_router_creates_no_database(cluster):
    await cluster.shard([{"k": 1}])
    command = {"aggregate": "c", "pipeline": [{"$merge": {"into": {"db": "new", "coll": "m"}}}]}
    assert (await cluster.reply(DB, **command, cursor={}))["code"] == 26
    await cluster.admin(enableSharding="new")
    await cluster.data(**command, cursor={})
    assert (await cluster.reply("new", count="m"))["n"] == 1
    literal = [{"$documents": [{}]}, *command["pipeline"]]
    assert (await cluster.reply("unused", aggregate=1, pipeline=literal, cursor={}))["ok"]
    assert (await cluster.reply("new", count="m"))["n"] == 2
