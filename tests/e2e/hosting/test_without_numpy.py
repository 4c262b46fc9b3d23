"""A server on a machine where NumPy cannot run: queries use row execution, and search fails."""

from __future__ import annotations

import platform
import subprocess
import sys

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from psdb.testing import ShardedCluster, control
from support.downloads import require
from support.servers import Server

pytestmark = pytest.mark.long

COUNT = 3000
VECTOR = {"type": "vector", "path": "v", "numDimensions": 2, "similarity": "cosine"}
INDEXES = [
    {"name": "text", "definition": {"mappings": {"dynamic": True}}},
    {"name": "vector", "type": "vectorSearch", "definition": {"fields": [VECTOR]}},
]


def check_queries(c):
    c.insert_many({"_id": n, "a": n, "b": n % 10} for n in range(COUNT))
    c.create_index("a")
    for _ in range(4):
        assert len(list(c.find({"b": 5}))) == c.count_documents({"b": 5}) == COUNT // 10
    assert [row["a"] for row in c.find({}, {"a": 1}).sort({"b": -1, "a": 1})][:2] == [9, 19]
    assert len(list(c.find({"a": {"$gte": 0}}, {"b": 1}).sort("b"))) == COUNT
    assert c.distinct("b") == c.distinct("b", {"a": {"$gt": 0}}) == list(range(10))
    for match in ({}, {"a": {"$gte": 0}}):
        groups = c.aggregate([{"$match": match}, {"$group": {"_id": "$a", "n": {"$sum": 1}}}])
        assert sum(row["n"] for row in groups) == COUNT
    wide = {"_id": "wide"} | {f"field{n}": n for n in range(40_000)}
    c.insert_one(wide)
    assert c.find_one("wide") == wide


def check_search_fails_with_the_remedy(c):
    for index in INDEXES:
        with pytest.raises(OperationFailure, match=r"pip install .?'numpy<2\.4") as caught:
            c.create_search_index(index)
        assert caught.value.code == 31082


@pytest.fixture
def break_numpy(tmp_path, monkeypatch):
    """Return a function after which new interpreters find a NumPy that raises an exception."""
    (tmp_path / "numpy.py").write_text("raise RuntimeError('built with baseline X86_V2')")

    def apply():
        monkeypatch.setenv("PYTHONPATH", str(tmp_path))
        monkeypatch.setattr(Server, "program", ("-P", "-m", "psdb"))  # not the fork server

    return apply


def test_data_with_search_indexes_moves_to_such_a_machine(tmp_path, break_numpy):
    with Server.up(tmp_path / "data") as server, MongoClient(server.uri) as client:
        client.app.found.insert_one({"title": "one"})
        client.app.command("createSearchIndexes", "found", indexes=INDEXES)
    break_numpy()
    with Server.up(tmp_path / "data") as server, MongoClient(server.uri) as client:
        check_queries(client.app.c)
        check_search_fails_with_the_remedy(client.app.c)
        client.app.found.insert_one({"title": "two"})
        assert client.app.found.count_documents({}) == 2
        search = {"index": "text", "text": {"query": "one", "path": "title"}}
        with pytest.raises(OperationFailure, match="baseline X86_V2"):
            client.app.found.aggregate([{"$search": search}])


@pytest.mark.long
def test_a_router_merges_rows(break_numpy, monkeypatch):
    break_numpy()
    monkeypatch.setattr(control, "_server", None)  # a running test server has imported NumPy
    with ShardedCluster() as cluster:
        client = cluster.client()
        client.admin.command("shardCollection", "app.c", key={"_id": "hashed"})
        check_queries(client.app.c)


@pytest.mark.external
@pytest.mark.skipif(platform.machine() != "x86_64", reason="emulates this machine's interpreter")
def test_a_cpu_without_x86_64_v2(tmp_path, monkeypatch):
    monkeypatch.setattr("support.servers.START_SECONDS_MAX", 100)
    emulator = (require("qemu-x86_64"), "-cpu", "kvm64")
    trial = [*emulator, sys.executable, "-c", "import numpy"]
    if subprocess.run(trial, cwd=tmp_path, capture_output=True).returncode == 0:
        pytest.skip("the installed NumPy runs on this CPU")
    server = Server.up(tmp_path / "data")
    server.wrapper = emulator
    with server, MongoClient(server.uri) as client:
        check_queries(client.app.c)
        check_search_fails_with_the_remedy(client.app.c)
