"""A catalog change waits for a copy of its collection, as for MongoDB's exclusive lock."""

from __future__ import annotations

import asyncio
from itertools import product

import pytest

from psdb_query.geo import geojson
from psdb_shardsvr.commands.ddl import copies
from psdb_shardsvr.commands.maintenance import rebuild
from support.stall_kit import on_deployment

COPIES = {
    "convertToCapped": {"convertToCapped": "c", "size": 4096},
    "cloneCollectionAsCapped": {"cloneCollectionAsCapped": "c", "toCollection": "t", "size": 4096},
    "renameCollection": {"renameCollection": "d.c", "to": "e.c", "$db": "admin"},
}
RENAME = {"dropTarget": True, "$db": "admin"}
CHANGES = {
    "collMod": {"collMod": "c", "validationLevel": "moderate"},
    "hide an index": {"collMod": "c", "index": {"name": "a", "hidden": True}},
    "createIndexes": {"createIndexes": "c", "indexes": [{"key": {"b": 1}, "name": "b"}]},
    "dropIndexes": {"dropIndexes": "c", "index": "a"},
    "$out": {"aggregate": "other", "pipeline": [{"$out": "c"}], "cursor": {}},
    "rename it": {"renameCollection": "d.c", "to": "d.other", **RENAME},
    "replace it": {"renameCollection": "d.other", "to": "d.c", **RENAME},
    "drop": {"drop": "c"},
    "dropDatabase": {"dropDatabase": 1},
    "convertToCapped": {"convertToCapped": "c", "size": 8192},
}


async def prepared(server):
    await server.run({"insert": "c", "documents": [{"_id": 1}]})
    await server.run({"insert": "other", "documents": [{"_id": 2}]})
    await server.run({"createIndexes": "c", "indexes": [{"key": {"a": 1}, "name": "a"}]})


async def contents(server, db="d"):
    async def batch(command):
        return (await server.run(command | {"$db": db}))["cursor"]["firstBatch"]

    return {
        (name := row["name"]): [
            row["options"],
            await batch({"listIndexes": name}),
            await batch({"find": name}),
        ]
        for row in await batch({"listCollections": 1})
    }


async def paused(server, command, monkeypatch, is_routed=False):
    """Start a copy, and return its task and the event for which it waits after its last read."""
    copy, copied, resume = copies.copy_documents, asyncio.Event(), asyncio.Event()

    async def slow_copy(*arguments):
        await copy(*arguments)
        copied.set()
        await resume.wait()

    for module in (copies, rebuild):
        monkeypatch.setattr(module, "copy_documents", slow_copy)
    task = asyncio.ensure_future((server if is_routed else server.on_shard()).run(command))
    await copied.wait()
    return task, resume


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("is_routed", [False, True])
@pytest.mark.parametrize(
    ("copy", "change"),
    # `$out` fails if its target loses an index while it runs.
    [pair for pair in product(COPIES, CHANGES) if pair != ("renameCollection", "$out")],
)
def test_a_change_during_a_copy_follows_it(copy, change, is_routed, monkeypatch):
    async def changed(server):
        return (await (server if is_routed else server.on_shard()).send(CHANGES[change]))["ok"]

    async def in_order(server):
        await prepared(server)
        await server.on_shard().run(COPIES[copy])
        return await changed(server), await contents(server.on_shard())

    async def at_once(server):
        await prepared(server)
        copying, resume = await paused(server, COPIES[copy], monkeypatch)
        changing = asyncio.ensure_future(changed(server))
        done, _ = await asyncio.wait([changing], timeout=2)
        assert not done
        resume.set()
        await copying
        return await changing, await contents(server.on_shard())

    assert on_deployment(in_order) == on_deployment(at_once)


@pytest.mark.parametrize("change", ["collMod", "replace it", "drop", "dropDatabase"])
def test_a_change_that_timed_out_during_a_copy_has_no_effect(change, monkeypatch):
    async def scenario(server):
        await prepared(server)
        shard = server.on_shard()
        copying, resume = await paused(server, COPIES["convertToCapped"], monkeypatch)
        assert (await shard.send(CHANGES[change] | {"maxTimeMS": 500}))["code"] == 50
        await shard.run({"collMod": "other", "validationLevel": "off"})  # it need not wait
        inserting = asyncio.ensure_future(shard.run({"insert": "c", "documents": [{"_id": 3}]}))
        resume.set()
        await asyncio.gather(copying, inserting)
        options, _, documents = (await contents(shard))["c"]
        assert (options, documents) == ({"capped": True, "size": 4096}, [{"_id": 1}, {"_id": 3}])

    on_deployment(scenario)


UUID_CHECKS = {
    "collMod": lambda uuid: CHANGES["collMod"] | {"collectionUUID": uuid},
    "drop": lambda uuid: CHANGES["drop"] | {"collectionUUID": uuid},
    "dropIndexes": lambda uuid: CHANGES["dropIndexes"] | {"collectionUUID": uuid},
    "rename it": lambda uuid: CHANGES["rename it"] | {"collectionUUID": uuid},
    "replace it": lambda uuid: CHANGES["replace it"] | {"dropTarget": uuid},
}


@pytest.mark.parametrize("is_routed", [False, True])
@pytest.mark.parametrize("change", UUID_CHECKS)
@pytest.mark.parametrize(
    ("copy", "code"), [("convertToCapped", 361), ("cloneCollectionAsCapped", None)]
)
def test_a_uuid_is_checked_after_the_copy(copy, code, change, is_routed, monkeypatch):
    async def scenario(server):
        await prepared(server)
        listed = await server.run({"listCollections": 1, "filter": {"name": "c"}})
        command = UUID_CHECKS[change](listed["cursor"]["firstBatch"][0]["info"]["uuid"])
        copying, resume = await paused(server, COPIES[copy], monkeypatch)
        changing = asyncio.ensure_future((server if is_routed else server.on_shard()).send(command))
        await asyncio.wait([changing], timeout=2)
        resume.set()
        await copying
        assert (await changing).get("code") == code
        if code is not None:
            assert (await contents(server.on_shard()))["c"][2] == [{"_id": 1}]

    on_deployment(scenario)


def test_a_collection_that_becomes_capped_is_not_sharded(monkeypatch):
    async def scenario(server):
        await prepared(server)
        copying, resume = await paused(
            server, COPIES["convertToCapped"], monkeypatch, is_routed=True
        )
        command = {"shardCollection": "d.c", "key": {"_id": 1}, "$db": "admin"}
        sharding = asyncio.ensure_future(server.send(command))
        await asyncio.wait([sharding], timeout=2)
        resume.set()
        await copying
        assert (await sharding).get("code") == 72
        await server.run({"insert": "c", "documents": [{"_id": 3}]})
        assert (await contents(server))["c"][2] == [{"_id": 1}, {"_id": 3}]

    on_deployment(scenario)


@pytest.mark.parametrize(
    "options",
    [
        {"capped": True, "size": 4096, "max": 2},
        {"clusteredIndex": {"key": {"_id": 1}, "unique": True}},
        {"collation": {"locale": "fr"}, "validator": {"absent": 1}},
    ],
)
def test_a_rename_to_another_database_keeps_everything(options):
    async def scenario(server):
        await server.run({"create": "c", **options})
        documents = [{"_id": 2, "a": 1}, {"_id": 1, "a": 2}]
        await server.run({"insert": "c", "documents": documents, "bypassDocumentValidation": True})
        index = {"key": {"a": 1}, "name": "a", "unique": True, "hidden": True}
        await server.run({"createIndexes": "c", "indexes": [index]})
        before = await contents(server)
        await server.run(COPIES["renameCollection"])
        assert (await contents(server), await contents(server, "e")) == ({}, before)

    on_deployment(scenario)


def test_a_rename_to_another_database_keeps_a_shape_that_is_now_refused(monkeypatch):
    ring = [[-180, 0], [-170, 10], [170, 10], [180, 0]]
    documents = [{"_id": 1, "g": {"type": "Polygon", "coordinates": [ring]}}]

    async def scenario(server):
        index = {"key": {"g": "2dsphere"}, "name": "g"}
        await server.run({"createIndexes": "c", "indexes": [index]})
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr(geojson, "check_new_shape", lambda _: None)
            await server.run({"insert": "c", "documents": documents})
        await server.run(COPIES["renameCollection"])
        assert (await contents(server, "e"))["c"][2] == documents

    on_deployment(scenario)


def test_a_write_during_a_rename_to_another_database_follows_it(monkeypatch):
    async def scenario(server):
        await prepared(server)
        shard = server.on_shard()
        copying, resume = await paused(server, COPIES["renameCollection"], monkeypatch)
        inserting = asyncio.ensure_future(shard.run({"insert": "c", "documents": [{"_id": 3}]}))
        await asyncio.wait([inserting], timeout=2)
        resume.set()
        await asyncio.gather(copying, inserting)
        assert (await contents(shard))["c"][2] == [{"_id": 3}]
        assert (await contents(shard, "e"))["c"][2] == [{"_id": 1}]

    on_deployment(scenario)


@pytest.mark.parametrize("change", [{"create": "c"}, {"dropDatabase": 1}])
def test_a_rename_that_loses_its_target_keeps_the_source(change, monkeypatch):
    async def scenario(server):
        await prepared(server)
        shard = server.on_shard()
        before = await contents(shard)
        copying, resume = await paused(server, COPIES["renameCollection"], monkeypatch)
        await shard.run(change | {"$db": "e"})
        expected = [name for name in await contents(shard, "e") if name == "c"]
        resume.set()
        await asyncio.wait([copying])
        assert copying.exception() is not None
        assert (await contents(shard), list(await contents(shard, "e"))) == (before, expected)

    on_deployment(scenario)


def test_renames_in_opposite_directions_both_end(monkeypatch):
    async def scenario(server):
        await prepared(server)
        shard = server.on_shard()
        await shard.run({"create": "c", "$db": "e"})
        there, resume = await paused(server, COPIES["renameCollection"] | RENAME, monkeypatch)
        back = asyncio.ensure_future(shard.run({"renameCollection": "e.c", "to": "d.c", **RENAME}))
        await asyncio.wait([back], timeout=2)
        resume.set()
        await asyncio.gather(there, back)
        assert (await contents(shard))["c"][2] == [{"_id": 1}]

    on_deployment(scenario)
