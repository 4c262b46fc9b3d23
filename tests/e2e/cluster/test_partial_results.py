"""A cursor with `allowPartialResults` continues while a shard is down."""

from __future__ import annotations

import signal

import pytest

from e2e.cluster.up import Cluster


@pytest.mark.long
def test_an_authenticated_user_reads_every_batch(tmp_path) -> None:
    with Cluster(tmp_path / "data", "--shards", "2", "--auth") as cluster:
        cluster.client().admin.command("createUser", "root", pwd="secret", roles=["root"])
        client = cluster.client(username="root", password="secret")
        run = client.admin.command
        run("enableSharding", "d", primaryShard="shard0")
        run("shardCollection", "d.c", key={"k": 1})
        run("moveRange", "d.c", min={"k": 10}, max={"k": 20}, toShard="shard1")
        client.d.c.insert_many([{"k": k} for k in range(20)])
        host = client.config.shards.find_one({"_id": "shard1"})["host"]
        cluster.signal(host.rpartition("/")[2], signal.SIGSTOP)
        found = client.d.c.find(allow_partial_results=True, batch_size=3, max_time_ms=500)
        assert sorted(row["k"] for row in found) == list(range(10))
