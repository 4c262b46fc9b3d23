"""A directory stays unchanged until a client writes, and a read-only client never does."""

from __future__ import annotations

import os
import shutil
import signal
from contextlib import contextmanager

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

import psdb
from psdb.embedded import lease, runtime_directory
from psdb.embedded.directory import LOG, TOOL, Endpoint
from psdb_world.files.file_lock import share_lock
from support.small_disks import fill, fingerprint, mounted

pytestmark = pytest.mark.long


@pytest.fixture
def path(tmp_path):
    with psdb.open(tmp_path) as client:
        client.test.c.insert_many({"_id": n} for n in range(10))
    return tmp_path


@contextmanager
def as_tool(path):
    held = lease.acquire(path, flags=(TOOL,))
    try:
        with MongoClient(held.uri, serverSelectionTimeoutMS=2000) as client:
            yield client
    finally:
        held.release()


def refusal(client, command):
    with pytest.raises(OperationFailure) as raised:
        client.test.command(command)
    return raised.value.code


INSERT = {"insert": "c", "documents": [{}]}
CHANGES = (
    INSERT,
    {"aggregate": "c", "pipeline": [{"$out": "d"}], "cursor": {}},
    {"compact": "c"},
    {"createUser": "ann", "pwd": "secret", "roles": []},
    {"dropDatabase": 1},
    {"profile": 2},
)


def test_a_reader_cannot_write_and_shares_its_server_with_a_later_application(path):
    before = fingerprint(path)
    with psdb.open(path, read_only=True) as reader:
        assert {refusal(reader, command) for command in CHANGES} == {20}
        with reader.start_session() as session, session.start_transaction():
            assert reader.test.c.find_one(3, session=session) == {"_id": 3}
        reader.admin.command("fsync")
        assert fingerprint(path) == before
        with psdb.open(path) as writer:
            writer.test.command(INSERT)
            assert (reader.test.c.count_documents({}), refusal(reader, INSERT)) == (11, 20)


def test_the_first_write_keeps_the_cursors_and_survives_a_crash(path):
    with as_tool(path) as client:
        for document in client.test.c.find(batch_size=2):
            client.test.copy.insert_one(document)
        os.kill(Endpoint.read(path).pid, signal.SIGKILL)
    assert "Recovery completed" in (path / LOG).read_text()
    with psdb.open(path) as client:
        assert client.test.copy.count_documents({}) == 10


def test_a_write_is_refused_while_another_process_reads(path):
    with as_tool(path) as client:
        unlock = share_lock(str(path / "shard0/psdb.lock"))
        assert refusal(client, INSERT) == 98
        with pytest.raises(psdb.OpenError, match="another process is reading it"):
            psdb.open(path)
        unlock()
        assert client.test.command(INSERT)["n"] == 1


def test_a_reader_of_a_new_directory_leaves_a_later_database_intact(path, tmp_path_factory):
    new = tmp_path_factory.mktemp("new")
    with as_tool(new) as idle:
        shutil.copytree(path, new, dirs_exist_ok=True)
        before = fingerprint(new)
        assert (refusal(idle, INSERT), fingerprint(new)) == (39, before)
        with psdb.open(new) as client:
            assert client.test.c.count_documents({}) == 10


def test_an_unrelated_file_does_not_prevent_the_first_write(path):
    with as_tool(path) as client:
        for name in ("export.json", "shard0/notes.txt"):
            (path / name).write_text("{}")
        assert client.test.command(INSERT)["n"] == 1


def test_root_respects_a_missing_write_permission(path):
    path.chmod(0o500)
    with as_tool(path) as client:
        assert refusal(client, INSERT) == 20


def test_a_reader_creates_no_database(tmp_path):
    for path in (tmp_path, tmp_path / "missing", None):
        with pytest.raises(psdb.OpenError, match="not a data directory"):
            psdb.open(path, read_only=True)
    assert not list(tmp_path.iterdir())


def test_a_reader_needs_no_free_shared_memory(path, tmp_path_factory, monkeypatch):
    temporary = tmp_path_factory.mktemp("temporary")
    monkeypatch.setenv("TMPDIR", str(temporary / "missing"))
    with mounted(temporary / "shm", 4) as memory:
        monkeypatch.setattr(runtime_directory, "_ROOTS", (str(memory), str(temporary)))
        fill(memory, 0)
        with psdb.open(path, read_only=True) as reader:
            (memory / "filler").unlink()  # later clients must still find the server
            monkeypatch.delenv("TMPDIR")
            with psdb.open(path) as writer:
                writer.test.command(INSERT)
            assert reader.test.c.count_documents({}) == 11
