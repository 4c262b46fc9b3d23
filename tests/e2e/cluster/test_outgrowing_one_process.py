"""The default server refuses a second shard, and its printed steps lead to a cluster with one."""

from __future__ import annotations

import shlex
from contextlib import ExitStack

import pytest
from pymongo import MongoClient

from psdb_configsvr.shards.reachability import STEPS_TO_GROW
from support.backup_kit import good
from support.releases import RELEASES, checkout_of
from support.replication_kit import free_ports
from support.servers import Server

DOCUMENTS = [{"_id": n} for n in range(20)]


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
    return {"addShard": f"127.0.0.1:{stack.enter_context(shard).port}", "name": "b"}


def fill(client):
    client.shop.items.insert_many(DOCUMENTS)
    client.admin.command("shardCollection", "shop.items", key={"_id": 1})


def move(client, to):
    client.admin.command("moveRange", "shop.items", min={"_id": 10}, toShard=to)


@pytest.mark.workload
def test_the_printed_steps_let_the_cluster_grow(tmp_path):
    with ExitStack() as stack:
        add = outside_shard(stack, tmp_path)
        with Server.up(tmp_path / "db") as server, MongoClient(server.uri) as client:
            fill(client)
            refusal = client.admin.command(add, check=False)
            assert refusal["codeName"] == "IllegalOperation"
            assert client.config.shards.count_documents({}) == 1
        client = follow(stack, refusal["errmsg"], tmp_path / "db")
        client.admin.command(add)
        for shard in ("b", "shard0"):
            move(client, shard)
            assert list(client.shop.items.find().sort("_id")) == DOCUMENTS


@pytest.mark.workload
def test_the_same_steps_recover_a_chunk_that_a_release_made_unreachable(tmp_path):
    with ExitStack() as stack:
        add, server = outside_shard(stack, tmp_path), Server.up(tmp_path / "db")
        server.wrapper, server.program = (
            checkout_of(RELEASES["0.7.0"], tmp_path),
            ("-P", *server.program),
        )
        with server, MongoClient(server.uri) as client:
            fill(client)
            client.admin.command(add)
            move(client, "b")
            assert not client.shop.command("find", "items", check=False)["ok"]
        client = follow(stack, STEPS_TO_GROW, tmp_path / "db")
        client.admin.command(add)
        assert list(client.shop.items.find().sort("_id")) == DOCUMENTS
        move(client, "shard0")
        assert list(client.shop.items.find().sort("_id")) == DOCUMENTS
