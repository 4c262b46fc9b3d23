"""Databases on a shard that is another engine. PSDB stands in for those that are not installed."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
from bson import Int64
from pymongo import InsertOne, MongoClient
from pymongo.errors import OperationFailure

from integration.sharding.writers import written
from psdb.testing import ReplicaSet, ShardedCluster, Standalone
from support.errors import code_of
from support.other_engines import other_engine
from support.waiting import wait_until


@pytest.fixture(scope="module", params=["standalone", "set", "ferretdb", "mongod"])
def mixed(request, tmp_path_factory):
    kind, options = request.param, {}
    with ExitStack() as stack:
        if kind in ("standalone", "set"):
            engine = stack.enter_context(Standalone() if kind == "standalone" else ReplicaSet(1))
            name = engine.client().admin.command("hello").get("setName")
            host = "/".join(filter(None, [name, engine.members[0]]))
            options = {"foreign": True}
        else:
            host = stack.enter_context(other_engine(kind, tmp_path_factory.mktemp(kind)))
        direct = stack.enter_context(MongoClient(host.rpartition("/")[2]))
        if "/" in host:
            direct.admin.command("createUser", "a,b=", pwd="p@ss/word", roles=["root"])
            options = {"user": "a,b=", "pwd": "p@ss/word"}
        cluster = stack.enter_context(ShardedCluster(shards=1, routers=2))
        one, other = (stack.enter_context(MongoClient(address)) for address in cluster.routers)
        if "pwd" in options:
            assert code_of(one.admin.command, "addShard", host, **{**options, "pwd": "no"}) == 96
        one.admin.command("addShard", host, name="far", **options)
        yield SimpleNamespace(
            kind=kind,
            is_set="/" in host,
            one=one,
            other=other,
            direct=direct,
            cluster=cluster,
            move=lambda db, to: one.admin.command("movePrimary", db, to=to),
        )


def test_there_and_back_under_writes(mixed):
    mixed.one.live.c.create_index("k", unique=True)
    with written(mixed.other.live.c, 700) as some_more:
        mixed.move("live", "far")
        some_more()
        assert mixed.direct.live.c.count_documents({}) >= 690
        mixed.move("live", "shard0")
    assert mixed.one.live.c.index_information()["k_1"]["unique"]
    assert "live" not in mixed.direct.list_database_names()


def test_what_clients_see(mixed):
    client, db = mixed.other, mixed.other.seen
    db.c.insert_many([{"_id": n, "odd": n % 2} for n in range(300)])
    with db.c.watch() as stream:
        mixed.move("seen", "far")
        assert code_of(next, stream) == 280
    assert [row["_id"] for row in db.c.find(batch_size=70).sort("_id")] == list(range(300))
    with db.c.find(batch_size=2) as cursor:
        next(cursor)
    assert list(db.c.aggregate([{"$match": {"odd": 1}}, {"$count": "n"}])) == [{"n": 150}]
    assert code_of(db.c.insert_one, {"_id": 1}) == 11000
    assert client.bulk_write([InsertOne({"_id": -1}, namespace="seen.c")]).inserted_count == 1
    with client.start_session() as session:
        db.c.find_one_and_update({"_id": 1}, {"$set": {"x": 1}}, session=session)
        assert db.c.find_one(1, session=session)["x"] == 1
        assert code_of(session.with_transaction, lambda one: db.c.find_one(session=one)) == 115
    db.c.rename("d")
    assert db.list_collection_names() == ["d"]
    assert db.command("dbStats")["collections"] == 1
    assert "seen" in client.list_database_names()
    assert "word" not in repr(client.admin.command("listShards"))
    assert code_of(client.admin.command, "shardCollection", "seen.d", key={"_id": 1}) == 20
    assert code_of(client.watch) == 280
    if mixed.is_set:
        with db.d.watch() as stream:
            db.d.delete_one({"_id": 5})
            assert next(stream)["documentKey"] == {"_id": 5}
    else:
        assert code_of(db.d.watch)
    mixed.one.drop_database("seen")
    db.d.insert_one({})
    assert "seen" not in mixed.direct.list_database_names()


def test_a_retried_write_happens_once(mixed):
    mixed.one.admin.command("enableSharding", "again", primaryShard="far")
    db = mixed.one.again
    db.c.insert_one({"n": 0})
    add = {"update": "c", "updates": [{"q": {}, "u": {"$inc": {"n": 1}}}]}
    add["txnNumber"] = Int64(10**9)
    with mixed.one.start_session() as session:
        db.command(dict(add), session=session)
        session._server_session.mark_dirty()
        if mixed.is_set:
            db.command(dict(add), session=session)
        else:
            assert code_of(db.command, dict(add), session=session) == 217
    assert db.c.find_one()["n"] == 1


def test_a_move_waits_for_a_slow_write(mixed):
    if mixed.kind != "standalone":
        pytest.skip("it needs a fail point, and is the same for all")
    mixed.one.admin.command("enableSharding", "slow", primaryShard="far")
    blocked = {"failCommands": ["insert"], "blockConnection": True, "blockTimeMS": 2500}
    point = mixed.direct.admin.command
    count = point("configureFailPoint", "failCommand", mode={"times": 1}, data=blocked)["count"]
    with ThreadPoolExecutor() as pool:
        writing = pool.submit(mixed.other.slow.c.insert_one, {"_id": 1})
        point("waitForFailPoint", "failCommand", timesEntered=count + 1, maxTimeMS=30_000)
        mixed.move("slow", "shard0")
        writing.result()
    assert list(mixed.one.slow.c.find()) == [{"_id": 1}]


def test_a_move_outlives_the_config_server(mixed):
    if mixed.kind != "set":
        pytest.skip("it is the same for all")
    mixed.one.admin.command("enableSharding", "cut", primaryShard="far")
    mixed.one.cut.c.insert_many([{"_id": n} for n in range(100)])
    with ThreadPoolExecutor() as pool:
        moving = pool.submit(mixed.move, "cut", "shard0")
        under_way = {"attempt": {"$exists": True}}
        wait_until(
            lambda: mixed.one.config.ddlCoordinators.find_one(under_way) or moving.done(),
            strict=True,
        )
        mixed.cluster.lose_config_servers().end()
        moving.result()
    assert mixed.other.cut.c.count_documents({}) == 100


def test_what_cannot_move_is_told_first(mixed):
    db = mixed.one.kept
    db.c.insert_one({"_id": 1})
    mixed.direct.kept.theirs.insert_one({})
    assert code_of(mixed.move, "kept", "far") == 48
    assert mixed.direct.kept.theirs.count_documents({}) == 1
    mixed.direct.drop_database("kept")
    if mixed.kind == "ferretdb":
        db.create_collection("view", viewOn="c")
        db.c.create_index("t", expireAfterSeconds=5)
        with pytest.raises(OperationFailure, match=r"cannot hold kept\.c: .* kept\.view: "):
            mixed.move("kept", "far")
    mixed.one.admin.command("shardCollection", "kept.c", key={"_id": 1})
    assert code_of(mixed.move, "kept", "far") == 20
    assert list(db.c.find()) == [{"_id": 1}]
