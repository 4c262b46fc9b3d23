"""The default server refuses a second shard, and its printed steps lead to a cluster with one."""

from __future__ import annotations

import shlex
from contextlib import ExitStack

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from support.backup_kit import good
from support.forking import run_psdb
from support.releases import RELEASES, checkout_of
from support.replication_kit import free_ports
from support.servers import Server

DOCUMENTS = [{"_id": n} for n in range(20)]
MANUAL_STEPS = """\
  psdb configsvr --port 27019 --dbpath DIR/config
  psdb shardsvr --port 27018 --dbpath DIR/shard0
  psdb router --port 27017 --configdb 127.0.0.1:27019
  psdb shell --port 27017 --eval 'db.adminCommand({addShard: "127.0.0.1:27018", name: "shard0"})'
"""
"""What 0.8.0 prints instead of `psdb up --grow`."""


def follow(stack, text, dbpath):
    """Run the commands of a message on free ports, and return a client of the router."""
    for printed, port in zip(("27017", "27018", "27019"), free_ports(3), strict=True):
        text = text.replace(printed, str(port))
    lines = [
        line for line in text.replace("DIR", str(dbpath)).splitlines() if line.startswith("  ")
    ]
    *servers, shell = [shlex.split(line)[1:] for line in lines]
    for role, _, port, *others in servers:
        server = stack.enter_context(Server([role, *others], dbpath.with_name(role), int(port)))
    good(*shell)
    return stack.enter_context(MongoClient(server.uri))


def outside_shard(stack, tmp_path):
    shard = Server(["shardsvr", "--dbpath", str(tmp_path / "b")], tmp_path / "b")
    return shard, {"addShard": f"127.0.0.1:{stack.enter_context(shard).port}", "name": "b"}


def restart_with_key(shard, dbpath):
    shard.stop()
    shard.arguments += ["--keyFile", str(dbpath / "cluster.key"), "--noauth"]
    shard.start()


def fill(client):
    client.shop.items.insert_many(DOCUMENTS)
    client.admin.command("shardCollection", "shop.items", key={"_id": 1})


def move(client, to):
    client.admin.command("moveRange", "shop.items", min={"_id": 10}, toShard=to)


def start_by_hand(stack, dbpath):
    return follow(stack, MANUAL_STEPS, dbpath)


def start_grown(stack, dbpath):
    return stack.enter_context(Cluster(dbpath, "--grow", "--replicas", "2")).client()


def check_moves(client, *shards):
    for shard in shards:
        move(client, shard)
        assert list(client.shop.items.find().sort("_id")) == DOCUMENTS


@pytest.mark.long
def test_the_printed_command_lets_the_cluster_grow(tmp_path):
    with ExitStack() as stack:
        shard, add = outside_shard(stack, tmp_path)
        with Server.up(tmp_path / "my db") as server, MongoClient(server.uri) as client:
            fill(client)
            refusal = client.admin.command(add, check=False)
            assert refusal["codeName"] == "IllegalOperation"
            assert client.config.shards.count_documents({}) == 1
        (line,) = (line for line in refusal["errmsg"].splitlines() if line.startswith("  psdb up"))
        client = stack.enter_context(Cluster(tmp_path / "my db", *shlex.split(line)[2:])).client()
        restart_with_key(shard, tmp_path / "my db")
        client.admin.command(add)
        check_moves(client, "b", "shard1", "shard0")


@pytest.mark.long
def test_the_manual_steps_work_and_rule_out_a_later_growth(tmp_path):
    with ExitStack() as stack:
        _, add = outside_shard(stack, tmp_path)
        with Server.up(tmp_path / "db") as server, MongoClient(server.uri) as client:
            fill(client)
        client = start_by_hand(stack, tmp_path / "db")
        client.admin.command(add)
        check_moves(client, "b", "shard0")
    refused = run_psdb("up", "--grow", "--shards=2", "--port=0", f"--dbpath={tmp_path / 'db'}")
    assert (refused.returncode, "started separately" in refused.stderr) == (100, True)
    assert not (tmp_path / "db/cluster.json").exists()


@pytest.mark.long
@pytest.mark.parametrize("start", [start_by_hand, start_grown])
def test_both_ways_recover_a_chunk_that_a_release_made_unreachable(tmp_path, start):
    with ExitStack() as stack:
        (shard, add), server = outside_shard(stack, tmp_path), Server.up(tmp_path / "db")
        server.wrapper, server.program = (
            checkout_of(RELEASES["0.7.0"], tmp_path),
            ("-P", *server.program),
        )
        with server, MongoClient(server.uri) as client:
            fill(client)
            client.admin.command(add)
            move(client, "b")
            assert not client.shop.command("find", "items", check=False)["ok"]
        client = start(stack, tmp_path / "db")
        if start is start_grown:
            restart_with_key(shard, tmp_path / "db")
        client.admin.command(add)
        assert list(client.shop.items.find().sort("_id")) == DOCUMENTS
        check_moves(client, "shard0")
