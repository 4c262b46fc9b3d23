"""A migration moves every document, and those that an earlier release left behind are recovered."""

from __future__ import annotations

import asyncio
from unittest.mock import patch

import pytest
from bson import Binary, Int64
from bson.datetime_ms import DatetimeMS

from psdb_base.sharding import shard_keys
from psdb_shardsvr.migration import stranded
from psdb_store.indexes import maintenance
from sim.operations.scripted import DB, NS, A, B, scripted

GEO = {"k": 1, "x.loc": "2dsphere"}
SPARSE = [GEO, {"k": 1, "x.t": "text"}, {"k": 1, "x.t.$**": 1}]
INDEXED = {"x": {"loc": {"type": "Point", "coordinates": [1, 2]}, "t": "word"}}
TRANSACTION = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1), "autocommit": False}
DOCUMENTS = [{"_id": k, "k": k, **(INDEXED if k < 2 else {})} for k in range(6)]


def accepting_sparse_indexes():
    return patch.object(shard_keys, "is_implicitly_sparse", lambda _key: False)


async def index(cluster, key, name="sparse"):
    await cluster.data(createIndexes="c", indexes=[{"key": key, "name": name}])


async def strand(cluster, key=GEO, documents=DOCUMENTS, **options):
    """Shard the collection and move it as version 0.5.0 did."""
    await index(cluster, key)
    with accepting_sparse_indexes(), patch.object(stranded, "ONLY_COPIES", "unknown"):
        await cluster.shard(documents)
        await cluster.move(0, B, **options)


async def contents(cluster, name="c"):
    return await cluster.inner.find_all(DB, {"find": name, "sort": {"_id": 1}})


async def reported(cluster):
    rows = (await cluster.admin(checkMetadataConsistency=1))["cursor"]["firstBatch"]
    return {row["type"]: row["details"].get("count") for row in rows}


@pytest.mark.sweep
@pytest.mark.parametrize("key", SPARSE)
@scripted
async def test_an_implicitly_sparse_index_supports_no_shard_key(cluster, key):
    await index(cluster, key)
    await cluster.data(insert="c", documents=DOCUMENTS)
    assert (await cluster.reply("admin", shardCollection=NS, key={"k": 1}))["code"] == 72
    await cluster.data(delete="c", deletes=[{"q": {}, "limit": 0}])
    await cluster.shard(DOCUMENTS)
    assert (await cluster.reply(DB, dropIndexes="c", index="k_1"))["code"] == 370
    hidden = {"name": "k_1", "hidden": True}
    assert (await cluster.reply(DB, collMod="c", index=hidden))["code"] == 72
    await cluster.move(0, B)
    assert await contents(cluster) == DOCUMENTS
    assert (await cluster.owned(), await reported(cluster)) == ({B: 6}, {})
    await cluster.direct(cluster.primary(A)).command("admin", {"cleanupOrphaned": NS})
    assert cluster.part(A).count == 0


@scripted
async def test_refining_and_resharding_need_a_complete_index(cluster):
    await cluster.shard(DOCUMENTS)
    key = {"k": 1, "j": 1}
    await index(cluster, key | GEO)
    assert (await cluster.reply("admin", refineCollectionShardKey=NS, key=key))["code"] == 72
    await cluster.admin(reshardCollection=NS, key=key, numInitialChunks=1)
    assert "k_1_j_1" in cluster.indexes(A)


@scripted
async def test_a_collection_with_only_such_an_index_splits_and_moves_whole(cluster):
    await index(cluster, GEO)
    with accepting_sparse_indexes():
        await cluster.shard(DOCUMENTS)
    await cluster.admin(split=NS, find={"k": 0})
    await cluster.move(5, B, _waitForDelete=True)
    assert (cluster.part(A).count, cluster.part(B).count) == (3, 3)
    assert await reported(cluster) == {"MissingShardKeyIndex": None}


@pytest.mark.long
@pytest.mark.parametrize("is_cleaned", [False, True])
@pytest.mark.parametrize("key", SPARSE[:2])
@scripted
async def test_nothing_deletes_stranded_documents(cluster, key, is_cleaned):
    await strand(cluster, key, _waitForDelete=is_cleaned)
    assert (await reported(cluster))["StrandedDocuments"] == 4
    await asyncio.sleep(2)
    await index(cluster, {"k": 1}, "k_1")
    await cluster.data(dropIndexes="c", index="sparse")
    await cluster.direct(cluster.primary(A)).command("admin", {"cleanupOrphaned": NS})

    async def refused(**command):
        reply = await cluster.reply("admin", **command)
        assert (reply["code"], "psdbRecoverStranded" in reply["errmsg"]) == (96, True)

    await refused(moveChunk=NS, find={"k": 0}, to=A)
    await refused(reshardCollection=NS, key={"_id": 1}, numInitialChunks=1)
    await refused(unshardCollection=NS, toShard=B)
    await cluster.admin(movePrimary=DB, to=B)
    await cluster.admin(removeShard=A)
    await refused(removeShard=A)
    assert await reported(cluster) == {"StrandedDocuments": 4}
    assert (await cluster.admin(psdbRecoverStranded=NS))["restored"] == 4
    assert (await contents(cluster), await reported(cluster)) == (DOCUMENTS, {})
    assert (await cluster.admin(removeShard=A))["state"] == "completed"


@pytest.mark.long
@pytest.mark.parametrize("restore", [True, False])
@scripted
async def test_recovery_overwrites_nothing(cluster, restore):
    await strand(cluster)
    newer = {"_id": 3, "k": 30}
    await cluster.data(insert="c", documents=[DOCUMENTS[2], newer])
    reply = await cluster.admin(psdbRecoverStranded=NS, restore=restore)
    restored, aside = (DOCUMENTS[4:], DOCUMENTS[3:4]) if restore else ([], DOCUMENTS[3:])
    assert (reply["identical"], reply["setAsideIn"]) == (1, [f"{NS}.stranded.{A}"])
    assert await contents(cluster) == [*DOCUMENTS[:3], newer, *restored]
    assert await contents(cluster, f"c.stranded.{A}") == aside


@pytest.mark.long
@pytest.mark.parametrize("has_earlier_index", [False, True])
@scripted
async def test_a_complete_earlier_migration_causes_no_duplicates(cluster, has_earlier_index):
    """A multikey index was not read, but nothing shows since when it has been multikey."""
    if has_earlier_index:
        await index(cluster, {"k": 1}, "k_1")
    documents = [*DOCUMENTS, {"_id": 6, "k": 6, "x": {"t": "several words"}}]
    await strand(cluster, SPARSE[1], documents)
    await cluster.admin(moveRange=NS, min={"k": 100}, toShard=A)
    assert await contents(cluster) == documents
    reply = await cluster.admin(psdbRecoverStranded=NS)
    assert (reply["restored"], reply["identical"]) == (0, 0 if has_earlier_index else 4)
    assert cluster.part(A).count == 0


@pytest.mark.long
@scripted
async def test_spared_documents_stay_hidden_after_a_rename(cluster):
    documents = [*DOCUMENTS, {"_id": 6, "k": 6, "x": {"t": "several words"}}]
    await strand(cluster, SPARSE[1], documents)
    await cluster.admin(moveRange=NS, min={"k": 100}, toShard=A)
    await cluster.admin(renameCollection=NS, to=f"{DB}.renamed")
    assert await contents(cluster, "renamed") == documents
    assert (await cluster.admin(psdbRecoverStranded=f"{DB}.renamed"))["identical"] == 4


@scripted
async def test_a_ttl_index_spares_stranded_documents(cluster):
    await strand(cluster, documents=[{"k": 1, "at": DatetimeMS(0)}], _waitForDelete=True)
    ttl = {"key": {"at": 1}, "name": "ttl", "expireAfterSeconds": 0}
    await cluster.direct(cluster.primary(A)).command(DB, {"createIndexes": "c", "indexes": [ttl]})
    await asyncio.sleep(3)
    assert cluster.part(A).count == 1


@pytest.mark.sweep
@pytest.mark.parametrize(
    "write",
    [
        {"insert": "c", "documents": [{"_id": 9, "k": 9}]},
        {"update": "c", "updates": [{"q": {"_id": 9}, "u": {"k": 9}, "upsert": True}]},
        {
            "aggregate": 1,
            "pipeline": [{"$documents": [{"_id": 9, "k": 9}]}, {"$merge": "c"}],
            "cursor": {},
        },
        {"applyOps": [{"op": "i", "ns": NS, "o": {"_id": 9, "k": 9}}]},
        {"insert": "c", "documents": [{"_id": 9, "k": 9}], "startTransaction": True, **TRANSACTION},
    ],
)
@scripted
async def test_routers_do_not_see_what_a_direct_write_strands(cluster, write):
    await cluster.shard(DOCUMENTS)
    await cluster.admin(split=NS, middle={"k": 3})
    await cluster.move(3, B, _waitForDelete=True)
    await cluster.data(update="c", updates=[{"q": {}, "u": {"$unset": {"z": 1}}, "multi": True}])
    await cluster.data(aggregate="c", pipeline=[{"$merge": "c"}], cursor={})
    shard = cluster.direct(cluster.primary(A))
    marked = {"count": "cache.deletions", "query": {"hasStranded": True}}
    assert (await shard.command("config", marked))["n"] == 0
    await shard.command(DB, write)
    if "startTransaction" in write:
        await shard.command("admin", {"commitTransaction": 1, **TRANSACTION})
    assert await contents(cluster) == DOCUMENTS
    await cluster.admin(psdbRecoverStranded=NS)
    assert await contents(cluster) == [*DOCUMENTS, {"_id": 9, "k": 9}]
    assert (await shard.command("config", marked))["n"] == 0


@scripted
async def test_a_document_that_an_index_no_longer_admits_migrates(cluster):
    documents = [{"_id": 1, "k": 1, "list": [1, 2]}]
    await index(cluster, {"h": "hashed", "list": 1})
    with patch.object(maintenance, "restriction_error", lambda *_: None):
        await cluster.shard(documents)
    await cluster.move(0, B)
    assert await contents(cluster) == documents
