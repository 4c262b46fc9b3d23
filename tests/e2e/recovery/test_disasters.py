"""An operator's mistakes with real processes: refusals, backups, repair and undoing a drop."""

import os
import shutil
import time

import pytest
from pymongo import MongoClient
from pymongo.errors import PyMongoError

import psdb
from psdb.launch import activity
from support.backup_kit import good, up
from support.backup_kit import psdb as tool
from support.recovery_kit import count, insert, snapshot
from support.replication_kit import Replicas
from support.servers import Server


def assert_refused(directory, message):
    before = snapshot(directory)
    with pytest.raises(psdb.OpenError, match=message):
        psdb.open(directory)
    assert snapshot(directory) == before


@pytest.mark.long
def test_an_incomplete_directory_is_refused_and_repaired(tmp_path):
    data = tmp_path / "db"
    insert(data, range(10))
    shutil.copytree(data / "config", tmp_path / "older")
    insert(data, range(10, 100))
    (data / "config").rename(tmp_path / "config")
    assert_refused(data, "the data of config is missing")
    (tmp_path / "older").rename(data / "config")
    assert_refused(data, "config is a copy from an earlier time")
    shutil.rmtree(data / "config")
    (tmp_path / "config").rename(data / "config")

    shutil.rmtree(data / "shard0" / "journal")
    assert tool("backup", str(tmp_path / "copy"), "--dbpath", str(data))[0] == 1
    (data / "shard0" / "manifest.json").unlink()
    assert_refused(data, "psdb repair --dbpath")
    before = snapshot(data)
    assert tool("repair", "--dry-run", "--dbpath", str(data))[0] == 1
    assert snapshot(data) == before
    good("repair", "--dbpath", str(data))
    assert count(data) == 100


@pytest.mark.sweep("restore.incomplete")
@pytest.mark.parametrize("name", ["WiredTiger", "restore.incomplete"])
def test_foreign_and_unfinished_directories_are_refused(tmp_path, name):
    (tmp_path / name).write_bytes(b"")
    assert_refused(tmp_path, "MongoDB's data files|did not finish")


@pytest.mark.long
def test_a_server_leaves_the_directory_that_replaced_its_own(tmp_path):
    data = tmp_path / "db"
    with psdb.open(data) as old:
        old.shop.o.insert_many({"_id": n} for n in range(3))
        shutil.rmtree(data)
        insert(data, range(100, 200))
        before = snapshot(data)
        with pytest.raises(PyMongoError):
            old.shop.o.insert_one({})
    assert snapshot(data) == before
    assert count(data) == 100


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_leaves_the_files_to_their_owner(tmp_path):
    insert(tmp_path, [1])
    for path in (tmp_path, *tmp_path.rglob("*")):
        os.chown(path, 1234, 1234)
    insert(tmp_path, [2])
    assert {path.stat().st_uid for path in tmp_path.rglob("*")} == {1234}


def test_an_offline_backup_has_the_last_acknowledged_write(tmp_path):
    with Replicas(tmp_path, 1) as replicas:
        replicas.initiate()
        client = replicas.client(w="majority", serverSelectionTimeoutMS=3000)
        client.admin.command("fsync")
        for n in range(5):
            client.shop.o.insert_one({"_id": n})
        replicas.members[0].kill()
    before = snapshot(tmp_path / "m0")
    good("backup", str(tmp_path / "copy"), "--dbpath", str(tmp_path / "m0"))
    assert snapshot(tmp_path / "m0") == before
    good("repair", "--dry-run", str(tmp_path / "copy"))
    new = tmp_path / "new"
    (new / "data").mkdir(parents=True)
    (new / "restore.incomplete").write_bytes(b"")  # as after an interrupted restore
    good("restore", str(tmp_path / "copy"), "--dbpath", str(new))
    with Server(["shardsvr", "--dbpath", str(new)], new) as server, MongoClient(server.uri) as c:
        assert c.shop.o.count_documents({}) == 5


@pytest.mark.long
@pytest.mark.parametrize(
    "flags",
    [
        (),
        pytest.param(("--shards", "2"), marks=pytest.mark.long),
        pytest.param(("--replset", "rs0", "--replicas", "3"), marks=pytest.mark.long),
    ],
    ids=" ".join,
)
def test_a_drop_is_undone(tmp_path, flags):
    old, copy, new = (str(tmp_path / name) for name in ("old", "copy", "new"))
    with up(old, *flags) as uri, MongoClient(uri) as client:
        if "--replset" not in flags:
            client.admin.command("shardCollection", "shop.o", key={"_id": "hashed"})
        client.shop.o.insert_many({"_id": n} for n in range(10))
        good("backup", copy, "--uri", uri)
        client.shop.o.insert_many({"_id": n} for n in range(10, 50))
        client.shop.o.drop()
    rows = [line.split() for line in good("journal", "--dbpath", old).splitlines()]
    until = next(row[0] for row in rows if row[2] == "drop" and row[-1] == "shop.o")
    replay = ("restore", copy, "--dbpath", new, "--replayFrom", old, "--until")
    assert "not after the backup" in tool(*replay, "2020-01-01T00:00:00Z")[1]
    good(*replay, until)
    with up(new, *flags) as uri, MongoClient(uri) as client:
        assert client.shop.o.count_documents({}) == 50
    shutil.rmtree(new)
    for journal in (tmp_path / "old").glob("*/journal"):
        shutil.rmtree(journal)
    assert "without a gap" in tool(*replay, until)[1]


@pytest.mark.long
def test_a_set_without_a_majority_is_rebuilt(tmp_path):
    data, flags = tmp_path / "db", ("--replset", "rs0", "--replicas", "3")
    with up(data, *flags) as uri, MongoClient(uri, w=3) as client:
        client.shop.o.insert_many({"_id": n} for n in range(100))
    for name in ("rs0-1", "rs0-2"):
        shutil.rmtree(data / name)
    assert "has lost its majority" in good("repair", "--dbpath", str(data))
    with up(data, *flags) as uri, MongoClient(uri) as client:
        assert client.shop.o.count_documents({}) == 100


def test_progress_in_a_log_postpones_the_time_limit(tmp_path, monkeypatch):
    now, log = [0.0], tmp_path / "log"
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    patience = activity.Patience([log], 60)
    for line, has_run_out in ((b'{"id":7100013}\n', False), (b'{"id":23974}\n', True)):
        now[0] += 61
        with log.open("ab") as file:
            file.write(line)
        assert patience.has_run_out() is has_run_out
