"""The totals that monitoring reads are exact, and cost in proportion to what has changed."""

from __future__ import annotations

import random

from msgspec.structs import replace

from psdb_shardsvr.commands.ddl import collections as ddl
from psdb_shardsvr.replication.oplog.view import EntryView
from psdb_store import totals
from psdb_store.statistics import blocks_size, storage_size
from sim.operations.scripted import DB, A, scripted
from support.retries import retryable


async def restarted(cluster, **options):
    node = cluster.primary(A)
    await node.stop()
    node.store_options = replace(node.store_options, **options)
    await node.start()
    await cluster.until(lambda: node.member.is_primary)
    return node.member.engine, cluster.direct(node)


async def change_something(cluster, rng, number):
    name, other = rng.sample("abcd", 2)
    insert = {"insert": name, "documents": [{"n": n} for n in range(rng.choice([1, 30]))]}
    command = rng.choice(
        [
            *[insert] * 3,
            retryable(1, number, **insert, startTransaction=True, autocommit=False),
            {"update": name, "updates": [{"q": {}, "u": {"$push": {"l": 1}}, "multi": True}]},
            {"delete": name, "deletes": [{"q": {"n": {"$gt": 5}}, "limit": 0}]},
            {"createIndexes": name, "indexes": [{"key": {"n": 1}, "name": "n"}]},
            {"dropIndexes": name, "index": "*"},
            {"create": name, "capped": True, "size": 4096, "max": 9},
            {"create": f"view_{name}", "viewOn": other},
            {"renameCollection": f"{DB}.{name}", "to": f"{DB}.{other}", "dropTarget": True},
            {"drop": name},
        ]
    )
    await cluster.reply("admin" if "to" in command else DB, **command)
    if "autocommit" in command:
        await cluster.reply("admin", **retryable(1, number, commitTransaction=1, autocommit=False))
    if number % 7 == 0:
        await cluster.primary(A).member.engine.checkpoint()


@scripted
async def test_the_sizes_follow_every_change(cluster, monkeypatch):
    monkeypatch.setattr(totals, "_ROTATED_COLLECTIONS", 0)  # it would hide an unreported change
    engine, client = await restarted(cluster, eager_documents=20, unpaged_ratio=1)
    rng = random.Random(1)
    for number in range(80):
        await change_something(cluster, rng, number)
        collections = engine.catalog.all()
        expected = {
            "collections": len(collections),
            "documents": sum(c.count for c in collections),
            "dataSize": sum(c.data_size_bytes for c in collections),
            "indexSize": sum(c.index_size_bytes for c in collections),
            "blocksSize": sum(map(blocks_size, collections)),
        }
        stats = engine.stats()
        assert {name: stats[name] for name in expected} == expected
    await engine.checkpoint()
    assert engine.stats()["storageSize"] == sum(map(storage_size, collections))
    monkeypatch.setattr(totals, "_sizes", None)  # nothing is measured again
    kinds = (await client.command("admin", {"serverStatus": 1}))["catalogStats"]
    assert kinds["views"] == sum(c.is_view for c in collections) > 0


@scripted
async def test_the_count_of_the_oplog_reads_each_entry_once(cluster, monkeypatch):
    engine, client = await restarted(cluster, oplog_bytes=20_000, segment_bytes=5000)
    await client.command("admin", {"setParameter": 1, "writePeriodicNoops": False})
    rng, lines, count = random.Random(2), [], EntryView.count
    monkeypatch.setattr(EntryView, "count", lambda view: lines.append(view.line) or count(view))
    for number in range(50):
        await change_something(cluster, rng, number)
        await engine.checkpoint()  # so that none removes a segment between the two reads
        found = await client.find_all("local", {"find": "oplog.rs", "projection": {"ts": 1}})
        assert (await client.command("local", {"count": "oplog.rs"}))["n"] == len(found)
    assert engine.journal.first_index > 1
    assert len(lines) == len(set(lines)) > 0


@scripted
async def test_the_names_of_databases_need_no_sizes(cluster, monkeypatch):
    await cluster.data(insert="c", documents=[{}])
    names = [{"name": row["name"]} for row in (await cluster.admin(listDatabases=1))["databases"]]
    assert {"name": DB} in names
    monkeypatch.setattr(ddl, "storage_size", None)
    assert (await cluster.admin(listDatabases=1, nameOnly=True))["databases"] == names
