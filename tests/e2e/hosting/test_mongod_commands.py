"""The single-process cluster answers what applications ask of a `mongod`."""

from __future__ import annotations

import pytest
from pymongo import CursorType, MongoClient
from pymongo.errors import OperationFailure

from support.errors import code_of
from support.servers import Server


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with Server.up(tmp_path_factory.mktemp("mongod") / "data", "--auth") as running:
        with MongoClient(running.uri) as client:
            client.admin.command("createUser", "root", pwd="secret", roles=["root"])
        yield running


@pytest.fixture
def client(server):
    with MongoClient(server.uri, username="root", password="secret") as connected:
        yield connected


@pytest.mark.long
def test_the_storage_engine_and_the_catalog_are_reported(client):
    client.status.c.insert_one({})
    status = client.admin.command("serverStatus")
    assert status["storageEngine"]["persistent"] is True
    assert status["catalogStats"]["collections"] >= 1
    assert client.admin.command("top")["totals"]["status.c"]["insert"]["count"] == 1


def test_the_shard_has_an_address_that_accepts_connections(client, server):
    address = f"127.0.0.1:{server.port}"
    (shard,) = client.admin.command("listShards")["shards"]
    assert (shard["_id"], shard["host"]) == ("shard0", address)
    reply = client.admin.command("getShardMap")
    assert reply["map"] == {"config": address, "shard0": address}
    assert reply["hosts"] == reply["connStrings"] == {address: "shard0"}
    with MongoClient(shard["host"], directConnection=True) as direct:
        assert direct.admin.command("ping")["ok"] == 1


@pytest.mark.sweep
@pytest.mark.parametrize(
    "read",
    [
        lambda oplog: oplog.find_one(),
        lambda oplog: oplog.find_one({"_id": 1}),
        lambda oplog: oplog.find(cursor_type=CursorType.TAILABLE_AWAIT).next(),
        lambda oplog: oplog.find().explain(),
        lambda oplog: oplog.estimated_document_count(),
        lambda oplog: oplog.count_documents({}),
        lambda oplog: oplog.distinct("ns"),
        lambda oplog: oplog.database.command("collStats", oplog.name),
        lambda oplog: oplog.database.client.a.b.aggregate(
            [{"$lookup": {"from": {"db": "local", "coll": "oplog.rs"}, "pipeline": [], "as": "e"}}]
        ),
    ],
)
def test_reading_the_oplog_fails_and_names_the_remedy(client, read):
    client.a.b.insert_one({})
    for _ in range(20):  # a repeated request takes the fast path
        with pytest.raises(OperationFailure, match="--replset") as raised:
            read(client.local["oplog.rs"])
        assert raised.value.code == 20


@pytest.mark.parametrize("sharded", [False, True])
def test_maintenance_of_a_collection(client, sharded):
    db = client[f"maintenance{sharded}"]
    if sharded:
        client.admin.command("shardCollection", f"{db.name}.c", key={"_id": 1})
    db.c.insert_many({"_id": n, "text": "x" * 1000} for n in range(100))
    client.admin.command("fsync")
    db.c.delete_many({"_id": {"$gt": 0}})
    assert db.command("compact", "c")["bytesFreed"] > 0
    assert db.command("reIndex", "c")["nIndexes"] == 1
    assert list(db.command("dbHash")["collections"]) == ["c"]
    assert code_of(db.command, "compact", "missing") == 26
    assert db.c.distinct("_id") == [0]


def test_a_capped_copy(client):
    client.capped.c.insert_one({"_id": 1})
    client.capped.command("cloneCollectionAsCapped", "c", toCollection="copy", size=4096)
    assert client.capped["copy"].options()["capped"] is True
    assert client.capped["copy"].distinct("_id") == [1]


def test_the_profiler(client):
    db = client.profiled
    assert db.command("profile", 2, slowms=77)["was"] == 0
    db.c.insert_one({"_id": 1})
    for _ in range(20):  # enough for the fast path
        db.c.find_one({"_id": 1})
    assert db.command("profile", 0)["was"] == 2
    assert db.system.profile.count_documents({"op": "query", "ns": "profiled.c"}) == 20
    assert client.admin.command("profile", -1, slowms=100)["slowms"] == 77
    assert db.command("profile", -1)["slowms"] == 100


def test_a_parameter_reaches_the_shard(client):
    client.scans.c.insert_one({"a": 1})
    client.admin.command("setParameter", 1, notablescan=True)
    assert code_of(client.scans.c.find_one, {"a": 1}) == 291
    client.admin.command("setParameter", 1, notablescan=False)


@pytest.mark.long
def test_these_commands_need_their_privileges(client, server):
    client.app.command("createUser", "app", pwd="secret", roles=["readWrite"])
    with MongoClient(server.uri, username="app", password="secret", authSource="app") as app:
        assert code_of(app.app.command, "compact", "c") == 13
        assert code_of(app.app.command, "profile", 2) == 13
        assert code_of(app.other.command, "dbHash") == 13
        assert code_of(app.admin.command, "top") == 13
        assert code_of(app.local.c.find_one) == 13
        assert code_of(app.local.c.insert_one, {}) == 13


@pytest.mark.long
def test_the_database_local(tmp_path):
    with Server.up(tmp_path / "data") as server, MongoClient(server.uri) as client:
        client.local.c.insert_many({"_id": n} for n in range(300))
        client.local.c.update_one({"_id": 0}, {"$set": {"a": 1}})
        client.local.c.create_index("a")
    with Server.up(tmp_path / "data") as server, MongoClient(server.uri) as client:
        assert len(list(client.local.c.find())) == 300
        assert list(client.local.c.aggregate([{"$match": {"a": 1}}])) == [{"_id": 0, "a": 1}]
        assert "c" in client.local.list_collection_names()
        client.local.c.rename("d")
        client.local.d.drop()
        assert client.local.d.find_one() is None
