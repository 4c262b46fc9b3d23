"""`psdb backup` and `psdb restore` for running and stopped servers and clusters."""

from __future__ import annotations

import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient

from support import search_kit
from support.backup_kit import good, psdb, up
from support.servers import Server


def fill(client: MongoClient[Any]) -> None:
    client.one.c.insert_many({"_id": n, "text": "x" * (n % 50)} for n in range(2000))
    client.one.c.create_index("text")
    client.two.ring.drop()
    client.two.create_collection("ring", capped=True, size=10_000)
    client.two.ring.insert_many({"_id": n} for n in range(10))
    client.one.command("create", "view", viewOn="c", pipeline=[{"$limit": 3}])


def state(client: MongoClient[Any]) -> dict[str, Any]:
    return {
        f"{db}.{name}": sorted((str(d) for d in client[db][name].find()), key=str)
        for db in ("one", "two")
        for name in sorted(client[db].list_collection_names())
        if name != "system.views"
    }


@pytest.mark.long
def test_a_cluster_is_copied_while_it_is_written(tmp_path: Path) -> None:
    server = Server.up(tmp_path / "data")
    with server, MongoClient(server.uri) as client:
        fill(client)
        stop = threading.Event()

        def write() -> None:
            number = 10_000
            while not stop.is_set():
                client.one.c.insert_one({"_id": number})
                client.two.pairs.insert_one({"_id": number})
                number += 1

        writer = threading.Thread(target=write)
        writer.start()
        try:
            out = good("backup", str(tmp_path / "copy"), "--uri", server.uri)
        finally:
            stop.set()
            writer.join()
        assert "shard0" in out
    good("restore", str(tmp_path / "copy"), "--dbpath", str(tmp_path / "new"))
    with Server.up(tmp_path / "new") as restored, MongoClient(restored.uri) as client:
        assert client.one.c.count_documents({"_id": {"$lt": 10_000}}) == 2000
        assert client.one.c.count_documents({"text": "x"}, hint="text_1") == 40
        written = client.one.c.count_documents({"_id": {"$gte": 10_000}})
        paired = client.two.pairs.count_documents({})
        assert 0 <= written - paired <= 1, "the copy is of one moment"
        assert [d["_id"] for d in client.two.ring.find()] == list(range(10))
        assert client.one.view.count_documents({}) == 3
        assert client.one.command("validate", "c", full=True)["valid"]
        client.one.c.insert_one({"_id": "new"})


def test_one_member_running_and_stopped(tmp_path: Path) -> None:
    data = tmp_path / "data"
    server = Server(["shardsvr", "--dbpath", str(data)], data)
    with server:
        with MongoClient(server.uri) as client:
            fill(client)
            before = state(client)
            good("backup", str(tmp_path / "hot"), "--uri", server.uri)
            client.one.c.delete_many({})
        assert psdb("backup", str(tmp_path / "locked"), "--dbpath", str(data))[0] == 1
        server.kill()
    good("backup", str(tmp_path / "cold"), "--dbpath", str(data))
    for name, empty in (("hot", False), ("cold", True)):
        new = tmp_path / f"new-{name}"
        good("restore", str(tmp_path / name), "--dbpath", str(new))
        restored = Server(["shardsvr", "--dbpath", str(new)], new)
        with restored, MongoClient(restored.uri) as client:
            if empty:
                assert client.one.c.count_documents({}) == 0
            else:
                assert state(client) == before


def test_corruption_and_wrong_directories_are_reported(tmp_path: Path, server: Server) -> None:
    with MongoClient(server.uri) as client:
        client.backed_up.c.insert_many({"_id": n} for n in range(100))
        client.admin.command("fsync")  # a backup writes no checkpoint
        good("backup", str(tmp_path / "copy"), "--uri", server.uri)
        client.drop_database("backed_up")
    code, said = psdb("backup", str(tmp_path / "copy"), "--uri", server.uri)
    assert (code, "not an empty directory" in said) == (1, True)
    code, said = psdb("restore", str(tmp_path), "--dbpath", str(tmp_path / "new"))
    assert (code, "not a complete backup" in said) == (1, True)
    (file,) = (tmp_path / "copy" / "shard0" / "data" / "backed_up" / "c").glob("*")
    file.write_bytes(file.read_bytes().replace(b'"_id":50', b'"_id":51'))
    code, said = psdb("restore", str(tmp_path / "copy"), "--dbpath", str(tmp_path / "new"))
    assert code == 1
    assert "damaged" in said
    assert file.name in said


@pytest.mark.long
@pytest.mark.parametrize(
    "flags",
    [
        ("--shards", "2"),
        pytest.param(("--shards", "2", "--replicas", "3"), marks=pytest.mark.long),
        pytest.param(("--replset", "rs0", "--replicas", "3"), marks=pytest.mark.long),
    ],
    ids=" ".join,
)
def test_a_restored_backup_starts_with_the_original_flags(
    tmp_path: Path, flags: tuple[str, ...]
) -> None:
    with up(tmp_path / "data", *flags) as uri, MongoClient(uri) as client:
        if "--shards" in flags:
            client.admin.command("shardCollection", "one.c", key={"_id": "hashed"})
        client.one.c.insert_many({"_id": n} for n in range(100))
        good("backup", str(tmp_path / "running"), "--uri", uri)
    good("backup", str(tmp_path / "stopped"), "--dbpath", str(tmp_path / "data"))
    for name in ("running", "stopped"):
        restored = tmp_path / f"restored-{name}"
        good("restore", str(tmp_path / name), "--dbpath", str(restored))
        with up(restored, *flags) as uri, MongoClient(uri, retryReads=False) as client:
            assert client.one.c.count_documents({}) == 100
            client.one.c.insert_one({"_id": "new"})

    if "--shards" in flags:
        command = [sys.executable, "-m", "psdb", "up", "--port", "0", "--dbpath"]
        restored = tmp_path / "without-flags"
        good("restore", str(tmp_path / "running"), "--dbpath", str(restored))
        with up(restored) as uri, MongoClient(uri) as client:
            assert client.one.c.count_documents({}) == 100
        (restored / "cluster.json").unlink()  # an earlier release restored no layout
        result = subprocess.run([*command, restored], capture_output=True, text=True, timeout=60)
        assert result.returncode != 0
        assert "multi-process cluster" in result.stderr
        assert "is ready" not in result.stdout


@pytest.mark.long
def test_search_indexes_are_restored(tmp_path: Path) -> None:
    document = {"_id": 1, "v": [1, 0, 0, 0], "t": "ant"}
    with Server.up(tmp_path / "data") as server, MongoClient(server.uri) as client:
        client.one.c.insert_one(document)
        search_kit.create(client.one.c, [search_kit.vector_index(), search_kit.TEXT_INDEX])
        listing = list(client.one.c.list_search_indexes())
        good("backup", str(tmp_path / "copy"), "--uri", server.uri)
    good("restore", str(tmp_path / "copy"), "--dbpath", str(tmp_path / "new"))
    with Server.up(tmp_path / "new") as restored, MongoClient(restored.uri) as client:
        for stage in (search_kit.nearest([1, 0, 0, 0]), search_kit.matching("ant")):
            assert list(client.one.c.aggregate([stage])) == [document]
        assert list(client.one.c.list_search_indexes()) == listing
