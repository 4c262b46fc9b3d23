"""`psdb scale`, and the cache sizes of the members that one `psdb up` starts."""

from __future__ import annotations

import asyncio
import json
import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from msgspec.structs import replace

from e2e.cluster.up import Cluster
from psdb.directory.key_file import read_keys
from psdb.directory.layout import Layout
from psdb.directory.shape import Shape
from psdb.launch import cache_size
from psdb.launch.cluster_setup import ClusterBootstrap
from psdb_wire.handshake import member_handshake
from psdb_world.real import real_world
from support.forking import run_psdb
from support.servers import Server
from support.waiting import wait_until


def scale(dbpath, shards):
    return run_psdb("scale", "--dbpath", str(dbpath), "--shards", str(shards))


def refusal(dbpath, shards):
    done = scale(dbpath, shards)
    assert done.returncode == 1
    return done.stderr


def shard_names(client):
    return [row["_id"] for row in client.admin.command("listShards")["shards"]]


@pytest.mark.long
def test_a_running_cluster_with_authentication_gains_shards(tmp_path):
    dbpath, login = tmp_path / "data", {"username": "root", "password": "secret"}
    with Cluster(dbpath, "--shards", "2", "--auth") as cluster:
        cluster.client().admin.command("createUser", "root", pwd="secret", roles=["root"])
        client, before = cluster.client(**login), cluster.pids()
        with ThreadPoolExecutor() as pool:
            results = list(pool.map(scale, [dbpath] * 2, [4, 4]))
        assert [done.returncode for done in results] == [0, 0], results
        assert "".join(done.stdout for done in results).count("Added the shard") == 2
        assert "psdb up --shards 4 --replicas 1" in results[0].stdout
        assert shard_names(client) == ["shard0", "shard1", "shard2", "shard3"]
        assert before.items() < cluster.pids().items()
        client.admin.command("enableSharding", "shop", primaryShard="shard3")
        client.shop.orders.insert_one({"_id": 1})
        assert "has 4 shards" in refusal(dbpath, 3)
        assert "between 1 and 50" in refusal(dbpath, 51)
        assert "shard3-0" in (dbpath / "deployment.json").read_text()
    assert "no `psdb up` is ready" in refusal(dbpath, 5)
    assert not list(dbpath.glob("scale-*"))
    (dbpath / "scale-0.request").write_text("5")  # as a killed command leaves it
    with Cluster(dbpath, "--shards", "4", "--auth") as cluster:
        assert cluster.client(**login).shop.orders.find_one() == {"_id": 1}
        assert not list(dbpath.glob("scale-*"))


@pytest.mark.long
def test_a_new_shard_avoids_a_port_that_is_in_use(tmp_path):
    with Cluster(tmp_path / "data", "--shards", "2"):
        pass
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with Cluster(tmp_path / "data", "--shards", "2", port=port) as cluster:
            assert scale(cluster.dbpath, 3).returncode == 0
            assert cluster.addresses("shard2") != [f"127.0.0.1:{port}"]
            assert len(shard_names(cluster.client())) == 3


@pytest.mark.long
def test_members_share_the_default_cache_and_a_replica_set_has_no_shards(tmp_path):
    def caches(cluster):
        replies = [
            cluster.direct(one).admin.command("serverStatus") for one in cluster.addresses("a")
        ]
        return [reply["storageEngine"]["cache"]["maxBytes"] // 2**20 for reply in replies]

    flags = ("--replset", "a", "--replicas", "3")
    with Cluster(tmp_path / "data", *flags) as cluster:
        assert caches(cluster) == [cache_size.of_machine() // 3] * 3
        assert "has no shards" in refusal(cluster.dbpath, 2)
        assert len(json.loads((cluster.dbpath / "cluster.json").read_text())["processes"]) == 3
    with Cluster(tmp_path / "data", *flags, "--wiredTigerCacheSizeGB", "0.5") as cluster:
        assert caches(cluster) == [512] * 3


@pytest.mark.long
def test_other_directories_are_refused(tmp_path):
    assert "not a data directory" in refusal(tmp_path / "missing", 2)
    with Server.up(tmp_path / "data"):
        assert "single process" in refusal(tmp_path / "data", 2)


def test_new_processes_leave_the_positions_of_the_others(tmp_path):
    layout = Layout.plan(tmp_path, Shape(shards=2, replicas=2), 1000, int)
    grown = layout.with_shards(3, lambda taken: max(taken) + 1)
    assert grown.processes[:-2] == layout.processes
    assert grown.set_address("shard2") == "shard2/127.0.0.1:1006,127.0.0.1:1007"


@pytest.mark.parametrize(("gigabytes", "member"), [(25, 2016), (4, 224), (1, 64)])
def test_the_shares_of_a_sharded_cluster(monkeypatch, gigabytes, member):
    monkeypatch.setattr(cache_size, "memory_total_bytes", lambda: gigabytes * 2**30)
    roles = [role for _, role, _ in Shape(shards=2, replicas=3, config_servers=3).processes()]
    assert [cache_size.of_member(role, roles) for role in ("shardsvr", "configsvr")] == [member, 64]


@pytest.mark.long
def test_a_restart_does_not_add_a_removed_shard_back(tmp_path):
    with Cluster(tmp_path / "data", "--shards", "2") as cluster:
        admin = cluster.client().admin
        wait_until(lambda: admin.command("removeShard", "shard1")["state"] == "completed")
    with Cluster(tmp_path / "data", "--shards", "2") as cluster:
        assert shard_names(cluster.client()) == ["shard0"]


@pytest.mark.long
def test_a_removed_shard_does_not_count(tmp_path):
    with Cluster(tmp_path / "data", "--shards", "2") as cluster:
        client = cluster.client()
        wait_until(lambda: client.admin.command("removeShard", "shard1")["state"] == "completed")
        for _ in range(2):
            assert "has 2 shards" in scale(cluster.dbpath, 2).stdout
            assert shard_names(client) == ["shard0", "shard2"]


@pytest.mark.long
def test_the_bootstrap_of_an_existing_set_does_not_wait_for_a_hung_member(tmp_path):
    with Cluster(tmp_path / "data", "--replset", "rs0", "--replicas", "3") as cluster:
        layout = Layout.plan(tmp_path / "data", Shape("rs0", 3), 0, lambda: 0)
        world = replace(real_world(), cluster_keys=read_keys(str(layout.key_file)))
        bootstrap = ClusterBootstrap(
            world.network, layout, 60, lambda: None, greeting=member_handshake(world)
        )
        hung, *others = cluster.addresses("rs0")
        wait_until(lambda: cluster.all_serve([hung, *others]))
        cluster.signal(hung, signal.SIGSTOP)
        try:
            asyncio.run(bootstrap.form())
            assert cluster.primary(others)
        finally:
            cluster.signal(hung, signal.SIGCONT)
