"""A server loads NumPy only when a query scans a large collection."""

import sys

import pytest
from pymongo import MongoClient

from support import processes
from support.servers import Server


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lists a process's mappings")
def test_small_collections_and_indexed_reads_do_not_load_numpy(tmp_path, monkeypatch):
    monkeypatch.setenv("PSDB_COLD_START", "1")
    dbpath = tmp_path / "data"
    with Server(["shardsvr", "--dbpath", str(dbpath)], dbpath) as server:

        def has_numpy():
            mappings = processes.inspect(server.process.pid).memory_maps()
            return any("_multiarray_umath" in mapping.path for mapping in mappings)

        with MongoClient(server.uri) as client:
            c, group = client.db.c, {"$group": {"_id": "$a", "n": {"$sum": 1}}}
            c.insert_many([{"_id": n, "a": n % 3} for n in range(900)])
            assert len(list(c.aggregate([{"$sort": {"a": 1}}, group]))) == len(c.distinct("a")) == 3
            assert len(list(c.find({"a": 1}, {"a": 1}).sort("a"))) == 300
            c.insert_many([{"_id": n, "a": 0} for n in range(900, 2000)])
            assert len(list(c.aggregate([{"$match": {"_id": {"$lt": 90}}}, group]))) == 3
            assert c.find_one({"a": 2})["_id"] == 2
            assert not has_numpy()
            assert c.count_documents({"a": 1}) == 300
            assert has_numpy()
