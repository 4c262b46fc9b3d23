"""Every database and collection that a server lists answers the commands of inspecting tools.

The same tests run on MongoDB if it is installed, which is the source of their expectations.
"""

from __future__ import annotations

import datetime
from contextlib import ExitStack

import pytest
from pymongo import MongoClient, ReadPreference
from pymongo.errors import OperationFailure

from psdb.mongod.link import write_launchers
from support.errors import code_of
from support.mongodb import Launcher, find_mongod
from support.replication_kit import free_ports
from support.waiting import wait_until

pytestmark = pytest.mark.long

TIME = datetime.datetime(2026, 1, 1)
ON_VIEWS = dict.fromkeys(("listIndexes", "collStats", "$collStats", "validate", "dataSize"), 166)
REFUSED = {"view": ON_VIEWS, "timeseries": {"dataSize": 166}, "collection": {}}
"""The error codes, by the type that `listCollections` reports. Every other command succeeds."""
FOR_A_ROUTER = "explain", 169
"""MongoDB's shard leaves the explanation of a view to a router, even for a direct client."""


def aggregate(name, *stages):
    return {"aggregate": name, "pipeline": list(stages), "cursor": {}}


def commands_on(db, name):
    return {
        "listIndexes": {"listIndexes": name},
        "findOne": {"find": name, "limit": 1},
        "findById": {"find": name, "filter": {"_id": 1}},
        "count": {"count": name},
        "countDocuments": aggregate(name, {"$match": {}}, {"$count": "n"}),
        "distinct": {"distinct": name, "key": "_id"},
        "explain": {"explain": {"find": name}},
        "$sample": aggregate(name, {"$sample": {"size": 2}}),
        "collStats": {"collStats": name},
        "$collStats": aggregate(name, {"$collStats": {"storageStats": {}, "count": {}}}),
        "$indexStats": aggregate(name, {"$indexStats": {}}),
        "validate": {"validate": name},
        "dataSize": {"dataSize": f"{db}.{name}"},
    }


def outcome(db, command):
    try:
        db.command(command, read_preference=ReadPreference.PRIMARY_PREFERRED)
    except OperationFailure as error:
        return error.code
    return 0


def walk(client):
    """Inspect all that a server lists, and return the namespaces."""
    for command in ({"currentOp": 1}, {"fsync": 1}, {"serverStatus": 1}, {"lockInfo": 1}):
        client.admin.command(command)
    seen, wrong = set(), {}
    for db in map(client.get_database, client.list_database_names()):
        db.command("dbStats")
        db.command("profile", -1)
        for row in db.list_collections():
            seen.add(ns := f"{db.name}.{row['name']}")
            for label, command in commands_on(db.name, row["name"]).items():
                code = outcome(db, command)
                if code != REFUSED[row["type"]].get(label, 0) and (label, code) != FOR_A_ROUTER:
                    wrong[ns, label] = code
    assert wrong == {}
    return seen


def fill(client):
    """Create a collection of each kind, and with them the system collections."""
    db = client.app
    db.plain.insert_one({"_id": 1})
    db.system.js.insert_one({"_id": "f"})
    db.command("create", "view", viewOn="plain", pipeline=[])
    db.command("create", "capped", capped=True, size=4096)
    db.command("create", "clustered", clusteredIndex={"key": {"_id": 1}, "unique": True})
    db.command("createRole", "role", privileges=[], roles=[])
    db.command("createUser", "user", pwd="p", roles=[])
    for name in ("series", "spread"):
        db.command("create", name, timeseries={"timeField": "t", "metaField": "k"})
    if client.is_mongos:
        client.admin.command("shardCollection", "app.spread", key={"k": "hashed"})
        client.admin.command("shardCollection", "app.sharded", key={"k": "hashed"})
    else:
        db.command("profile", 2)
        db.plain.find_one()
        db.command("profile", 0)
    for name in ("series", "spread"):
        db[name].insert_many({"t": TIME, "k": n % 8} for n in range(16))


def check_buckets(client):
    db = client.app
    for name in ("series", "spread"):
        buckets = db[f"system.buckets.{name}"]
        assert sorted(buckets.distinct("meta")) == list(range(8))
        assert buckets.find_one({"meta": 3})["control"]["max"]["t"] == TIME
        keys = [list(index["key"]) for index in buckets.list_indexes()]
        assert ["meta", "control.min.t", "control.max.t"] in keys
        for _ in range(2):  # a router may take another path once it knows the name
            db[name].insert_one({"t": TIME, "k": 1})
            buckets.delete_many({})
            assert db[name].count_documents({}) == 0
        buckets.drop()
        assert name not in db.list_collection_names()
    db["system.buckets.plain"].delete_many({})
    assert db.plain.count_documents({}) == 1


@pytest.fixture(params=["psdb", pytest.param("mongodb", marks=pytest.mark.long)])
def launcher(request, tmp_path):
    if request.param == "psdb":
        write_launchers(tmp_path)
        mongod = tmp_path / "mongod"
    elif (mongod := find_mongod(install=False)) is None:
        pytest.skip("needs MongoDB's mongod")
    with Launcher(mongod) as running:
        yield running


@pytest.fixture
def connect():
    options = {"directConnection": True, "serverSelectionTimeoutMS": 120_000}
    with ExitStack() as stack:
        yield lambda port: stack.enter_context(MongoClient("127.0.0.1", port, **options))


def test_a_standalone_and_a_replica_set(launcher, connect):
    for port in (launcher.standalone(), launcher.replica_set("rs", 1)):
        fill(client := connect(port))
        assert walk(client) >= {"app.system.views", "app.system.profile", "admin.system.users"}
        check_buckets(client)
    assert client.local.system.replset.find_one({"_id": "rs"})


def check_settings_are_refused(shard):
    query = {"find": "c", "filter": {"a": 1}, "$db": "app"}
    for command, code in (
        ({"getDefaultRWConcern": 1}, 51301),
        ({"setDefaultRWConcern": 1, "defaultWriteConcern": {"w": 3, "wtimeout": 100}}, 51301),
        ({"setClusterParameter": {"defaultMaxTimeMS": {"readOperations": 1}}}, 238),
        ({"setQuerySettings": query, "settings": {"reject": True}}, 238),
        ({"removeQuerySettings": query}, 238),
    ):
        assert outcome(shard.admin, command) == code


def test_a_cluster_at_each_step_of_its_setup(launcher, connect):
    config = launcher.replica_set("config_rs", 1, "--configsvr")
    shards = {name: launcher.replica_set(name, 1, "--shardsvr") for name in ("a", "b")}
    router = connect(launcher.router("config_rs", config))
    assert router.list_database_names() == ["admin", "config"]
    for client in (router, connect(config), connect(shards["a"])):
        walk(client)
    assert router.app.c.find_one() is None
    assert router.app.list_collection_names() == []
    assert router.app.command("dbStats")["objects"] == 0
    router.app.c.drop()
    assert code_of(router.app.c.insert_one, {}) == 70
    check_settings_are_refused(connect(shards["a"]))

    for name, port in shards.items():
        router.admin.command("addShard", f"{name}/127.0.0.1:{port}")
    check_settings_are_refused(connect(shards["a"]))
    limit = {"setClusterParameter": {"defaultMaxTimeMS": {"readOperations": 0}}}
    assert outcome(connect(config).admin, limit) == 238
    router.admin.command(limit)
    fill(router)
    assert walk(router) >= {"app.system.buckets.spread", "config.chunks"}
    for port in (config, *shards.values()):
        walk(connect(port))
    check_buckets(router)


def test_a_configuration_without_the_initiating_member(launcher, connect):
    client = connect(launcher.standalone("--replSet=rs"))
    members = [{"_id": n, "host": f"127.0.0.1:{port}"} for n, port in enumerate(free_ports(3))]
    assert code_of(client.admin.command, "replSetInitiate", {"_id": "rs", "members": members}) == 93


def test_a_shard_takes_an_arbiter_before_it_is_added(launcher, connect):
    admin = connect(launcher.replica_set("a", 1, "--shardsvr")).admin
    connect(arbiter := launcher.standalone("--replSet=a", "--shardsvr")).admin.command("ping")
    config = admin.command("replSetGetConfig")["config"]
    config["members"].append({"_id": 1, "host": f"127.0.0.1:{arbiter}", "arbiterOnly": True})
    admin.command("replSetReconfig", config | {"version": config["version"] + 1})
    assert admin.command("hello")["arbiters"] == [f"127.0.0.1:{arbiter}"]


@pytest.mark.parametrize("launcher", ["psdb"], indirect=True)  # MongoDB's router never listens
def test_a_router_whose_config_servers_lack_the_role(launcher, connect):
    router = connect(launcher.router("rs", launcher.replica_set("rs", 1)))
    assert outcome(router.admin, {"listShards": 1}) == 72
    assert outcome(router.app, {"find": "c"}) == 72
    assert outcome(router.admin, {"addShard": "a/127.0.0.1:1"}) == 72


def test_the_status_counts_monitors_and_transactions(launcher, connect):
    client = connect(launcher.replica_set("rs", 1))
    client.app.c.insert_one({})
    before = client.admin.command("serverStatus")["opLatencies"]["transactions"]
    with client.start_session() as session:
        session.with_transaction(lambda _: client.app.c.insert_one({}, session=session))
    after = client.admin.command("serverStatus")["opLatencies"]["transactions"]
    assert after["ops"] > before["ops"]
    assert after["latency"] > before["latency"]
    wait_until(lambda: client.admin.command("serverStatus")["connections"]["exhaustHello"])
