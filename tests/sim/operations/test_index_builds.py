"""`createIndexes` reaches all owners or none, whatever happens to the collection meanwhile."""

from __future__ import annotations

import asyncio

import pytest

from psdb_store.indexes import builds
from sim.operations.scripted import DB, NS, A, B, C, scripted
from support.index_specs import TTL, UNIQUE

pytestmark = pytest.mark.long
TWINS = [{"k": 1}, {"k": 15, "u": 1}, {"k": 15, "u": 1}]


async def spread(cluster):
    await cluster.shard(TWINS, [10])
    await cluster.move(15, B, _waitForDelete=True)


def start(cluster, spec, name="c", **options):
    client = cluster.router_client().inner
    return asyncio.ensure_future(
        cluster.reply(DB, client, createIndexes=name, indexes=[spec], **options)
    )


def slow_down(cluster, monkeypatch):
    """Make the builds of shard `B` take two seconds."""
    build, part = builds.build, cluster.part(B)

    async def slowly(c, *arguments):
        await asyncio.sleep(2 if c is part else 0)
        await build(c, *arguments)

    monkeypatch.setattr(builds, "build", slowly)


def having(cluster, index):
    """Return, for each collection, whether each shard's part has an index."""
    found = {}
    for shard in (A, B, C):
        for c in cluster.primary(shard).member.engine.collections(DB):
            found.setdefault(c.name, []).append(index in c.indexes)
    return found


@pytest.mark.parametrize("spec", [TTL, UNIQUE])
@pytest.mark.parametrize("event", ["rename", "drop", "failover", "second router"])
@scripted
async def test_an_event_during_a_build(cluster, monkeypatch, spec, event):
    await spread(cluster)
    slow_down(cluster, monkeypatch)
    building, wanted = start(cluster, spec), {"c": [spec is TTL] * 2}
    await asyncio.sleep(1)
    if event == "rename":
        await cluster.admin(renameCollection=NS, to=f"{DB}.e")
        wanted = {"e": wanted["c"]}
    elif event == "drop":
        await cluster.data(drop="c")
        await cluster.primary(B).member.engine.checkpoint()  # discards the collection's files
        wanted = {}
    elif event == "failover":
        await cluster.restart(cluster.primary())
    else:
        assert (await start(cluster, spec | {"background": True}))["ok"] == (spec is TTL)
    code = (await building).get("code")
    if event != "failover":
        assert code == (276 if event == "drop" else None if spec is TTL else 11000)
    await asyncio.sleep(10)
    assert having(cluster, spec["name"]) == wanted
    assert await cluster.config("ddlCoordinators") == []


@scripted
async def test_a_rename_at_any_moment_leaves_one_indexed_collection(cluster):
    await spread(cluster)
    cluster.fabric.conditions.delay_seconds = 0.01
    old, outcomes = "c", set()
    for step in range(30):
        new = f"c{step}"
        rename = cluster.admin(renameCollection=f"{DB}.{old}", to=f"{DB}.{new}")
        renaming = asyncio.ensure_future(rename)
        await asyncio.sleep(step**2 / 1000)
        assert (await start(cluster, {"key": {new: 1}, "name": new}, old))["ok"]
        await renaming
        found = having(cluster, new)
        assert found in ({new: [True, True]}, {new: [False, False], old: [True]})
        outcomes.add(len(found))
        await cluster.data(drop=old)
        old = new
    assert outcomes == {1, 2}


@pytest.mark.parametrize("name", ["*", "_id_", "k_1", ""])
@scripted
async def test_a_refused_name_drops_no_index(cluster, name):
    await spread(cluster)
    assert not (await start(cluster, {"key": {"other": 1}, "name": name}))["ok"]
    assert list(cluster.indexes(A)) == list(cluster.indexes(B)) == ["_id_", "k_1"]


@scripted
async def test_a_build_that_exceeds_its_time_limit_is_aborted(cluster, monkeypatch):
    await spread(cluster)
    slow_down(cluster, monkeypatch)
    assert (await start(cluster, TTL, maxTimeMS=500))["code"] == 50
    await asyncio.sleep(10)
    assert having(cluster, TTL["name"]) == {"c": [False, False]}
    assert (await start(cluster, TTL, maxTimeMS=5000))["ok"]
    assert having(cluster, TTL["name"]) == {"c": [True, True]}
