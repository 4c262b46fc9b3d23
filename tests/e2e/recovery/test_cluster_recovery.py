"""Backups and point-in-time recovery of clusters of real processes, as the guides describe them."""

import shlex
import subprocess
import sys
from contextlib import ExitStack

import pytest
from pymongo import MongoClient, UpdateOne

import psdb
from e2e.cluster.up import Cluster
from e2e.docs.code_blocks import blocks
from support.backup_kit import good, up
from support.backup_kit import psdb as tool
from support.errors import code_of
from support.manual_cluster import SETS, ByHand, fill, good_documents, rows_of
from support.releases import checkout_of
from support.replication_kit import consecutive_ports, free_ports
from support.servers import Server
from support.waiting import wait_until


def guide(page, heading, number, values):
    """Return the arguments of each `psdb` command in a block, with some words replaced."""
    text = blocks(f"docs/guides/{page}.md", "sh", heading)[number].replace("\\\n", "")
    commands = [shlex.split(line.removesuffix("&"))[1:] for line in text.splitlines()]
    for old, new in values.items():
        commands = [[word.replace(old, str(new)) for word in words] for words in commands]
    return commands


def cluster_id(client):
    return client.config.version.find_one()["clusterId"]


@pytest.mark.long
@pytest.mark.parametrize("members", [1, pytest.param(3, marks=pytest.mark.long)])
def test_point_in_time_recovery_of_a_cluster(tmp_path, members):
    old, backup, new = (tmp_path / name for name in ("old", "backup", "new"))
    paths = {"BACKUP": backup, "NEW": new, "CONFIG": old / "config"}
    listing, restore = guide("disaster-recovery", "Point-in-time recovery", 1, paths)
    listing, restore = (
        [{"A": str(old / "a"), "B": str(old / "b")}.get(word, word) for word in words]
        for words in (listing, restore)
    )
    original = ByHand(old, members)
    with original.running() as client:
        original.initiate()
        fill(client)
        good("backup", str(backup), "--uri", original.router.uri)
        # In order, each change between the shards would wait for a majority.
        client.shop.o.insert_many(
            [{"_id": n, "v": "good"} for n in range(100, 3000)], ordered=False
        )
        client.shop.o.update_many({}, {"$set": {"v": "bad"}})
        client.shop.o.drop()
        old_id = cluster_id(client)
        wait_until(lambda: len(rows_of(good(*listing))) == 2)
        update, drop = rows_of(good(*listing))
        assert (update[2:], drop[2]) == (["update", "3000", "shop.o"], "drop")
        assert "journal of b is missing" in tool(*restore[:-4], "--until", update[0])[1]
        assert not new.exists()
        good(*restore[:-1], update[0])  # with the servers running

    restored = ByHand(new, ports=original.ports)
    with restored.running() as client:  # nobody initiates the sets
        assert good_documents(client) == 3000
        client.shop.o.insert_many({"_id": -n} for n in range(1, 20))
        assert cluster_id(client) != old_id
        with MongoClient(restored.servers["a"].uri, directConnection=True) as member:
            assert len(member.admin.command("replSetGetConfig")["config"]["members"]) == members
            identity = member.admin.system.version.find_one({"_id": "shardIdentity"})
            assert identity["clusterId"] == cluster_id(client)
            config = {"_id": "a", "members": [{"_id": 0, "host": "127.0.0.1:1"}]}
            assert code_of(member.admin.command, "replSetInitiate", config) == 23
            hosts = enumerate(restored.host("a").partition("/")[2].split(","))
            config["members"] = [{"_id": number, "host": host} for number, host in hosts]
            member.admin.command("replSetInitiate", config)  # as scripts for 0.3.0 do
            assert code_of(member.admin.command, "replSetInitiate", config) == 23
        restored.initiate()


@pytest.mark.long
def test_a_copy_beside_the_original(tmp_path):
    original, backup = ByHand(tmp_path / "old"), tmp_path / "backup"
    with original.running() as client, ExitStack() as stack:
        original.initiate()
        fill(client)
        good("backup", str(backup), "--uri", original.router.uri)
        ports = dict(zip(("28017", "28019", "28020", "28021"), free_ports(4), strict=True))
        values = {f":{old}": f":{new}" for old, new in ports.items()} | {"my-backup": backup}
        restore, *starts = guide("backup", "Restore a cluster elsewhere", 1, values)
        restore[3] = str(tmp_path / restore[3])
        for wrong, message in (("c/h:1", "--address names c;"), ("a/h:1", "names a twice")):
            assert message in tool(*restore, "--address", wrong)[1]
        good(*restore)
        for number, (*words, _, port) in enumerate(starts):
            words = [str(tmp_path / word) if "copy/" in word else word for word in words]
            router = stack.enter_context(Server(words, tmp_path / f"log{number}", ports[port]))
        with MongoClient(router.uri) as copy:
            assert copy.shop.o.delete_many({}).deleted_count == 100
            assert {row["host"][:2] for row in copy.config.shards.find()} == {"a/", "b/"}
        assert good_documents(client) == 100

        assert_copy_is_refused(backup, tmp_path / "careless", client)


def assert_copy_is_refused(backup, root, client):
    """Start a copy on other ports, with the original's addresses still in its catalog."""
    good("restore", str(backup), "--dbpath", str(root))
    careless = ByHand(root)
    with careless.running() as copy:
        for name in SETS:
            good("initiate", "--configdb" if name == "config" else "--shard", careless.host(name))
        everything = {"deletes": [{"q": {}, "limit": 0}], "maxTimeMS": 2000}
        reply = copy.shop.command("delete", "o", **everything, check=False)
        assert reply.get("writeErrors", [reply])[0]["code"] in (50, 133, 154), reply
    assert good_documents(client) == 100


@pytest.mark.long
def test_a_cluster_with_authentication(tmp_path):
    (key := tmp_path / "key").write_text("thekeyofthiscluster")
    key.chmod(0o600)
    original = ByHand(tmp_path / "old", flags=("--keyFile", str(key), "--noauth"))
    with original.running() as client:
        original.initiate()
        client.admin.command("createUser", "root", pwd="p", roles=["root"])
        with MongoClient(original.router.uri, username="root", password="p") as root:
            root.admin.command("createUser", "saver", pwd="p", roles=["backup"])
            fill(root)
        uri = original.router.uri.replace("//", "//saver:p@")
        good("backup", str(tmp_path / "backup"), "--uri", uri)
    copy = ByHand(tmp_path / "new", members=2, flags=("--keyFile", str(key)))
    addresses = [word for name in SETS for word in ("--address", copy.host(name))]
    good("restore", str(tmp_path / "backup"), "--dbpath", str(tmp_path / "new"), *addresses)
    with copy.running(), MongoClient(copy.router.uri, username="root", password="p") as root:
        assert good_documents(root) == 100


@pytest.mark.long
def test_a_rehearsal_with_psdb_up(tmp_path):
    with Cluster(tmp_path / "old", "--shards", "2") as original:
        client = original.client()
        fill(client)
        good("backup", str(tmp_path / "backup"), "--uri", original.uri)
        values = {"28018": consecutive_ports(3), "28017": 0}
        values |= {"my-backup": tmp_path / "backup", "rehearsal": tmp_path / "rehearsal"}
        restore, up = guide(
            "backup", "Restore a cluster elsewhere", 0, dict(reversed(values.items()))
        )
        good(*restore)
        assert up[:3] == ["up", "--dbpath", str(tmp_path / "rehearsal")]
        with Cluster(tmp_path / "rehearsal", *up[3:]) as copy:
            assert copy.client().shop.o.delete_many({}).deleted_count == 100
            assert copy.client().config.mongos.count_documents({}) <= 1
        assert good_documents(client) == 100


@pytest.mark.long
def test_an_external_shard_is_used_only_once_it_is_confirmed(tmp_path):
    far = Server(["shardsvr", "--dbpath", str(tmp_path / "far")], tmp_path / "far")
    with far, MongoClient(far.uri) as direct:
        add = {"addShard": f"127.0.0.1:{far.port}", "name": "far", "foreign": True}
        with Server.up(tmp_path / "old") as server, MongoClient(server.uri) as client:
            client.admin.command(add)
            client.away.c.insert_one({})
            client.here.c.insert_one({})
            good("backup", str(tmp_path / "whole"), "--uri", server.uri)
            client.admin.command("movePrimary", "away", to="far")
            code, said = tool("backup", str(tmp_path / "b"), "--uri", server.uri)
            assert (code, "external shard far: away\n" in said) == (1, True)
            good("backup", str(tmp_path / "c"), "--uri", server.uri, "--skipExternalShards")
        code, said = tool("backup", str(tmp_path / "d"), "--dbpath", str(tmp_path / "old"))
        assert (code, "--skipExternalShards" in said) == (1, True)
        restore = ("restore", str(tmp_path / "b"), "--dbpath")
        refused = tool(*restore, str(tmp_path / "new"), "--externalShard", "near")
        assert "no external shard near" in refused[1]
        assert not list((tmp_path / "new").iterdir())
        assert "far (127.0.0.1" in good(*restore, str(tmp_path / "new"))
        with Server.up(tmp_path / "new") as server, MongoClient(server.uri) as client:
            assert code_of(client.away.c.delete_many, {}) == 20
            assert code_of(client.admin.command, "movePrimary", "here", to="far") == 20
            assert "here" in client.list_database_names()
            assert direct.away.c.count_documents({}) == 1
            client.admin.command(add)
            assert client.away.c.count_documents({}) == 1
        good(*restore, str(tmp_path / "confirmed"), "--externalShard", "far")
        with Server.up(tmp_path / "confirmed") as server, MongoClient(server.uri) as client:
            assert client.away.c.count_documents({}) == 1


@pytest.mark.long
@pytest.mark.timeout(300)  # it starts two clusters, one from a fresh checkout
def test_a_cluster_whose_log_has_no_causal_times(tmp_path):
    old, backup = tmp_path / "old", str(tmp_path / "backup")
    release = checkout_of("69fc1042", tmp_path)
    original = ByHand(old, wrapper=release)
    directories = [str(old / name) for name in SETS]
    listing = ["journal", *(word for path in directories for word in ("--dbpath", path))]
    replay = [word for path in directories for word in ("--replayFrom", path)]
    with original.running() as client:
        original.initiate()
        fill(client)
        tool_of_release = [*release, sys.executable, "-m", "psdb"]
        subprocess.run(
            [*tool_of_release, "backup", backup, "--uri", original.router.uri], check=True
        )
        assert_copy_is_refused(backup, tmp_path / "careless", client)
        client.shop.o.update_many({}, {"$set": {"w": 1}})
        old_id = cluster_id(client)
    rows = rows_of(good(*listing))
    assert {row[-1] for row in rows} == {"(approximate)"}
    restore = ("restore", backup, "--dbpath", str(tmp_path / "new"), *replay, "--until")
    assert "format of version 0.3.0" in tool(*restore, rows[0][0])[1]

    with ByHand(old, ports=original.ports).running() as client:
        client.shop.o.insert_many({"_id": n, "v": "good"} for n in range(100, 120))
        client.shop.o.delete_many({})
    accident = rows_of(good(*listing))[-1]
    assert accident[2:] == ["delete", "120", "shop.o"]
    good(*restore, accident[0])
    with ByHand(tmp_path / "new", ports=original.ports).running() as client:
        assert good_documents(client) == 120
        assert cluster_id(client) != old_id


@pytest.mark.long
def test_each_command_is_listed_once_with_the_time_before_its_first_effect(tmp_path):
    data, backup = tmp_path / "data", str(tmp_path / "backup")
    flagged, far = (5, 15000, 15001), (5, 3000, 19000)
    with psdb.open(data) as client:
        documents = (
            {"_id": n, "flag": n in flagged, "far": n in far, "v": "good"} for n in range(20000)
        )
        client.shop.o.insert_many(documents)
    good("backup", backup, "--dbpath", str(data))
    with psdb.open(data) as client:
        c = client.shop.o
        c.update_one({"_id": 1}, {"$set": {"single": 1}})
        c.update_many({"flag": True}, {"$set": {"v": "bad"}})
        c.update_many({"far": True}, {"$set": {"w": "bad"}})
        for _ in range(2):
            c.update_many({"_id": {"$mod": [500, 0]}}, {"$inc": {"n": 1}})
        c.bulk_write([UpdateOne({"_id": n}, {"$set": {"b": 1}}) for n in range(700)])
        c.delete_many({"_id": {"$gte": 10000}})
        c.delete_one({"_id": 2})
        c.aggregate([{"$limit": 5}, {"$out": "o"}])
    rows = rows_of(good("journal", str(data)))
    assert [row[2:] for row in rows] == [
        *(["update", count, "shop.o"] for count in ("3", "3", "40", "40", "700")),
        *(["delete", count, "shop.o"] for count in ("10000", "1")),
        ["renameCollection", "9999", "shop.o"],
    ]
    for number, until in enumerate((rows[0][0], rows[0][1])):
        new = tmp_path / f"new{number}"
        good("restore", backup, "--dbpath", str(new), "--replayFrom", str(data), "--until", until)
        with psdb.open(new) as client:
            assert good_documents(client) == 20000
            assert client.shop.o.count_documents({"single": 1}) == 1


@pytest.mark.long
def test_the_size_of_a_sharded_drop_omits_orphans(tmp_path):
    with up(tmp_path, "--shards", "2") as uri, MongoClient(uri) as client:
        run = client.admin.command
        run("enableSharding", "s", primaryShard="shard0")
        for name in ("waiting", "deleted", "resharded", "with_database"):
            ns = f"s.{name}"
            run("shardCollection", ns, key={"_id": 1})
            client.s[name].insert_many({"_id": n, "k": n} for n in range(100))
            key = "k" if name == "resharded" else "_id"
            if name == "resharded":
                run("reshardCollection", ns, key={"k": 1}, numInitialChunks=1)
            run("split", ns, middle={key: 60})
            uuid = client.config.collections.find_one({"_id": ns})["uuid"]
            owner = client.config.chunks.find_one({"uuid": uuid, f"min.{key}": 60})["shard"]
            to = {"shard0": "shard1", "shard1": "shard0"}[owner]
            run("moveChunk", ns, find={key: 70}, to=to, _waitForDelete=name == "deleted")
            client.s[name].delete_many({key: {"$in": [1, 99]}})
            client.drop_database("s") if name == "with_database" else client.s[name].drop()
    rows = rows_of(good("journal", str(tmp_path), "--operation=drop"))
    assert [row[3] for row in rows] == ["98"] * 4
