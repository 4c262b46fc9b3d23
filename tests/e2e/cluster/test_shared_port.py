"""Two routers that share a port, and their fast path to shards in other processes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from bson import Binary, Int64
from pymongo import MongoClient
from pymongo.uri_parser import parse_uri

from e2e.cluster.up import Cluster
from support.request_history import fast_path_uses, history
from support.servers import RawClient
from support.waiting import wait_until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it spreads")
HELLO = {"hello": 1, "loadBalanced": True, "$db": "admin"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    routers = ["auto"] if len(os.sched_getaffinity(0)) == 2 else ["2", "--sharedPort", "0"]
    directory = tmp_path_factory.mktemp("shared") / "data"
    with Cluster(directory, "--shards", "2", "--routers", *routers) as made:
        made.shared = made.read_shared_uri()
        (made.address,) = parse_uri(made.shared)["nodelist"]
        made.routers = parse_uri(made.uri)["nodelist"]
        yield made


def answer(address, command):
    raw = RawClient(address)
    reply = raw.command(command)
    raw.close()
    return reply


def services(cluster):
    return {answer(cluster.address, HELLO)["serviceId"] for _ in range(40)}


def test_both_routers_serve_load_balanced_drivers(cluster):
    assert len(services(cluster)) == 2
    assert answer(cluster.address, {"hello": 1, "$db": "admin"})["code"] == 354
    assert "serviceId" not in answer(cluster.routers[0], HELLO)


@pytest.mark.long
def test_cursors_and_transactions_of_many_threads(cluster):
    def work(who):
        rows = [{"_id": who * 10 + n, "who": who} for n in range(10)]
        with client.start_session() as session:
            session.with_transaction(lambda _: [c.insert_one(row, session=session) for row in rows])
        assert list(c.find({"who": who}, sort={"_id": 1}, batch_size=2)) == rows

    with MongoClient(cluster.shared) as client, ThreadPoolExecutor(12) as pool:
        client.admin.command("shardCollection", "many.c", key={"_id": "hashed"})
        c = client.many.c
        list(pool.map(work, range(24)))
        assert client.admin.command("serverStatus")["connections"]["loadBalanced"] > 0


def test_a_lost_connection_releases_its_resources(cluster):
    def left_open():
        idle = [{"$currentOp": {"idleCursors": True}}]
        return {row["type"] for row in client.admin.aggregate(idle)} - {"op"}

    with MongoClient(cluster.uri) as client:
        client.lost.c.insert_many({"_id": n} for n in range(5))
        raw = RawClient(cluster.address)
        raw.command(HELLO)
        raw.command({"find": "c", "batchSize": 1, "$db": "lost"})
        raw.command(
            {
                "insert": "c",
                "documents": [{"_id": 9}],
                "txnNumber": Int64(1),
                "autocommit": False,
                "lsid": {"id": Binary.from_uuid(uuid.uuid4())},
                "startTransaction": True,
                "$db": "lost",
            }
        )
        assert left_open() == {"idleCursor", "idleSession"}
        raw.close()
        wait_until(lambda: not left_open(), seconds=20, strict=True)
        assert client.lost.c.count_documents({}) == 5


@pytest.mark.long
@pytest.mark.parametrize(
    ("flags", "said"),
    [
        (["--routers", "2"], "is in use"),
        ([], "requires separate router"),
        (["--replset", "a"], "requires separate router"),
    ],
)
def test_incompatible_flags_are_rejected(cluster, tmp_path, flags, said):
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "psdb",
            "up",
            "--port",
            "0",
            "--dbpath",
            str(tmp_path),
            *flags,
            "--sharedPort",
            str(cluster.address[1]),
        ],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode, said in done.stderr, list(tmp_path.iterdir())) == (2, True, [])


@pytest.mark.long
def test_the_fast_path_of_shards_gives_the_same_results(cluster):
    with MongoClient(*cluster.routers[0]) as client:
        before = fast_path_uses(client)
        assert history(client, {}, 200) == history(client, {"$queryOptions": {}}, 200)
        assert fast_path_uses(client) > before + 25


@pytest.mark.long
def test_the_fast_path_follows_migrations_by_another_router(cluster):
    with MongoClient(*cluster.routers[0]) as client, MongoClient(*cluster.routers[1]) as other:
        other.admin.command("enableSharding", "moved", primaryShard="shard0")
        c, before = client.moved.c, fast_path_uses(client)
        for n in range(40):
            if n == 20:
                assert fast_path_uses(client) > before + 20
                other.admin.command("movePrimary", "moved", to="shard1")
            c.insert_one({"_id": n})
            if n == 30:
                other.admin.command("shardCollection", "moved.c", key={"_id": 1})
                other.admin.command("moveChunk", "moved.c", find={"_id": 0}, to="shard0")
            c.update_one({"_id": n}, {"$inc": {"n": 1}})
            assert c.find_one(n) == {"_id": n, "n": 1}
        assert other.moved.c.count_documents({"n": 1}) == 40


def test_the_fast_path_rejects_internal_fields(cluster):
    raw = RawClient(cluster.routers[0])
    for _ in range(10):
        assert raw.command({"insert": "c", "documents": [{}], "$db": "hide"})["n"] == 1
    hidden = {"insert": "c", "documents": [{}], "databaseVersion": {}, "$db": "hide"}
    on_general_path = answer(cluster.routers[0], hidden)
    assert raw.command(hidden)["errmsg"] == on_general_path["errmsg"]
    raw.close()


def test_a_client_outlives_its_router(cluster):
    with MongoClient(cluster.shared) as client:
        for n in range(10):
            if n == 5:
                os.kill(client.admin.command("serverStatus")["pid"], signal.SIGKILL)
                wait_until(lambda: "SIGKILL" in cluster.errors(), strict=True)
            client.outlives.c.update_one({"_id": 1}, {"$inc": {"n": 1}}, upsert=True)
        assert client.outlives.c.find_one() == {"_id": 1, "n": 10}
    wait_until(lambda: len(services(cluster)) == 2, strict=True)
