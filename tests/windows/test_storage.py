"""Data survives restarts, checkpoints and killed processes, under Windows' rules for files."""

from __future__ import annotations

import sys

import pytest
from pymongo.errors import AutoReconnect

# Control characters must not be translated as in text mode.
DOCUMENTS = [{"_id": number, "text": "é\r\n\x1a" * 200} for number in range(3000)]


def shut_down(server):
    with pytest.raises(AutoReconnect):
        server.client.admin.command("shutdown")
    assert server.process.wait() == 0


def checkpoint_and_kill(server):
    server.client.admin.command("fsync")
    server.kill()


@pytest.mark.parametrize("stop", [shut_down, checkpoint_and_kill, lambda server: server.kill()])
def test_acknowledged_writes_survive(start, stop):
    expected = []
    for batch in (DOCUMENTS[:1000], DOCUMENTS[1000:], []):
        server = start()
        notes = server.client.app.notes
        assert list(notes.find().sort("_id")) == expected
        if batch:
            notes.insert_many(batch)
            notes.delete_one({"_id": batch[0]["_id"]})
            expected += batch[1:]
        stop(server)


def test_names_that_windows_reserves_or_confuses_stay_distinct(start):
    names = ["con", "NUL", "aux.txt", "a", "A", "dot.", "space ", 'a:b*?"<>|\\', "ü" * 110]
    server = start()
    for name in names:
        server.client.prn.command("insert", name, documents=[{"_id": name}])
    checkpoint_and_kill(server)
    db = start().client.prn
    assert sorted(db.list_collection_names()) == sorted(names)
    for name in names:
        assert db.command("find", name)["cursor"]["firstBatch"] == [{"_id": name}]


def test_open_files_can_be_compacted_and_dropped(start, dbpath):
    server = start(
        "--cacheSizeMB=1", role="shardsvr"
    )  # evicted records are read from open data files
    client = server.client
    for _ in range(2):
        client.drop_database("app")
        client.app.notes.insert_many(DOCUMENTS)
        client.admin.command("fsync")
        cursor = client.app.notes.find()
        next(cursor)
        client.app.notes.update_many({}, {"$set": {"seen": True}})
        client.app.command("compact", "notes", force=True)
        assert len(list(cursor)) == len(DOCUMENTS) - 1
    checkpoint_and_kill(server)
    assert start(role="shardsvr").client.app.notes.count_documents({"seen": True}) == len(DOCUMENTS)
    assert len(list(dbpath.glob("data/app/notes/*.jsonl"))) == 1


def test_a_directory_is_locked_until_its_server_dies(start, dbpath, psdb_command):
    server = start()
    second = psdb_command("up", "--port=0", "--dbpath", dbpath)
    assert second.returncode == 100
    assert b"Another instance is already running" in second.stderr
    server.kill()
    assert start().client.admin.command("ping")["ok"] == 1


@pytest.mark.skipif(sys.platform != "win32", reason="other platforms have fork")
def test_a_cluster_of_several_processes_is_refused(dbpath, psdb_command):
    result = psdb_command("up", "--shards=2", "--dbpath", dbpath)
    assert result.returncode == 2
    assert b"needs fork" in result.stderr
    assert not dbpath.exists()
