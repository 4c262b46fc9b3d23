"""Resharding with real processes: monitoring, aborts and failovers. Also covers config shards."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from pymongo import MongoClient

from integration.sharding.writers import written
from psdb.testing import ShardedCluster
from support.errors import code_of
from support.slices import long
from support.waiting import wait_until


@pytest.fixture(scope="module")
def cluster():
    until_committed = {"reshardingMinimumOperationDurationMillis": 600_000}
    with ShardedCluster(replicas=3, config_servers=3, parameters=until_committed) as running:
        yield running


def progress(admin):
    """Wait until a resharding has copied everything once; return its row of `currentOp`."""
    wanted = [{"$currentOp": {}}, {"$match": {"coordinatorState": "applying"}}]
    return wait_until(lambda: list(admin.aggregate(wanted)), strict=True)[0]


@pytest.mark.long
@pytest.mark.parametrize(
    ("verb", "options"),
    [("Reshard", {"key": {"k": 1}}), long("Unshard", {}), long("Move", {"toShard": "shard1"})],
)
def test_an_abort_leaves_nothing(cluster, verb, options):
    client, ns = cluster.client(), f"{verb}.c"
    admin = client.admin
    admin.command("enableSharding", verb, primaryShard="shard0")
    if verb != "Move":
        admin.command("shardCollection", ns, key={"_id": "hashed"})
    with written(client[verb].c, 200), ThreadPoolExecutor() as pool:
        running = pool.submit(admin.command, f"{verb.lower()}Collection", ns, **options)
        assert progress(admin)["documentsCopied"] >= 190
        assert code_of(admin.command, "reshardCollection", ns, key={"n": 1}) == 338
        admin.command(f"abort{verb}Collection", ns)
        assert code_of(running.result) == 341
    assert client[verb].command("dbStats")["objects"] == 200


@pytest.mark.long
def test_resharding_survives_the_loss_of_every_primary(cluster):
    client = cluster.client()
    admin = client.admin
    admin.command("shardCollection", "kills.c", key={"_id": "hashed"})
    with written(client.kills.c, 300) as some_more, ThreadPoolExecutor() as pool:
        running = pool.submit(admin.command, "reshardCollection", "kills.c", key={"k": "hashed"})
        for members in (*cluster.shards.values(), cluster.config_servers):
            progress(admin)
            with MongoClient(list(members)) as direct:
                primary = direct.admin.command("hello")["me"]
            with cluster.kill(primary):
                some_more()
        progress(admin)
        client.kills.c.create_index("n")
        admin.command("commitReshardCollection", "kills.c")
        running.result()
    assert client.config.collections.find_one("kills.c")["key"] == {"k": "hashed"}
    assert "n_1" in client.kills.c.index_information()


def there_and_back(client):
    admin, things = client.admin, client.mixed.c
    admin.command("transitionFromDedicatedConfigServer")
    admin.command("enableSharding", "mixed", primaryShard="config")
    admin.command("shardCollection", "mixed.c", key={"_id": "hashed"})
    client.mixed.plain.insert_one({"_id": 1})
    with things.watch() as stream, client.start_session() as session:
        rows = [{"_id": n} for n in range(20)]
        session.with_transaction(lambda one: things.insert_many(rows, session=one))
        assert {next(stream)["documentKey"]["_id"] for _ in rows} == set(range(20))
    assert client.mixed.command("collStats", "c")["shards"]["config"]["count"] > 0
    assert admin.command("fsync", lock=True)["lockCount"] == 1
    admin.command("fsyncUnlock")
    assert code_of(admin.command, "removeShard", "config") == 20
    assert admin.command("transitionToDedicatedConfigServer")["dbsToMove"] == ["mixed"]
    admin.command("movePrimary", "mixed", to="shard0")
    admin.command("balancerStart")
    wait_until(
        lambda: admin.command("transitionToDedicatedConfigServer")["state"] == "completed",
        strict=True,
    )
    assert list(things.find().sort("_id")) == rows
    assert client.mixed.plain.find_one() == {"_id": 1}


@pytest.mark.long
def test_config_servers_as_a_shard(cluster):
    there_and_back(cluster.client())


def test_the_config_server_of_one_process_as_a_shard(fresh_server):
    with MongoClient(fresh_server.uri) as client:
        there_and_back(client)


@pytest.mark.long
def test_orphans_are_not_copied():
    with ShardedCluster() as cluster, MongoClient(cluster.shards["shard0"]) as donor:
        client = cluster.client()
        client.admin.command("enableSharding", "t", primaryShard="shard0")
        client.admin.command("shardCollection", "t.c", key={"_id": 1})
        client.t.c.insert_many({"_id": n} for n in range(500))
        # the donor keeps the documents that it still serves
        with client.t.c.find(batch_size=2) as reader:
            next(reader)
            client.admin.command("moveChunk", "t.c", find={"_id": 0}, to="shard1")
            client.t.c.delete_one({"_id": 7})
            assert donor.t.c.count_documents({}) == 500
            client.admin.command("reshardCollection", "t.c", key={"_id": "hashed"})
        assert client.t.c.count_documents({}) == 499
