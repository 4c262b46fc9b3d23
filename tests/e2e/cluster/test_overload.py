"""Real servers whose clients send more than can be committed."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import pytest
from pymongo import MongoClient, WriteConcern
from pymongo.errors import BulkWriteError, ExecutionTimeout, OperationFailure

from e2e.cluster.up import Cluster
from psdb_world.network.keepalive import SILENT_SECONDS_MAX
from support.certificates import Authority
from support.replication_kit import free_ports
from support.servers import Server
from support.waiting import wait_until

pytestmark = pytest.mark.long
TEXT = "x" * 100_000


def admission(client):
    return client.admin.command("serverStatus")["admission"]


def batch(count=70):
    return [{"text": TEXT} for _ in range(count)]


@pytest.mark.parametrize("options", ["", "?compressors=zlib"])
def test_a_transaction_passes_the_writes_that_wait_for_it(tmp_path, options):
    (port,) = free_ports(1)
    server = Server.up(tmp_path / "data", "--cacheSizeMB", "64", "--metricsPort", str(port))
    with ThreadPoolExecutor(20) as pool, server, MongoClient(server.uri + options) as client:
        c = client.shop.c
        c.insert_one({"_id": 1})
        with client.start_session() as session, session.start_transaction():
            c.update_one({"_id": 1}, {"$set": {"n": 1}}, session=session)
            writes = [pool.submit(c.replace_one, {"_id": 1}, {"v": TEXT * 60}) for _ in range(4)]
            wait_until(lambda: admission(client)["queueLength"] == 3)
            rows = client.admin.command("currentOp", ns="shop.c")["inprog"]
            reasons = [row["currentQueue"]["reason"] for row in rows if "currentQueue" in row]
            assert len(reasons) == 3
            assert "writes on shop.c" in reasons[0]
            with urlopen(f"http://127.0.0.1:{port}/metrics") as page:
                assert b"mongodb_ss_admission_queueLength" in page.read()
            updates = [{"q": {"_id": 2}, "u": {"v": TEXT * 60}}]
            with pytest.raises(ExecutionTimeout):
                client.shop.command("update", "c", updates=updates, maxTimeMS=100)
            c.find_one_and_update({"_id": 1}, {"$set": {"v": TEXT * 9}}, session=session)
            c.insert_many(batch(5), session=session)
        assert [write.result().matched_count for write in writes] == [1] * 4
        assert c.count_documents({}) == 6


def test_a_user_kills_their_own_queued_requests_over_tls(tmp_path):
    def updates():
        rows = client.admin.aggregate([{"$currentOp": {}}])
        return [row for row in rows if row.get("op") == "update"]

    def queued():
        return [row["opid"] for row in updates() if "currentQueue" in row]

    authority, large = Authority.new(tmp_path), {"_id": 1, "v": TEXT * 60}
    pem = authority.issue("server", unit="servers")
    (key := tmp_path / "key").write_text("secret" * 10)
    key.chmod(0o600)
    words = ["shardsvr", "--replSet", "rs", "--dbpath", str(tmp_path / "data")]
    words += ["--cacheSizeMB", "64", "--keyFile", str(key), "--noauth"]
    words += [
        "--tlsMode",
        "allowTLS",
        "--tlsCertificateKeyFile",
        pem,
        "--tlsCAFile",
        authority.file,
    ]
    options = {"tlsCAFile": authority.file, "tlsCertificateKeyFile": pem, "compressors": "zlib"}
    with ThreadPoolExecutor(2) as pool, Server(words, tmp_path / "server") as server:
        with MongoClient(server.uri, directConnection=True) as first:
            first.admin.command("replSetInitiate")
            wait_until(lambda: first.admin.command("hello")["isWritablePrimary"])
            roles = ["readWriteAnyDatabase"]
            first.admin.command("createUser", "ada", pwd="secret", roles=roles)
        options |= {"username": "ada", "password": "secret", "directConnection": True}
        with MongoClient(server.uri, **options) as client, client.start_session() as holder:
            c = client.shop.c
            c.insert_one(large)
            holder.start_transaction()
            c.delete_one({}, session=holder)
            pool.submit(c.replace_one, {}, {"v": TEXT * 61})
            wait_until(updates)
            for kills_session in (False, True):
                lsid = (session := client.start_session()).session_id
                write = pool.submit(c.replace_one, {}, large, session=session)
                wait_until(queued)
                kill = (
                    {"killSessions": [lsid]} if kills_session else {"killOp": 1, "op": queued()[0]}
                )
                client.admin.command(kill)
                with pytest.raises(OperationFailure, match="11601"):
                    write.result(30)
            assert c.find_one() == large


def test_a_stalled_shard_makes_the_clients_of_a_router_wait(tmp_path):
    flags = "--replicas", "2", "--cacheSizeMB", "64", "--setParameter", "enableTestCommands=1"
    with ThreadPoolExecutor(20) as pool, Cluster(tmp_path / "data", *flags) as cluster:
        router, addresses = cluster.client(retryWrites=False), cluster.addresses("shard0")
        c = router.shop.get_collection("c", write_concern=WriteConcern(2))
        c.insert_one({})
        leader = cluster.wait_for_primary(addresses)
        secondary, primary = map(cluster.direct, sorted(addresses, key=leader.__eq__))
        secondary.admin.command("configureFailPoint", "stopReplProducer", mode="alwaysOn")
        writes = [pool.submit(c.insert_many, batch()) for _ in range(9)]
        wait_until(lambda: admission(router)["queueLength"] and admission(primary)["queueLength"])
        assert router.admin.command("currentOp", **{"currentQueue.reason": {"$regex": "a shard"}})[
            "inprog"
        ]
        # Beyond this age, the kernel would close a connection whose peer does not read.
        old = {"command.insert": "c", "secs_running": {"$gt": SILENT_SECONDS_MAX + 3}}
        wait_until(lambda: primary.admin.command("currentOp", **old)["inprog"])
        assert admission(primary)["uncommittedBytes"] < 12_000_000
        assert c.find_one()
        secondary.admin.command("configureFailPoint", "stopReplProducer", mode="off")
        assert sum(len(write.result().inserted_ids) for write in writes) == 630
        assert len(c.find().to_list()) == 631


def test_a_router_splits_a_large_batch_without_changing_its_result(tmp_path):
    with Cluster(tmp_path / "data", "--shards", "2") as cluster:
        client = cluster.client()
        client.admin.command("shardCollection", "shop.c", key={"_id": 1})
        documents = [{"_id": n, "text": TEXT * 10} for n in range(20)]
        for ordered, count in ((True, 18), (False, 19)):
            client.shop.c.insert_one({"_id": 18})
            with pytest.raises(BulkWriteError) as raised:
                client.shop.c.insert_many(documents, ordered)
            details = raised.value.details
            assert [error["index"] for error in details["writeErrors"]] == [18]
            assert details["nInserted"] == client.shop.c.delete_many({}).deleted_count - 1 == count
