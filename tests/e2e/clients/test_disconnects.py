"""What a disconnect does to each kind of command. The outcomes are those of MongoDB 8.3."""

from __future__ import annotations

import signal

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from support.certificates import Authority
from support.servers import RawClient, Server
from support.waiting import wait_until

pytestmark = pytest.mark.long
COUNT = 2000
MARK = {"$set": {"done": True}}
UPDATE = {"update": "c", "updates": [{"q": {}, "u": MARK, "multi": True}]}
WRITES = {
    "update": (UPDATE, COUNT),
    "insert": ({"insert": "c", "documents": [{"done": True, "text": "x" * 200}] * 900}, 900),
    "findAndModify": ({"findAndModify": "c", "query": {"_id": 7}, "update": MARK}, 1),
    "$merge": ({"aggregate": "c", "pipeline": [MARK, {"$merge": "c"}], "cursor": {}}, COUNT),
    "$out": ({"aggregate": "c", "pipeline": [MARK, {"$out": "out"}], "cursor": {}}, COUNT),
}


@pytest.fixture(scope="module", params=[(), ("--shards", "2")], ids=["one process", "two shards"])
def client(request, tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("disconnects") / "data", *request.param) as cluster:
        client = cluster.client()
        client.admin.command("shardCollection", "shop.c", key={"_id": "hashed"})
        yield client


def running(client, **options):
    stages = [{"$currentOp": options}, {"$match": {"command.comment": "left"}}]
    return list(client.admin.aggregate(stages))


def start_under_lock(client, command):
    """Return the connection of a command that has started, and that waits for `fsyncUnlock`."""
    client.shop.out.drop()
    client.shop.c.delete_many({})
    client.shop.c.insert_many({"_id": number} for number in range(COUNT))
    client.admin.command("fsync", lock=True)
    leaving = RawClient(client.address)
    leaving.command({"hello": 1, "$db": "admin"})
    leaving.send({**command, "comment": "left", "$db": "shop"})
    wait_until(lambda: running(client, localOps=True))
    return leaving


def done(client):
    return sum(client.shop[name].count_documents({"done": True}) for name in ("c", "out"))


@pytest.mark.parametrize("name", list(WRITES))
def test_a_write_finishes(client, name):
    command, count = WRITES[name]
    start_under_lock(client, command).close()
    client.admin.command("fsyncUnlock")
    wait_until(lambda: not running(client, localOps=True))
    assert done(client) == count


@pytest.mark.parametrize("how", ["killOp", "maxTimeMS"])
def test_a_write_without_a_client_can_still_be_interrupted(client, how):
    start_under_lock(client, {**UPDATE, "maxTimeMS": 5000 * (how == "maxTimeMS")}).close()
    if how == "killOp":
        wait_until(lambda: running(client))
        client.admin.command("killOp", op=running(client, localOps=True)[0]["opid"])
    wait_until(lambda: not running(client) and not running(client, localOps=True))
    client.admin.command("fsyncUnlock")
    assert done(client) == 0


def test_a_query_ends(client):
    client.shop.c.insert_one({})
    leaving = RawClient(client.address)
    leaving.send({"find": "c", "filter": {"$where": "for(;;);"}, "comment": "left", "$db": "shop"})
    wait_until(lambda: running(client))
    leaving.close()
    wait_until(lambda: not running(client))


def test_a_shard_finishes_the_write_of_a_router_that_crashes(tmp_path):
    with Cluster(tmp_path / "data", "--replicas", "2") as cluster:
        shard = cluster.direct(cluster.wait_for_primary(cluster.addresses("shard0")))
        leaving = start_under_lock(cluster.client(), UPDATE)
        wait_until(lambda: running(shard))
        cluster.signal(f"127.0.0.1:{cluster.port}", signal.SIGKILL)
        leaving.close()
        shard.admin.command("fsyncUnlock")
        wait_until(lambda: not running(shard))
        assert done(shard) == COUNT


@pytest.mark.parametrize("size", [1, 100_000])
def test_unacknowledged_writes_survive_the_close_of_a_client_with_tls(tmp_path, size):
    authority = Authority.new(tmp_path)
    key = authority.issue("server", unit="servers")
    flags = "--tlsMode", "requireTLS", "--tlsCertificateKeyFile", key, "--tlsCAFile", authority.file
    options = {"tls": True, "tlsCAFile": authority.file, "tlsCertificateKeyFile": key}
    with Server.up(tmp_path / "data", *flags) as server:
        with MongoClient(server.uri, w=0, **options) as writer:
            for number in range(300):
                writer.shop.c.insert_one({"_id": number, "text": "x" * size})
        with MongoClient(server.uri, **options) as reader:
            wait_until(lambda: reader.shop.c.count_documents({}) == 300)
