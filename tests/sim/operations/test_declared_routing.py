"""A router follows a command's declaration, for unsharded and sharded collections."""

from __future__ import annotations

import pytest
from bson import Binary, Int64
from bson.datetime_ms import DatetimeMS

from psdb_base.documents.values import Symbol
from psdb_server.declarations.table import names_where
from sim.operations.scripted import DB, NS, A, B, scripted

ARGUMENTS = {
    "insert": {"documents": [{"_id": 9}]},
    "update": {"updates": [{"q": {"_id": 9}, "u": {"$set": {"a": 1}}}]},
    "findAndModify": {"query": {"_id": 9}, "update": {"$set": {"a": 2}}},
    "find": {"sort": {"_id": 1}},
    "aggregate": {"pipeline": [{"$count": "n"}], "cursor": {}},
    "count": {},
    "distinct": {"key": "a"},
    "createIndexes": {"indexes": [{"key": {"a": 1}, "name": "a"}]},
    "listIndexes": {},
    "dropIndexes": {"index": "a"},
    "delete": {"deletes": [{"q": {"_id": 9}, "limit": 1}]},
}
RESULT = "ok", "code", "n", "cursor", "value", "values"


@pytest.mark.sweep
@pytest.mark.parametrize("place", ["member", "unsharded", "sharded"])
@scripted
async def test_a_symbol_names_a_collection_as_a_string_does(cluster, place):
    async def results(name):
        if place == "sharded":
            await cluster.admin(shardCollection=NS, key={"_id": 1})
            await cluster.admin(moveRange=NS, min={"_id": 5}, toShard=B)
        others = sorted(names_where(lambda row: row.names_collection) - {*ARGUMENTS, "drop"})
        commands = [{each: name, **ARGUMENTS.get(each, {})} for each in (*ARGUMENTS, *others)]
        commands += [{"explain": {"find": name}}, {"drop": name}]
        replies = [await cluster.reply(DB, client, **command) for command in commands]
        assert all(reply["ok"] for reply in (*replies[: len(ARGUMENTS)], *replies[-2:]))
        return [{field: reply.get(field) for field in RESULT} for reply in replies]

    client = cluster.direct(await cluster.other_set("plain")) if place == "member" else None
    assert await results(Symbol("c")) == await results("c")


@scripted
async def test_the_statistics_of_buckets_cover_all_shards(cluster):
    series = {"timeField": "t", "metaField": "m"}
    await cluster.admin(shardCollection=NS, key={"m": 1}, timeseries=series)
    await cluster.data(insert="c", documents=[{"t": DatetimeMS(n), "m": n} for n in range(4)])
    await cluster.admin(moveRange=NS, min={"m": 2}, toShard=B, waitForDelete=True)
    stats = await cluster.data(collStats="system.buckets.c")
    assert {name: part["count"] for name, part in stats["shards"].items()} == {A: 2, B: 2}
    stages = [{"$collStats": {"count": {}}}]
    reply = await cluster.data(aggregate="system.buckets.c", pipeline=stages, cursor={})
    assert [row["count"] for row in reply["cursor"]["firstBatch"]] == [2, 2]


DATABASE_FIRST = """
    abortMoveCollection abortRewriteCollection abortUnshardCollection addShard appendOplogNote
    balancerStart balancerStatus balancerStop clearJumboFlag commitShardRemoval flushRouterConfig
    getShardMap getShardVersion listShards removeShard removeShardFromZone shardCollection
    shardDrainingStatus split startShardDraining stopShardDraining
"""
FIELD_FIRST = "abortReshardCollection bulkWrite mergeChunks profile renameCollection"
FIRST_ERRORS = [
    *(({name: NS, "unknown": 1}, 13) for name in DATABASE_FIRST.split()),
    *(({name: NS, "unknown": 1}, 40415) for name in FIELD_FIRST.split()),
    ({"addShard": 1, "unknown": 1}, 14),
    ({"shardCollection": NS}, 13),
    ({"renameCollection": NS}, 40414),
    ({"compact": 1, "unknown": 1}, 115),
    ({"profile": NS, "writeConcern": {"w": 1}}, 72),
]
"""The codes of mongos 8.3 on a database other than `admin`."""


@scripted
async def test_the_first_of_several_faults_is_that_of_mongos(cluster):
    for command, code in FIRST_ERRORS:
        assert (await cluster.reply(DB, None, **command))["code"] == code, command


@pytest.mark.long
@pytest.mark.parametrize("is_sharded", [False, True])
@scripted
async def test_each_operation_of_a_bulk_write_has_its_own_cluster_time(cluster, is_sharded):
    if is_sharded:
        await cluster.admin(shardCollection=NS, key={"_id": "hashed"})
    await cluster.data(insert="c", documents=[{"_id": n} for n in range(6)])
    stamp = [{"$set": {"t": "$$CLUSTER_TIME"}}]
    ops = [{"update": 0, "filter": {"_id": n}, "updateMods": stamp} for n in range(6)]
    await cluster.admin(bulkWrite=1, ops=ops, nsInfo=[{"ns": NS}])
    assert len((await cluster.data(distinct="c", key="t"))["values"]) == 6
    await cluster.data(update="c", updates=[{"q": {"_id": n}, "u": stamp} for n in range(6)])
    assert len((await cluster.data(distinct="c", key="t"))["values"]) == 1


@scripted
async def test_a_router_checks_every_namespace_of_a_bulk_write(cluster):
    async def code(other, at, **fields):
        ops, info = [{"insert": at, "document": {}}], [{"ns": NS}, {"ns": other}]
        reply = await cluster.reply("admin", None, bulkWrite=1, ops=ops, nsInfo=info, **fields)
        return reply.get("code")

    assert await code("local.c", 1) == 20
    start = {"lsid": {"id": Binary(bytes(16), 4)}, "autocommit": False, "startTransaction": True}
    for number, unused in enumerate(("config.c", "local.c")):
        assert await code(unused, 0, txnNumber=Int64(number), **start) == 263


@pytest.mark.parametrize("name", ["findAndModify", "findandmodify"])
@pytest.mark.parametrize("aborting", [A, B])
@scripted
async def test_a_write_is_atomic_under_each_of_its_names(cluster, name, aborting):
    """A shard that the router took for a reader would commit its deletion alone."""
    await cluster.shard([{"_id": 1, "k": 1}], [10])
    await cluster.move(15, B)
    fields = {"lsid": {"id": Binary(b"n" * 16, 4)}, "txnNumber": Int64(1), "autocommit": False}
    move = {name: "c", "query": {"k": 1}, "update": {"$set": {"k": 20}}}
    reply = await cluster.data(**move, startTransaction=True, **fields)
    shard = cluster.direct(cluster.primary(aborting))
    await shard.command("admin", {"abortTransaction": 1, **fields})
    assert (await cluster.reply("admin", commitTransaction=1, **fields))["code"] == 251
    assert (await cluster.data(find="c"))["cursor"]["firstBatch"] == [{"_id": 1, "k": 1}]
    assert reply["recoveryToken"] == {"recoveryShardId": A}


@scripted
async def test_query_settings_apply_to_a_symbol_with_a_computed_variable(cluster):
    await cluster.data(insert="c", documents=[{"z": 1}])
    query = {"filter": {"z": 1}, "let": {"x": {"$rand": {}}}}
    shape = {"find": "c", **query, "$db": DB}
    await cluster.admin(setQuerySettings=shape, settings={"reject": True})
    for name in ("c", Symbol("c")):
        assert (await cluster.reply(DB, find=name, **query)).get("code") == 411, name
