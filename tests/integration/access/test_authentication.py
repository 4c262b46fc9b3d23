"""SCRAM input, the localhost exception, and tools and secrets under narrow roles."""

from __future__ import annotations

import signal
from base64 import b64decode, b64encode

import bson
import pytest
from pymongo import InsertOne, MongoClient
from pymongo.errors import PyMongoError

from e2e.cluster.up import Cluster
from integration.access.conftest import deployment, logged_in
from psdb.testing import Standalone
from support.errors import code_of
from support.forking import run_psdb
from support.servers import Server
from support.waiting import wait_until

NONCE = b",r=abcdefghijkl"


def sasl_start(server, payload):
    with MongoClient(server.uri, directConnection=True) as anonymous:
        return anonymous.admin.command("saslStart", mechanism="SCRAM-SHA-256", payload=payload)


@pytest.mark.parametrize(
    "header", [b"n,,n=root", b"n,a=root,n=root", b"n,a=,n=root", b"y,,n=a=2C=3D"]
)
def test_valid_first_messages(guarded, header):
    assert sasl_start(guarded, header + NONCE)["payload"].startswith(NONCE[1:])


@pytest.mark.parametrize(
    ("payload", "code"),
    [
        (b"n,a=other,n=root" + NONCE, 18),
        (b"n,,n=ro=ot" + NONCE, 18),
        (b"n,,n=root=" + NONCE, 18),
        (b"n,,n=root=2c" + NONCE, 18),
        ("!!!", 10270),
        (5, 2),
    ],
)
def test_invalid_first_messages(guarded, payload, code):
    assert code_of(sasl_start, guarded, payload) == code


def test_a_base64_payload_gets_a_base64_reply(guarded):
    reply = sasl_start(guarded, b64encode(b"n,,n=root" + NONCE).decode())
    assert type(reply["payload"]) is str
    assert b64decode(reply["payload"]).startswith(NONCE[1:])


@pytest.mark.parametrize(("password", "code"), [("a\x07", 50692), ("\u00ad", 50692), ("", 50687)])
def test_passwords_that_saslprep_rejects(root, password, code):
    assert code_of(root.admin.command, "createUser", "odd", pwd=password, roles=[]) == code
    assert code_of(root.admin.command, "updateUser", "root", pwd=password) == code


def test_shutdown_needs_its_privilege(guarded, root):
    roles = ["clusterManager", "clusterMonitor", "dbAdminAnyDatabase", "restore", "backup"]
    root.admin.command("createUser", "operator", pwd="p", roles=roles)
    with logged_in(guarded, "operator") as operator:
        assert code_of(operator.admin.command, "shutdown") == 13


@pytest.mark.long
def test_the_backup_role_can_take_a_backup(guarded, root, tmp_path):
    root.admin.command("createUser", "saver", pwd="p", roles=["backup"])
    root.admin.command("createUser", "reader", pwd="p", roles=["readAnyDatabase", "hostManager"])
    root.x.saved.insert_one({"name": "kept in the backup"})
    uri = f"mongodb://{{}}:p@127.0.0.1:{guarded.port}/"
    done = run_psdb("backup", "--uri", uri.format("saver"), str(tmp_path / "a"))
    assert done.returncode == 0, done.stderr
    assert any(b"kept in the backup" in file.read_bytes() for file in tmp_path.rglob("*.jsonl"))
    # The files include the credentials of all users, which this one may not read.
    assert run_psdb("backup", "--uri", uri.format("reader"), str(tmp_path / "b")).returncode != 0


@pytest.mark.long
def test_localhost_exception(tmp_path):
    with Cluster(tmp_path / "data", "--auth", "--replset", "rs0") as cluster:
        local = cluster.client()
        assert local.admin.command("replSetGetStatus")["set"] == "rs0"
        assert local.list_database_names() == []
        assert code_of(local.x.c.find_one) == 13
        assert code_of(local.admin.command, "serverStatus") == 13
        assert code_of(local.x.command, "createUser", "u", pwd="p", roles=[]) == 13
        assert code_of(local.admin.command, "createRole", "r", privileges=[], roles=[]) == 13
        root = [{"role": "root", "db": "admin"}]
        local["$external"].command("createUser", "CN=ada", roles=root)
        assert code_of(local.admin.command, "replSetGetStatus") == 13
        assert code_of(local.admin.command, "createUser", "second", pwd="p", roles=root) == 13


@pytest.mark.long
def test_the_oplog_hides_the_password_of_an_external_shard(tmp_path):
    dbpath = tmp_path / "config"
    arguments = ["configsvr", "--replSet", "config", "--dbpath", str(dbpath)]
    with Standalone() as engine, Server(arguments, dbpath) as server:
        engine.client().admin.command("createUser", "far", pwd="far secret", roles=["root"])
        with MongoClient(server.uri, directConnection=True) as config:
            members = [{"_id": 0, "host": f"127.0.0.1:{server.port}"}]
            settings = {"_id": "config", "configsvr": True, "members": members}
            config.admin.command("replSetInitiate", settings)
            wait_until(lambda: config.admin.command("hello")["isWritablePrimary"])
            config.admin.command("addShard", engine.members[0], user="far", pwd="far secret")
            assert code_of(config.config["system.shardLogins"].find_one) == 13
            oplog = b"".join(map(bson.encode, config.local["oplog.rs"].find()))
    assert b"config.shards" in oplog
    assert b"far secret" not in oplog


@pytest.mark.long
def test_no_client_of_an_open_server_gets_the_password_of_an_external_shard(tmp_path):
    name = "system.shardLogins"
    join = {"$lookup": {"from": name, "pipeline": [], "as": "all"}}
    walk = {"from": name, "startWith": "$host", "connectFromField": "x", "connectToField": "_id"}
    with Standalone() as far, Server.up(tmp_path / "data", "--slowms", "0") as server:
        far.client().admin.command("createUser", "far", pwd="far secret", roles=["root"])
        with MongoClient(server.uri) as client:
            login = {"user": "far", "pwd": "far secret", "foreign": True}
            client.admin.command("addShard", far.members[0], **login)
            commands = [
                *[{"find": name}, {"find": name, "filter": {"_id": far.members[0]}}] * 3,
                {"distinct": name, "key": "login.pwd"},
                {"count": name, "query": {"login.pwd": {"$gt": "f"}}},
                {"findAndModify": name, "update": {"$set": {"x": 1}}},
                {"aggregate": name, "pipeline": [], "cursor": {}},
                *(
                    {"aggregate": "shards", "pipeline": [stage], "cursor": {}}
                    for stage in (join, {"$unionWith": name}, {"$graphLookup": walk | {"as": "a"}})
                ),
                {"mapReduce": name, "map": "function() { emit(1, this) }", "out": {"inline": 1}}
                | {"reduce": "function(key, values) { return 1 }"},
            ]
            for command in commands:
                assert not client.config.command(command, check=False)["ok"], command
            rename = {"renameCollection": f"config.{name}", "to": "config.copy"}
            assert not client.admin.command(rename, check=False)["ok"]
            client.config.command("create", "view", viewOn=name, check=False)
            client.config.command(
                "cloneCollectionAsCapped", name, toCollection="c", size=4096, check=False
            )
            seen = [client.config.command("find", one, check=False) for one in ("view", "c")]
            seen += [client.admin.command("getLog", log) for log in ("global", "slowQueries")]
            seen += map(client.admin.command, ("listShards", "getShardMap", "connPoolStats"))
            for listed in client.config.list_collection_names():
                seen += client.config[listed].find() if listed != "view" else []
    assert [one for one in seen if "secret" in repr(one)] == []


@pytest.mark.long
def test_only_root_bypasses_the_write_block_of_an_external_shard(tmp_path):
    with Standalone() as far, Server.up(tmp_path / "data", "--auth") as server:
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "root", pwd="p", roles=["root"])
        with (
            MongoClient(server.uri, username="root", password="p") as root,
            MongoClient(server.uri, username="app", password="p") as app,
        ):
            root.admin.command("createUser", "app", pwd="p", roles=["readWriteAnyDatabase"])
            root.admin.command("addShard", far.members[0], name="far", foreign=True)
            root.admin.command("enableSharding", "x", primaryShard="far")
            root.admin.command({"setUserWriteBlockMode": 1, "global": True})
            for write in (
                lambda client: client.x.c.insert_one({}),
                lambda client: client.x.c.find_one_and_update({}, {"$set": {"k": 1}}),
                lambda client: client.bulk_write([InsertOne({}, namespace="x.c")]),
                lambda client: client.x.c.create_index("k"),
                lambda client: client.x.c.aggregate([{"$out": "d"}]),
                lambda client: client.x.d.rename("e"),
                lambda client: client.x.e.drop(),
            ):
                with pytest.raises(PyMongoError, match=r"User writes blocked|batch op errors"):
                    write(app)
                write(root)
            assert app.x.c.count_documents({}) == 2
            assert app.x.list_collection_names() == ["c"]


@pytest.mark.long
def test_a_router_refuses_users_whose_roles_it_cannot_refresh(tmp_path):
    with deployment("two shards", tmp_path / "data") as cluster, logged_in(cluster, "root") as root:
        root.x.c.insert_one({"_id": 1})
        # The cached user must outlast the wait for the outage to be detected.
        root.admin.command("setParameter", userCacheInvalidationIntervalSecs=600)
        (config,) = (row for row in cluster.processes() if row["role"] == "configsvr")
        cluster.signal(f"127.0.0.1:{config['port']}", signal.SIGSTOP)
        try:
            assert root.x.c.find_one() == {"_id": 1}
            # The request in flight when the router detects the outage fails with code 6.
            assert root.admin.command("listShards", check=False)["ok"] == 0
            root.admin.command("invalidateUserCache")
            assert code_of(root.x.command, "find", "c") == 133
        finally:
            cluster.signal(f"127.0.0.1:{config['port']}", signal.SIGCONT)
