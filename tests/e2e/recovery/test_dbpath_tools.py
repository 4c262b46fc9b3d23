"""`--dbpath` of `psdb export`, `import`, `shell` and `dashboard`, on every kind of directory."""

from __future__ import annotations

import json
import math
import shlex
import shutil
import subprocess
import sys

import bson
import pytest
from pymongo import MongoClient

import psdb
from e2e.cluster.up import Cluster
from e2e.dashboard.dashboards import Dashboard
from psdb.client.target import Target
from psdb.embedded.serving import served
from support.servers import Server
from support.waiting import wait_until

pytestmark = pytest.mark.long
PSDB = sys.executable, "-m", "psdb"
CURRENT = [
    {"_id": 0, "price": {"$numberDouble": "NaN"}},
    {"_id": 1, "price": 5},
    *({"_id": number, "price": 1} for number in range(3, 20)),
]


def tool(*words, text=""):
    command = [*PSDB, *map(str, words)]
    return subprocess.run(command, input=text, capture_output=True, text=True, check=False)


def export(path, warning=""):
    done = tool("export", "--dbpath", path, "-c", "c", "--sort", '{"_id": 1}', "--quiet")
    assert done.returncode == 0, done.stderr
    assert warning in done.stderr if warning else not done.stderr
    return list(map(json.loads, done.stdout.splitlines()))


def fill(client):
    client.test.c.insert_many({"_id": n, "price": 1 if n else math.nan} for n in range(20))
    client.admin.command("fsync")
    client.test.c.update_one({"_id": 1}, {"$set": {"price": 5}})
    client.test.c.delete_one({"_id": 2})


def files(path):
    return {one: one.read_bytes() for one in path.rglob("*") if one.is_file()}


@pytest.mark.parametrize("role", ["up", "shardsvr"])
def test_a_directory_after_a_crash_and_its_backup(tmp_path, role):
    data, backup = tmp_path / "data", tmp_path / "backup"
    with Server([role, "--dbpath", str(data)], data) as server:
        with MongoClient(server.uri) as client:
            fill(client)
        assert "give its address" in tool("export", "--dbpath", data, "-c", "c").stderr
        assert tool("backup", backup, "--uri", server.uri).returncode == 0
        server.kill()
    before = files(backup)
    assert export(data) == export(backup) == CURRENT
    for path, code in ((data, 0), (backup, 1)):
        assert tool("import", "--dbpath", path, "-c", "c", text='{"_id": 20}').returncode == code
        assert tool("shell", "--dbpath", path, text="use c\ninsert {_id: 21}").returncode == code
    assert export(data) == [*CURRENT, {"_id": 20}, {"_id": 21}]
    assert files(backup) == before
    if role == "up":
        assert "in place" in tool("import", "--dbpath", data / "shard0", "-c", "c").stderr


def test_a_backup_verifies_the_json_that_blocks_hide(tmp_path):
    data = tmp_path / "data"
    documents = [{"_id": n, "text": f"mark{n}." + "x" * 1000} for n in range(10_001)]
    with (
        Server(["shardsvr", "--dbpath", str(data)], data) as server,
        MongoClient(server.uri) as client,
    ):
        client.test.c.insert_many(documents)
        client.admin.command("fsync")
        (blocks,) = data.rglob("*.blocks")
        assert 0 < blocks.stat().st_size < client.test.command("collStats", "c")["size"]
        lines = max((data / "data").rglob("*.jsonl"), key=lambda path: path.stat().st_size)
        with lines.open("r+b") as file:
            file.seek(lines.read_bytes().index(b"mark9000."))
            file.write(b"mork")
        result = tool("backup", tmp_path / "backup", "--uri", server.uri)
        assert (result.returncode, lines.name in result.stderr) == (1, True), result.stderr


def test_a_stopped_cluster_and_its_parts(tmp_path):
    data, backup = tmp_path / "data", tmp_path / "backup"
    with Cluster(data, "--shards", "2") as cluster:
        client = cluster.client()
        client.admin.command("enableSharding", "test", primaryShard="shard0")
        client.admin.command("shardCollection", "test.c", key={"_id": 1})
        fill(client)
        client.admin.command("moveRange", "test.c", min={"_id": 10}, toShard="shard1")
        assert tool("backup", backup, "--uri", f"127.0.0.1:{cluster.port}").returncode == 0
    before = files(data)
    assert export(data) == export(backup) == CURRENT  # without the donor's orphans
    assert export(data / "shard1-0", "only a part of a sharded cluster") == CURRENT[9:]
    assert files(data) == before
    for name in ("config", "shard0", "shard1"):  # as if they had been started by hand
        shutil.copytree(data / f"{name}-0", tmp_path / "servers" / name.replace("shard", "server"))
    before = files(tmp_path / "servers")
    assert export(tmp_path / "servers") == CURRENT
    assert files(tmp_path / "servers") == before


def test_a_stopped_replica_set_and_one_member(tmp_path):
    with Cluster(data := tmp_path / "data", "--replset", "rs", "--replicas", "2") as cluster:
        fill(cluster.client())
    before = files(data)
    assert export(data) == export(data / "rs-1", "one member of a replica set") == CURRENT
    oplog = tool("export", "--dbpath", data / "rs-1", "-d", "local", "-c", "oplog.rs")
    entries = list(map(json.loads, oplog.stdout.splitlines()))
    assert [one["o"] for one in entries if one["op"] == "d"] == [{"_id": 2}], oplog.stderr
    assert entries[-1]["t"] <= json.loads((data / "rs-1/member.json").read_text())["term"]
    assert files(data) == before


def test_a_directory_that_an_application_has_open(tmp_path):
    with psdb.open(tmp_path) as client:
        fill(client)
        assert export(tmp_path) == CURRENT
        assert client.test.c.count_documents({}) == len(CURRENT)


def test_mistakes_create_nothing(tmp_path):
    path = tmp_path / "missing"
    assert "not a data directory" in tool("export", "--dbpath", path, "-c", "c").stderr
    assert "omit those" in tool("import", "--dbpath", path, "--port", 1, "-c", "c").stderr
    assert "omit those" in tool("shell", "--dbpath", path, "127.0.0.1:1").stderr
    assert not path.exists()


@pytest.fixture
def backed_up(tmp_path):
    """A directory with the stopped database `data` and its `backup`."""
    with psdb.open(tmp_path / "data") as client:
        fill(client)
    assert tool("backup", tmp_path / "backup", "--dbpath", tmp_path / "data").returncode == 0
    return tmp_path


def test_no_database_is_created_inside_another(backed_up):
    before = files(backed_up)
    for part in ("data/shard0/data", "backup/shard0", "backup/shard0/data/test"):
        assert "is only a part of" in tool("shell", "--dbpath", backed_up / part).stderr
    assert files(backed_up) == before
    (backed_up / "backup.json").touch()  # as in `psdb export --dbpath data > backup.json`
    assert export(backed_up / "data") == CURRENT


def test_no_database_is_created_beside_the_servers_of_another(tmp_path):
    with Server(["shardsvr", "--dbpath", str(tmp_path / "a")], tmp_path / "a"):
        assert f"but {tmp_path / 'a'} is" in tool("shell", "--dbpath", tmp_path).stderr


def test_a_copy_cannot_be_edited_in_the_dashboard(backed_up):
    refused = tool("dashboard", "--dbpath", backed_up / "backup", "--allowWrites")
    assert "cannot be changed in place" in refused.stderr


def test_the_dashboard(tmp_path):
    with psdb.open(tmp_path) as client:
        fill(client)
    with Dashboard(f"--dbpath={tmp_path}") as dashboard:
        wait_until(lambda: "'test'" in repr(dashboard.edit("databases")), seconds=20)
    assert not (tmp_path / "embedded.json").exists()


def test_the_backup_of_a_directory_that_is_in_use(tmp_path):
    data, backup = tmp_path / "data", tmp_path / "backup"
    with psdb.open(data) as client:
        fill(client)
        assert tool("backup", backup, "--dbpath", data).returncode == 0
    assert export(backup) == CURRENT
    assert not (backup / "auth.required").exists()
    with Server.up(data):
        refused = tool("backup", tmp_path / "other", "--dbpath", data)
    assert (refused.returncode, "give its address instead" in refused.stderr) == (1, True)


@pytest.mark.parametrize("role", ["up", "shardsvr"])
def test_documents_expire_only_while_an_application_uses_the_directory(tmp_path, role):
    with (
        Server([role, "--dbpath", str(tmp_path)], tmp_path) as server,
        MongoClient(server.uri) as client,
    ):
        fill(client)

    def expires(client):
        return client.admin.command("getParameter", ttlMonitorEnabled=1)["ttlMonitorEnabled"]

    target = Target(directory=str(tmp_path))
    with served(target, "first") as first, served(target, "second"), first.client() as client:
        assert not expires(client)
        with psdb.open(tmp_path):
            assert expires(client)
        wait_until(lambda: not expires(client), "the end of expiry")


def test_the_logged_command_imports_what_startup_has_set_aside(tmp_path):
    typed = [{"_id": 97, "é{": [1.0, 2**60 + 1]}, {"_id": 98, "f": 2.0, "a": {"$oid": "a" * 24}}]
    with psdb.open(tmp_path) as client:
        fill(client)
        client.test.c.insert_many(typed)
    (file,) = tmp_path.glob("shard0/data/test/c/*.jsonl")
    shutil.copytree(file.parent, file.parent.with_name("c.bak"))
    (file.parent.with_name("c.bak") / file.name).write_text(file.read_text(), newline="\r\n")
    file.write_text(file.read_text() + '{"_id": 99}\n{"_id": 100}')
    with psdb.open(tmp_path) as client:
        client.test.c.drop()
    for line in map(json.loads, (tmp_path / "embedded.log").read_text().splitlines()):
        if line["id"] == 7100070:
            names = {"DATABASE": "test", "COLLECTION": "c", "FILE": line["attr"]["file"]}
            words = shlex.split(line["attr"]["remedy"].partition("run: psdb")[2])
            words = [names.get(word, word) for word in words]
            assert tool(*words, "--dbpath", tmp_path).returncode == 0
    with psdb.open(tmp_path) as client:
        found = list(client.test.c.find({"_id": {"$gt": 90}}).sort("_id"))
    added = [{"_id": 99}, {"_id": 100}]
    assert list(map(bson.encode, found)) == list(map(bson.encode, typed + added))
    assert export(tmp_path)[: -len(found)] == CURRENT


def test_the_files_behind_a_link_to_another_directory_stay_there(tmp_path):
    for name in ("ours", "theirs"):
        with psdb.open(tmp_path / name) as client:
            fill(client)
    (tmp_path / "ours/shard0/data/other").symlink_to(tmp_path / "theirs/shard0/data/test")
    for name in ("ours", "theirs"):
        with psdb.open(tmp_path / name) as client:
            assert client.test.c.count_documents({}) == len(CURRENT)


def test_a_second_name_of_a_directory_does_not_displace_its_files(tmp_path):
    with psdb.open(tmp_path) as client:
        fill(client)
    directory = tmp_path / "shard0/data/test"
    directory.symlink_to(directory.rename(directory.with_name("moved")))
    assert tool("import", "--dbpath", tmp_path, "-c", "d", text="{}").returncode == 0
    assert export(tmp_path) == CURRENT
    assert list(directory.glob("c/*.jsonl"))
    assert not list(tmp_path.glob("shard0/unlisted/*"))


def test_an_empty_import_creates_a_database(tmp_path):
    for command in ("import", "export"):
        done = tool(command, "--dbpath", tmp_path / "new", "-c", "items", "--allowEmpty")
        assert (done.returncode, done.stdout) == (0, ""), done.stderr
