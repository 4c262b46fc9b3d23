"""The defaults under a memory limit. `bench/small_memory.py` measures their effect."""

import pytest
from pymongo import MongoClient

from psdb.launch import cache_size
from psdb.launch.options.parsing import parse
from psdb.launch.serve import store_options
from psdb_query.stages.model import Run
from support.servers import Server

MB = 2**20
WITH_16_MB = """
import sys
from psdb.cli import main
from psdb_server.diagnostics import control_groups
control_groups.memory_limits = lambda: [16 << 20]
sys.exit(main(sys.argv[1:]))
"""


@pytest.mark.parametrize(
    ("memory", "cache", "spill"),
    [
        (256, 64, (16 * MB, 16 * MB)),
        (512, 128, (64 * MB, 32 * MB)),
        (1024, 256, None),
        (4096, 1536, None),
    ],
)
def test_the_defaults_follow_the_limit_but_snapshots_keep_theirs(monkeypatch, memory, cache, spill):
    monkeypatch.setattr(cache_size, "memory_total_bytes", lambda: memory * MB)
    settings = store_options(parse(["up"]))
    assert (settings.cache_bytes, cache_size.spill_sizes()) == (cache * MB, spill)
    assert settings.pinned_bytes == max(192, cache * 3 // 4) * MB


@pytest.mark.parametrize(("memory", "sort"), [(128, 8), (256, 16), (512, 64), (960, 100)])
def test_only_a_sort_uses_the_memory_to_spare(monkeypatch, memory, sort):
    monkeypatch.setattr(cache_size, "memory_total_bytes", lambda: memory * MB)
    run = Run(None, {}, spill_sizes=cache_size.spill_sizes())
    assert (run.sort_buffer_bytes, run.buffer_bytes) == (sort * MB, memory * MB // 16)


@pytest.mark.long
def test_stages_spill_early_and_those_that_may_not_still_succeed(tmp_path):
    server = Server(["shardsvr", "--dbpath", str(tmp_path / "db")], tmp_path / "db")
    server.program = ("-c", WITH_16_MB)
    texts = [f"{n * 7919 % 3000:04}" * 200 for n in range(3000)]
    with server, MongoClient(server.uri) as client:
        c, spill = client.test.c, tmp_path / "db" / "spill"
        c.insert_many({"s": text} for text in texts)
        group = {"$group": {"_id": "$s", "s": {"$first": "$s"}}}
        for allowed in (False, True):
            for start in (
                lambda allowed: c.find(allow_disk_use=allowed).sort("s"),
                lambda allowed: c.aggregate([{"$sort": {"s": 1}}], allowDiskUse=allowed),
                lambda allowed: c.aggregate([group, {"$sort": {"s": 1}}], allowDiskUse=allowed),
            ):
                first = next(cursor := start(allowed))
                assert any(spill.glob("*")) == allowed
                assert [row["s"] for row in (first, *cursor)] == sorted(texts)
        for name in ("$first", "$last", "$max"):
            for value in ("$s", "$$ROOT"):
                cursor = c.aggregate([{"$group": {"_id": "$_id", "kept": {name: value}}}])
                assert any(spill.glob("*")), (name, value)
                assert len(list(cursor)) == len(texts)
        assert len(list(c.find(return_key=True).sort("s"))) == len(texts)


@pytest.mark.long
@pytest.mark.parametrize(
    ("sizes", "spills"),
    [([50_000] * 40, True), ([1, 20_000, 1, 1, 1] * 100, True), ([50_000] + [1] * 500, False)],
    ids=["few large", "scattered large", "one large"],
)
def test_stages_spill_by_the_true_size_of_uneven_values(tmp_path, sizes, spills):
    server = Server(["shardsvr", "--dbpath", str(tmp_path / "db")], tmp_path / "db")
    server.program = ("-c", WITH_16_MB)
    with server, MongoClient(server.uri) as client:
        c = client.test.c
        c.insert_many({"g": n, "s": ""} for n in range(len(sizes)))
        c.insert_many({"g": n, "s": str(n).rjust(size, "x")[:size]} for n, size in enumerate(sizes))
        for name in ("$last", "$max"):
            cursor = c.aggregate([{"$group": {"_id": "$g", "s": {name: "$s"}}}], batchSize=1)
            assert any(tmp_path.glob("db/spill/*")) == spills
            assert {row["_id"]: len(row["s"]) for row in cursor} == dict(enumerate(sizes))
        cursor = c.aggregate(
            [{"$set": {"t": {"$toUpper": "$s"}}}, {"$sort": {"t": -1}}], batchSize=1
        )
        assert any(tmp_path.glob("db/spill/*")) == spills
        assert [len(row["s"]) for row in cursor if row["s"]] == sorted(sizes, reverse=True)


@pytest.mark.long
def test_a_sort_of_computed_rows_stays_vectorized_unless_they_retain_much(tmp_path):
    server = Server(["shardsvr", "--dbpath", str(tmp_path / "db")], tmp_path / "db")
    server.program = ("-c", WITH_16_MB)
    with server, MongoClient(server.uri) as client:
        client.test.c.insert_many({"_id": n, "s": f"{n:04}" * 60} for n in range(5000))
        number, text = {"$add": ["$_id", 1]}, {"$substrBytes": ["$s", 0, 4]}
        for key, limit, fits in ((number, 4000, True), (text, 3, True), (text, 4000, False)):
            stages = [{"$project": {"t": key}}, {"$sort": {"t": -1}}, {"$limit": limit}]
            found = [row["_id"] for row in client.test.c.aggregate(stages)]
            assert found == list(range(4999, 4999 - limit, -1))
            command = {"aggregate": "c", "pipeline": stages, "cursor": {}}
            sort = client.test.command("explain", command)["vectorizedStages"][1]
            assert (sort["fallbackDocs"] == 0) == fits, sort


@pytest.mark.long
def test_with_ample_memory_a_sort_spills_by_the_size_of_its_data(tmp_path):
    server = Server(["shardsvr", "--dbpath", str(tmp_path / "db")], tmp_path / "db")
    with server, MongoClient(server.uri) as client:
        c, spill = client.test.c, tmp_path / "db" / "spill"
        c.insert_many({"_id": n, "s": str(n), "t": [{"a": n}]} for n in range(12_000))  # 0.6 MB
        window = {"sortBy": {"t.0.a": 1}, "output": {"n": {"$sum": 1}}}
        for limit in (MB, MB // 4):
            client.admin.command("setParameter", internalQueryMaxBlockingSortMemoryUsageBytes=limit)
            for start in (
                lambda: c.find().sort("s"),
                lambda: c.find().sort("t.a"),
                lambda: c.aggregate([{"$sort": {"t.a": 1}}]),
                lambda: c.aggregate([{"$setWindowFields": window}]),
            ):
                with start() as cursor:
                    next(cursor)
                    assert any(spill.glob("*")) == (limit < MB)


@pytest.mark.long
@pytest.mark.parametrize("is_small", [False, True])
def test_sort_keys_count_only_where_memory_is_scarce(tmp_path, is_small):
    server = Server(["shardsvr", "--dbpath", str(tmp_path / "db")], tmp_path / "db")
    if is_small:
        server.program = ("-c", WITH_16_MB)
    texts = [f"{n:04}" * 40 for n in range(4500)]  # 0.85 MB, and 0.7 MB of keys
    with server, MongoClient(server.uri) as client:
        client.admin.command("setParameter", internalQueryMaxBlockingSortMemoryUsageBytes=MB)
        c = client.test.c
        c.insert_many({"s": text} for text in reversed(texts))
        for start in (
            lambda: c.find().sort("s"),
            lambda: c.aggregate([{"$set": {"s": {"$toUpper": "$s"}}}, {"$sort": {"s": 1}}]),
        ):
            first = next(cursor := start())
            assert any(tmp_path.glob("db/spill/*")) == is_small
            assert [row["s"] for row in (first, *cursor)] == texts
